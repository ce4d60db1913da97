//! Tests the output and exit codes of `quorate check`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::support::cli::{self, Done};

/// Returns the path of one of the checker's known histories.
fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tools/check/tests/histories").join(name)
}

fn check(name: &str, options: &[&str]) -> Done {
    let path = path(name);
    cli::run(&[&["check", path.to_str().expect("UTF-8")], options].concat())
}

#[test_tag::tag(slow)]
#[test]
fn exit_codes_and_json_match_the_documentation() {
    let good = check("stale-read-good.jsonl", &["-o", "json"]).expect(0).json();
    assert_eq!(good["verdict"], "ok");
    assert_eq!(good["witness"].as_array().expect("an array").len(), 0);
    assert_eq!(good["assumed"][0], "times are nanoseconds on one clock");
    let bad = check("split-brain-lock.jsonl", &["-o", "json"]).expect(1).json();
    assert_eq!((&bad["verdict"], &bad["tiers"]["t4"]["verdict"]), (&"violated".into(), &"violated".into()));
    assert_eq!(bad["guarantees"]["locks"]["mutual-exclusion"]["violations"], 1);
    let witness = bad["witness"].as_array().expect("an array");
    assert_eq!(witness.len(), 2);
    assert!(witness.iter().all(|row| row["f"] == "acquire" && row["why"].is_string()), "{witness:?}");
}

#[test_tag::tag(slow)]
#[test]
fn the_text_output_shows_the_violation_and_its_operations() {
    let output = check("write-skew.edn", &[]).expect(1).stdout;
    let missed = "did not observe what operation 1 appended to list 1";
    for part in ["VIOLATED", "write-skew", missed, "process 0", "assumed: "] {
        assert!(output.contains(part), "{part}: {output}");
    }
    let output = check("stale-read-good.jsonl", &[]).expect(0).stdout;
    assert!(output.starts_with("ok: ") && output.lines().count() < 10, "{output}");
}

#[test_tag::tag(slow)]
#[test]
fn a_pass_prints_its_verdict_and_what_was_not_checked_and_the_rest_needs_an_option() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let rows = "{:process 0 :type :invoke :f :write :value 1}\n{:process 0 :type :ok :f :write :value 1}\n\
                {:process 1 :type :invoke :f :read :value nil}\n{:process 1 :type :ok :f :read :value 1}\n";
    fs::write(&file, rows.repeat(11)).expect("written");
    let file = file.path().to_str().expect("UTF-8");

    let output = cli::run(&["check", file]).expect(0).stdout;
    assert!(
        output.starts_with("ok: no violations in 22 operations\nThe history is linearizable.\n"),
        "{output}"
    );
    assert!(output.lines().skip(2).all(|line| line.starts_with("not checked: ")), "{output}");
    assert!(output.contains("not checked: durability"), "{output}");

    let output = cli::run(&["check", file, "--details"]).expect(0).stdout;
    for part in [
        "assumed: the store was empty",
        "not checked: durability",
        "reads after another client's write",
        "Is the history well-formed",
    ] {
        assert!(output.contains(part), "{part}: {output}");
    }
    let chances = &check("stale-register-good.edn", &["-o", "json"]).json()["chances"];
    assert_eq!(
        (&chances["linearizability"]["count"], &chances["durability"]["count"]),
        (&1.into(), &0.into())
    );
}

#[test_tag::tag(slow)]
#[test]
fn a_pass_says_which_reads_it_took_on_trust() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let rows = r#"{"quorate_history":1}
        {"index":1,"process":1,"call":1,"ret":2,"outcome":"ok","f":"write","key":"a","value":"1","revision":5}
        {"index":2,"process":2,"call":3,"ret":4,"outcome":"ok","f":"read","key":"b","found":{"value":"2"},"revision":5}"#;
    fs::write(&file, rows).expect("written");

    let output = cli::run(&["check", file.path().to_str().expect("UTF-8")]).expect(0).stdout;
    assert!(output.contains("so any value passes: \"b\"") && !output.contains("nanoseconds"), "{output}");
}

#[test_tag::tag(slow)]
#[test]
fn a_guarantee_has_one_status() {
    // These transactions overlap, so none counts as a chance to fail.
    let output = check("circular-information.edn", &["--details"]).expect(1).stdout;
    let row = output.lines().find(|line| line.starts_with("Transactions are strictly serializable."));
    assert!(row.is_some_and(|row| row.contains("violated")), "{output}");
    assert!(!output.contains("not checked: transactions"), "{output}");

    let output = check("circular-information-good.edn", &["--details"]).expect(0).stdout;
    assert!(output.contains("not checked: transactions") && !output.contains("serializab"), "{output}");

    // The former holder's write began before the lock had moved.
    let output = check("stale-token-write-good.jsonl", &["--details"]).expect(0).stdout;
    assert_eq!(output.matches("fencing").count(), 1, "{output}");
}

#[test_tag::tag(slow)]
#[test]
fn a_stale_token_without_revisions_is_found_or_named_as_not_checked() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let run = |call: u64| {
        let rows = format!(
            r#"{{"quorate_history":1}}
            {{"index":1,"process":1,"call":1,"ret":2,"outcome":"ok","f":"acquire","lock":"l","token":2}}
            {{"index":2,"process":2,"call":3,"ret":5,"outcome":"ok","f":"acquire","lock":"l","token":4}}
            {{"index":3,"process":2,"call":6,"ret":7,"outcome":"ok","f":"guarded","lock":"l","token":4,"key":"k","value":"new","done":true}}
            {{"index":4,"process":1,"call":{call},"ret":9,"outcome":"ok","f":"guarded","lock":"l","token":2,"key":"k","value":"old","done":true}}"#
        );
        fs::write(&file, rows).expect("written");
        cli::run(&["check", file.path().to_str().expect("UTF-8")])
    };

    let output = run(8).expect(1).stdout;
    assert!(output.contains("stale-token-write"), "{output}");

    // This write began before the lock had moved, so it may have come first.
    let output = run(4).expect(0).stdout;
    for gap in ["fencing: 1 write without `revision`", "mutual-exclusion: 2 grants without `sure_until`"] {
        assert!(output.contains(&format!("not checked: {gap}\n")), "{output}");
    }
}

#[test_tag::tag(slow)]
#[test]
fn transactions_are_judged_by_the_chosen_standard() {
    let standards = ["read-committed", "snapshot-isolation", "serializable", "strict-serializable"];
    for (name, strongest, codes) in [
        ("dirty-read.edn", None, [1, 1, 1, 1]),
        ("long-fork.edn", Some("read-committed"), [0, 1, 1, 1]),
        ("write-skew.edn", Some("snapshot-isolation"), [0, 0, 1, 1]),
        ("aborted-update-seen-late.edn", Some("serializable"), [0, 0, 0, 1]),
        ("write-skew-good.edn", Some("strict-serializable"), [0, 0, 0, 0]),
        // Only lists tell the weaker standards apart.
        ("register-write-skew.edn", None, [2, 2, 2, 1]),
        ("register-write-skew-good.edn", Some("strict-serializable"), [0, 0, 0, 0]),
        // The standard does not concern other operations.
        ("stale-register.edn", None, [1, 1, 1, 1]),
    ] {
        for (standard, code) in standards.into_iter().zip(codes) {
            let output = check(name, &["--standard", standard, "-o", "json"]).expect(code).json();
            assert_eq!(output["standard"], standard, "{name}");
            assert_eq!(output["strongest_standard"].as_str(), strongest, "{name} as {standard}");
        }
    }
    check("write-skew.edn", &["--standard", "repeatable-read"]).expect(2);
}

#[test_tag::tag(slow)]
#[test]
fn the_standard_that_a_history_records_is_the_default() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("history.jsonl").to_str().expect("UTF-8").to_owned();
    check("write-skew.edn", &["--export", "jsonl", "--out", &file]).expect(0);
    let rows = fs::read_to_string(&file).expect("the export");
    let record = |standard: &str| {
        fs::write(&file, rows.replacen('{', &format!("{{\"standard\":\"{standard}\","), 1)).expect("written");
    };

    record("snapshot-isolation");
    assert_eq!(cli::run(&["check", &file, "-o", "json"]).expect(0).json()["standard"], "snapshot-isolation");
    cli::run(&["check", &file, "--standard", "strict-serializable"]).expect(1);

    record("repeatable-read");
    assert!(cli::run(&["check", &file]).expect(3).stderr.contains("one of read-committed, "));
}

#[test_tag::tag(slow)]
#[test]
fn a_pass_under_a_weak_standard_says_what_it_allowed() {
    let dir = tempfile::tempdir().expect("a directory");
    let report = dir.path().join("report.html");
    let options = ["--standard", "snapshot-isolation", "--report", report.to_str().expect("UTF-8")];

    let output = check("write-skew.edn", &options).expect(0).stdout;
    let page = fs::read_to_string(&report).expect("a report");
    for part in
        ["snapshot isolation, which is the strongest standard that they meet.", "allowed: write-skew."]
    {
        assert!(output.contains(part) && page.contains(part), "{part}: {output}");
    }
    assert!(!output.contains("linearizable") && output.contains("no final read"), "{output}");

    let output = check("stale-register-good.edn", &options).expect(0).stdout;
    assert!(output.contains("--standard had no effect"), "{output}");
}

#[test_tag::tag(slow)]
#[test]
fn a_lost_commit_comes_first_but_only_a_final_read_proves_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("history.edn");
    let run = |is_final: bool, standard: &str| {
        let rows = format!(
            "{{:process 0 :type :invoke :value [[:r 1 nil] [:append 2 1]]}}
             {{:process 1 :type :invoke :value [[:r 2 nil] [:append 1 1]]}}
             {{:process 0 :type :ok :value [[:r 1 []] [:append 2 1]]}}
             {{:process 1 :type :ok :value [[:r 2 []] [:append 1 1]]}}
             {{:process 0 :type :invoke :value [[:append 3 1]]}}
             {{:process 0 :type :ok :value [[:append 3 1]]}}
             {{:process 1 :type :invoke :value [[:r 3 nil]] :final? {is_final}}}
             {{:process 1 :type :ok :value [[:r 3 []]]}}"
        );
        fs::write(&file, rows).expect("written");
        cli::run(&["check", file.to_str().expect("UTF-8"), "--standard", standard, "-o", "json"])
    };

    let lost = run(true, "strict-serializable").expect(1).json();
    assert_eq!(lost["violations"][0]["anomaly"], "lost-write");
    assert_eq!(lost["violations"][1]["anomaly"], "write-skew");
    assert_eq!(lost["witness"][0]["why"], lost["violations"][0]["why"]);
    run(true, "read-committed").expect(1);

    let stale = run(false, "read-committed").expect(0).json();
    assert_eq!(stale["allowed"][1]["anomaly"], "G-single-realtime");
}

#[test_tag::tag(slow)]
#[test]
fn the_error_for_an_invalid_history_gives_the_line_and_column() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("bad.jsonl");
    fs::write(&file, "{\"quorate_history\":1}\n{\"index\":1,\"f\":\"raed\"}\n").expect("written");
    let refused = cli::run(&["check", file.to_str().expect("UTF-8")]).expect(3).stderr;
    let expected = "bad.jsonl: line 2, column 16: expected one of read, write, delete, cas, range, txn, \
        acquire, renew, release, guarded, grant, keep-alive, revoke or attach, found \"raed\"\n";
    assert!(refused.ends_with(expected), "{refused}");
    cli::run(&["check", "no/such/file"]).expect(3);
    check("mutex.edn", &["--model", "what"]).expect(2);
    check("mutex.edn", &["--timeout", "1s"]).expect(2);
}

#[test_tag::tag(slow)]
#[test]
fn a_report_and_exports_are_written() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = |name: &str| dir.path().join(name).to_str().expect("UTF-8").to_owned();
    let report = file("report.html");
    check("split-brain-lock.jsonl", &["--report", &report]).expect(1);
    assert!(fs::read_to_string(&report).expect("a report").contains("split-brain-lock"));
    let register = file("register.edn");
    check("stale-read.jsonl", &["--export", "edn", "--key", "a", "--out", &register]).expect(0);
    // The exported history can be read back and gets the same verdict.
    cli::run(&["check", &register]).expect(1);
    let lists = file("lists.edn");
    check("write-skew.edn", &["--export", "edn", "--out", &lists]).expect(0);
    cli::run(&["check", &lists]).expect(1);
    let rows = file("rows.jsonl");
    check("write-skew.edn", &["--export", "jsonl", "--out", &rows]).expect(0);
    cli::run(&["check", &rows]).expect(1);
    check("write-skew.edn", &["--export", "jsonl", "--key", "1", "--out", &rows]).expect(2);
    assert!(!fs::read(&rows).expect("the export").is_empty(), "a usage error truncated the file");
    check("stale-token-write.jsonl", &["--export", "edn", "--out", &lists]).expect(0);
    check("write-skew.edn", &["--export", "edn", "--key", "1", "--out", &lists]).expect(3);
}

/// Writes `text` to a file and runs `quorate check` on it.
fn check_text(dir: &Path, name: &str, text: impl AsRef<[u8]>) -> Done {
    let file = dir.join(name);
    fs::write(&file, text).expect("written");
    cli::run(&["check", "-o", "json", file.to_str().expect("UTF-8")])
}

#[test_tag::tag(slow)]
#[test]
fn a_run_that_proves_nothing_is_void() {
    let dir = tempfile::tempdir().expect("a directory");
    let call = |process: u64, end: &str, f: &str| {
        format!("{{:process {process} :type :invoke :f :{f}}} {{:process {process} :type :{end} :f :{f}}}\n")
    };
    let header = "{\"quorate_history\":1}\n";
    for (text, why) in [
        (String::new(), "the history contains no operations"),
        (header.into(), "the history contains no operations"),
        ("{:process 0 :type :invoke :f :write :value 1}".into(), "no operation succeeded"),
        (call(0, "info", "write") + &call(1, "info", "read"), "no operation succeeded"),
        (call(0, "fail", "acquire") + &call(1, "fail", "acquire"), "no operation succeeded"),
        (call(0, "ok", "write") + &call(1, "fail", "read"), "no read succeeded"),
    ] {
        let output = check_text(dir.path(), "void", &text).expect(2).json();
        assert_eq!(output["verdict"], "void", "{text}");
        assert!(
            output["tiers"]["t0"]["note"].as_str().is_some_and(|note| note.starts_with(why)),
            "{output:#}"
        );
    }
    // The history has no operations that the lock model applies to.
    let text = check("stale-register-good.edn", &["--model", "lock"]).expect(2).stdout;
    assert!(text.starts_with("void: the history proves too little: no other tier found anything"), "{text}");
}

#[test_tag::tag(slow)]
#[test]
fn a_guarantee_that_cannot_be_checked_is_unknown() {
    let dir = tempfile::tempdir().expect("a directory");
    let row = |index: u64, rest: &str| {
        format!(
            "{{\"index\":{index},\"process\":1,\"call\":{index}0,\"ret\":{index}5,\"outcome\":\"ok\",\"key\":\"k\",{rest}}}\n"
        )
    };
    let write = row(1, "\"f\":\"write\",\"value\":\"1\"");
    let read = row(2, "\"f\":\"read\",\"level\":\"eventual\",\"found\":{\"value\":\"1\"}");
    let output = check_text(dir.path(), "levels", format!("{{\"quorate_history\":1}}\n{write}{read}"));
    assert_eq!(output.expect(2).json()["tiers"]["levels"]["verdict"], "unknown");
}

#[test_tag::tag(slow)]
#[test]
fn boms_crlf_and_arbitrary_file_names_are_accepted() {
    let dir = tempfile::tempdir().expect("a directory");
    let rows = "{:process 0, :type :invoke, :f :write, :value 1}\r\n{:process 0, :type :ok, :f :write, :value 1}\r\n\
        {:process 0, :type :invoke, :f :read}\r\n{:process 0, :type :ok, :f :read, :value 1}\r\n\
        {:process 0, :type :invoke, :f :write, :value 2}\r\n\
        {:process 0, :type :info, :f :write, :value 2, :error \"50%\\b\\b60%\"}\r\n";
    for (name, text) in [
        ("windows.edn", [b"\xef\xbb\xbf", rows.as_bytes()].concat()),
        ("history.edn.txt", rows.into()),
        ("history", format!("; copied\n[{rows}]").into()),
    ] {
        assert_eq!(check_text(dir.path(), name, text).expect(0).json()["verdict"], "ok", "{name}");
    }
    let refused = check_text(dir.path(), "history.edn.gz", b"\x1f\x8b\x08").expect(3).stderr;
    assert!(refused.contains("the gzip archive is damaged or incomplete"), "{refused}");
}

#[test_tag::tag(slow)]
#[test]
fn the_flags_that_the_messages_suggest_lead_to_a_verdict() {
    let dir = tempfile::tempdir().expect("a directory");
    let [file, out] =
        ["counter", "out"].map(|name| dir.path().join(name).to_str().expect("UTF-8").to_owned());
    let rows = r#"[{"type":"invoke","f":"read","table":2}, {"type":"ok","f":"read","value":-5},
        {"type":"invoke","f":"add","value":2}, {"type":"ok","f":"add","value":2},
        {"type":"invoke","f":"read"}, {"type":"ok","f":"read","value":-3}]"#;
    fs::write(&file, rows).expect("written");
    assert!(cli::run(&["check", &file]).expect(3).stderr.contains("--ignore-field table"));
    let run = |flags: &[&str]| cli::run(&[&["check", &file, "--ignore-field", "table"], flags].concat());
    assert!(run(&[]).expect(1).stdout.contains("--initial -5"));
    run(&["--initial", "-5", "--model", "counter"]).expect(0);
    assert!(run(&["--initial", "7"]).expect(1).stdout.contains("write r = 7 (initial value)"));
    run(&["--initial", "x=7"]).expect(2);
    run(&["--export", "jsonl", "--out", &out]).expect(3);
}
