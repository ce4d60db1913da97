//! Tests the notations and workloads in which other tools record histories.

use std::io::Write;

use flate2::{Compression, write::GzEncoder};
use quorate_check::{
    Findings, Model, Options, Recording, Verdict,
    format::{self, Hints},
};

pub fn load(file: impl AsRef<[u8]>) -> Recording {
    let file = file.as_ref();
    format::load(file, &Hints::default()).unwrap_or_else(|error| panic!("{error}: {}", file.escape_ascii()))
}

pub fn check(file: impl AsRef<[u8]>) -> Findings {
    load(file).check(&Options { threads: 1, ..Options::default() })
}

#[track_caller]
fn assert_refused(file: impl AsRef<[u8]>, expected: &str) {
    let error = format::load(file.as_ref(), &Hints::default()).unwrap_err().to_string();
    assert!(error.contains(expected), "{error}");
}

/// Asserts that the history is valid with `good` in the place of `?`, and violated with `bad`.
#[track_caller]
fn assert_decides(file: &str, good: &str, bad: &str) {
    let verdicts = [good, bad].map(|value| check(file.replace('?', value)).verdict());
    assert_eq!(verdicts, [Verdict::Ok, Verdict::Violated], "{file}");
}

/// Writes successful calls as EDN. They are separated by `;`, and have the form `F VALUE` or `F VALUE -> ANSWER`.
pub fn calls(script: &str) -> String {
    let call = |call: &str| {
        let (f, values) = call.trim().split_once(' ').unwrap();
        let (asked, answer) = values.split_once(" -> ").unwrap_or((values, values));
        format!(
            "{{:process 0 :type :invoke :f :{f} :value {asked}}}\n{{:process 0 :type :ok :f :{f} :value {answer}}}\n"
        )
    };
    script.split(';').map(call).collect()
}

#[test]
fn json_is_read_as_lines_or_as_an_array() {
    let rows = [
        r#"{"process":0,"type":"invoke","f":"write","value":"\ud83d\ude00\/","time":"1700000000000000000"}"#,
        r#"{"process":"nemesis","type":"info","f":"start","value":{"n1":["n2"]}}"#,
        r#"{"process":0,"type":":ok","f":"write","value":"😀/"}"#,
        r#"{"process":1.0,"type":"invoke","f":"read","value":null}"#,
        r#"{"process":1,"type":"ok","f":"read","value":?}"#,
    ];
    let array = format!("[{}]", rows.join(","));
    for file in [rows.join("\n"), array.replace("e\":", "e\" :\n "), format!("// a run\n{array}")] {
        assert_decides(&file, "\"😀/\"", "null");
    }
    assert_refused(rows.join("\n").replace('?', "None"), "line 5, column 45: expected a JSON value");
    let steps = r#"{"type":"invoke","value":[["append","x","a b"],["r","x",null]]}
                   {"type":"ok","value":[["append","x","a b"],["r","x",?]]}"#;
    assert_decides(steps, r#"["a b"]"#, r#"["a","b"]"#);
}

const LOG: &str = "0\t:invoke\t:write\t1\n0\t:ok\t:write\t1\n:nemesis\t:info\t:start\t#<Object 7>\n\
    1\t:invoke\t:cas\t[1 2]\n1\t:info\t:cas\t[1 2]\tindeterminate: \"timeout\n2\t:invoke\t:read\tnil\n2\t:ok\t:read\t?\n";

#[test]
fn the_text_log_is_read_with_any_prefix() {
    assert_decides(LOG, "2", "nil");
    assert_decides(&LOG.replace('\t', "  ").replace("timeout", "timeout\n  at Client.java"), "1", "3");
    for prefix in [
        "INFO  jepsen.util - ",
        "INFO [2020-01-02 03:04:05,678] jepsen worker 0 - jepsen.util ",
        "[03:04:05]\tINFO\t[jepsen worker 0] jepsen.print: ",
    ] {
        let rows: String = LOG.lines().map(|row| format!("{prefix}{row}\nWARN a message\n")).collect();
        let log = format!("{prefix}Running test\n{rows}{prefix}Analyzing\n0\t:ok\t:read\t9\n");
        assert_decides(&log, "2", "nil");
        assert_refused(log.repeat(2), "a second test begins here");
    }
}

#[test]
fn a_damaged_row_of_a_log_is_not_skipped() {
    assert_refused(LOG.replace('?', ""), "line 7, column 12: expected the value of the row");
    assert_refused(LOG.replace('?', "[1 2 ...]"), "the log abridges this value");
    assert_refused(LOG.replace('?', "x 1"), "expected the end of the line");
    assert_refused(LOG.replace("2\t:", "two\t:"), "line 6, column 1: expected a row");
    assert_refused(format!("x{LOG}"), "line 1, column 1: expected a row");
    assert_refused("process,type\n0,invoke\n", "expected JSON, EDN, or a row of Jepsen's text log");
}

#[test]
fn gzip_is_read_to_its_end() {
    let gzip = |script| {
        let mut encoder = GzEncoder::new(vec![], Compression::fast());
        encoder.write_all(calls(script).as_bytes()).unwrap();
        encoder.finish().unwrap()
    };
    let good = gzip("write 1; read nil -> 1");
    assert_eq!(check(&good).verdict(), Verdict::Ok);
    assert_refused(&good[..good.len() - 4], "the gzip archive is damaged or incomplete");
    assert_eq!(check([good, gzip("read nil")].concat()).verdict(), Verdict::Violated);
}

#[test]
fn rows_without_a_process_are_paired_by_their_values() {
    let read = "{:type :invoke :value [[:r :x nil]]}\n";
    let append = "{:type :invoke :value [[:append :x 1]]}\n{:type :ok :value [[:append :x 1]]}\n";
    let answer = "{:type :ok :value [[:r :x ?]]}\n";
    assert_decides(&[read, read, append, answer, answer].concat(), "[]", "[2]");
    assert_decides(&[append, read, answer].concat(), "[1]", "[]");
    assert_refused([read, append, read, answer].concat(), "could complete the call on line 1 or 4");
    assert_refused(calls("read nil") + read, "a :process in every row, or in none");
}

#[test]
fn completions_alone_can_be_violated_but_not_ok() {
    let file = "{:process 0 :type :ok :value [[:append :x 1] [:r :y [1]]]}
                {:process 1 :type :ok :value [[:append :y 1] [:r :x ?]]}";
    assert_eq!(check(file.replace('?', "[1]")).verdict(), Verdict::Violated);
    assert_eq!(check(file.replace('?', "[]")).verdict(), Verdict::Unknown);
    assert_refused(file.replace('?', "[]") + &calls("txn []"), "expected an :invoke by process 0");
}

#[test]
fn each_workload_keeps_its_keys_apart() {
    for (script, good, bad) in [
        ("write 1 :key :a; write 2 :key :b; read nil :key :a -> ?", "1", "2"),
        ("put 1 :key :a; cas [1 2] :key :a; delete nil :key :b; get nil :key :a -> ?", "2", "nil"),
        (r#"put "x" :key 1; get nil :key 2 -> ?"#, r#""""#, r#""x""#),
        (
            r#"put "x " :key 1; append "y" :key 1; append "z" :key 2; get nil :key 1 -> ?"#,
            r#""x y""#,
            r#""xy""#,
        ),
        ("append 1 :key :a; append 2 :key :a; append 3 :key :b; read nil :key :a -> ?", "[1 2]", "[2 1]"),
        ("add [1 2] :key :a; add 3 :key :b; read nil :key :a -> ?", "#{[1 2]}", "#{}"),
        ("add [0 7]; add [1 8]; read [0 nil] -> ?", "[7]", "[8]"),
        ("add [:a 5]; add [:b 1]; incr [:a nil]; decr [:a 2]; read [:a nil] -> [:a ?]", "4", "5"),
        ("acquire nil :key :a; acquire nil :key ?", ":b", ":a"),
        ("txn [[:write :x 1] [:write :y 2]]; txn [[:read :y nil]] -> [[:read :y ?]]", "2", "1"),
        ("txn [1 [[:w :x 1]]]; txn [2 [[:w :x 2]]]; txn [1 [[:r :x nil]]] -> [1 [[:r :x ?]]]", "1", "2"),
    ] {
        assert_decides(&calls(script), good, bad);
    }
    assert_refused(calls("read nil :key 1 -> 5 :key 2"), "expected the same :key");
    assert_refused(calls("write 1 :key 1; read nil"), "a :key in every call, or in none");
    assert_refused(calls("add [1 1]; read nil -> 0"), "in every call, or in none");
}

#[test]
fn an_unknown_field_is_refused_until_the_user_vouches_for_it() {
    let file = calls("write 1 :node \"n1\"; read nil :table 2 -> 1");
    assert_refused(&file, "pass --ignore-field table");
    assert_refused(calls("write 1 :key-name 1; read nil :key-name 2 -> 1"), "--ignore-field key-name");
    assert_decides(&calls("write 1 :table 2; read nil :table 2 -> ?"), "1", "2");
    let mut hints = Hints::default();
    hints.ignored_fields.push("table".into());
    assert!(format::load(file.as_bytes(), &hints).is_ok());
}

#[test]
fn the_history_of_another_store_is_cut_off_only_if_it_lacks_final_reads() {
    let is_cut_off = |parts: &[&str]| {
        let mut file = r#"{"quorate_history":1,"title":"torture of your store"}"#.to_owned();
        for (index, part) in parts.iter().enumerate() {
            let times = format!(r#""index":{index},"process":{index},"call":0,"ret":1"#);
            file += &format!(
                "\n{{{times},\"part\":\"{part}\",\"f\":\"read\",\"key\":\"a\",\"outcome\":\"fail\"}}"
            );
        }
        format!("{:?}", check(file)).contains("cut off")
    };

    assert!(is_cut_off(&["register", "lock"]));
    assert!(!is_cut_off(&["register", "lock", "last"]));
    assert!(!is_cut_off(&["lock"]));
}

#[test]
fn a_verdict_says_what_it_does_not_cover() {
    let failed = "0 :invoke :write 1\n0 :fail :write 1 :timeout\n0 :invoke :read nil\n0 :ok :read ";
    let rows = ["invoke :write 1", "ok :write 1", "invoke :read nil", "ok :read 1"]
        .map(|row| format!("jepsen.util 0 :{row}\n"));
    for (file, verdict, said) in [
        (calls("write 1 :request-id 7; read nil -> 1"), Verdict::Ok, "skipped: :request-id"),
        (format!("jepsen.core Running test\n{}", rows.concat()), Verdict::Unknown, "cut off"),
        (r#"{"quorate_history":1,"title":"torture, 3 members"}"#.to_owned(), Verdict::Void, "cut off"),
        (format!("{failed}nil\n"), Verdict::Void, "no write succeeded"),
        (format!("{failed}1\n"), Verdict::Violated, "unknown outcome as info"),
        (format!("{failed}1\n"), Verdict::Violated, "--initial 1"),
        (calls("write 4; read nil -> \"4\""), Verdict::Violated, "same type"),
    ] {
        let findings = check(&file);
        assert!(
            findings.verdict() == verdict && format!("{findings:?}").contains(said),
            "{file}{findings:?}"
        );
    }
}

#[test]
fn other_models_are_refused_by_name() {
    for (script, name) in [
        ("read nil :total 5; transfer {:from 0 :to 1 :amount 2}", "bank"),
        ("read nil -> {0 5, 1 5}", "bank"),
        ("enqueue 1", "queue"),
        ("poll [[:poll]]", "kafka"),
        ("write 1; read 1 -> [1 [nil \"1_0\"]]", "sequential"),
        ("write [0 [nil 3]] -> [0 [1 3]]", "etcd versioned register"),
        ("write 1; read nil -> #{1}", "comments"),
    ] {
        assert_refused(calls(script), name);
    }
    assert_refused(r#"{"ClientId":1,"Input":{"Type":"range"},"Call":1}"#, "etcd's robustness tests");
}

#[test]
fn comments_are_checked_as_a_set_on_request() {
    let mut hints = Hints::default();
    hints.model = Some(Model::Set);
    let recording = format::load(calls("write 1; write 2; read nil -> #{2}").as_bytes(), &hints).unwrap();
    assert_eq!(recording.check(&Options::default()).witness().unwrap().anomaly, "lost-write");
}

#[test]
fn a_history_without_reads_is_void() {
    for script in ["add 1; add 2", "incr nil", "write 1; write 2", "append \"a\"", "txn [[:append 1 1]]"] {
        assert_eq!(check(calls(script)).verdict(), Verdict::Void, "{script}");
    }
}

#[test]
fn rows_that_contradict_their_times_are_refused() {
    let file = "{:process 1 :type :invoke :f :read :time 3000000000} {:process 1 :type :ok :f :read :time 4000000000}
        {:process 0 :type :invoke :f :write :value 1 :time 1000000000} {:process 0 :type :ok :f :write :time ?}";
    assert_eq!(check(file.replace('?', "5000000000")).verdict(), Verdict::Ok);
    let joined = file.replace('?', "2000000000");
    assert_refused(&joined, "sort the rows by :time");
    let mut hints = Hints::default();
    hints.ignored_fields.push("time".into());
    assert!(format::load(joined.as_bytes(), &hints).is_ok());
}

#[test]
fn a_named_model_overrides_the_inferred_one() {
    let verdict = |model, script| {
        let mut hints = Hints::default();
        hints.model = Some(model);
        Some(format::load(calls(script).as_bytes(), &hints).ok()?.check(&Options::default()).verdict())
    };
    assert_eq!(verdict(Model::Register, r#"put ""; get nil -> ""; get nil"#), Some(Verdict::Violated));
    assert_eq!(verdict(Model::Kv, "add 1; add -1; read nil"), Some(Verdict::Ok));
    assert_eq!(verdict(Model::Set, "add 1; add 2; read nil -> 3"), None);
}

#[test]
fn doubles_are_compared_by_value() {
    assert_decides(&calls("write 1.50; read nil -> ?"), "1.5", "1.6");
}
