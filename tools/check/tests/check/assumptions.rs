//! Tests that the checker states its assumptions, and that none of them hides a violation.

use quorate_check::{
    Options, Verdict,
    format::{self, Hints},
};

use crate::forms::{calls, check, load};

/// Writes JSON Lines. Each operation is its call, its end and its other fields, with `'` in the place of `"`.
fn lines(operations: &[(u64, u64, &str)]) -> String {
    let line = |(index, (call, ret, rest)): (usize, &(u64, u64, &str))| {
        format!("{{'index':{index},'process':{index},'call':{call},'ret':{ret},'outcome':'ok',{rest}}}\n")
    };
    let rows: String = operations.iter().enumerate().map(line).collect();
    format!("{{'quorate_history':1}}\n{rows}").replace('\'', "\"")
}

fn assumed(file: &str) -> String {
    load(file).assumptions(&check(file)).join("\n")
}

/// A read of `found` from `key`, and later a write of `v` to the key `a` that creates `revision`.
fn read_before_write(key: &str, found: &str, revision: u64) -> String {
    lines(&[
        (10, 20, &format!("'f':'read','key':'{key}','found':{{{found}}}")),
        (30, 40, &format!("'f':'write','key':'a','value':'v','revision':{revision}")),
    ])
}

#[test]
fn a_revision_that_a_later_write_creates_is_not_part_of_the_past() {
    for (key, found, revision) in [
        ("a", "'value':'v','mod_revision':2", 2),
        ("a", "'value':'v','mod_revision':7", 7),
        ("a", "'value':'w','mod_revision':7", 7),
        // The write of revision 2 found an empty store.
        ("a", "'value':'v'", 2),
        // Other clients may write this key, but they cannot have reached that revision.
        ("b", "'value':'v','mod_revision':9", 7),
    ] {
        let file = read_before_write(key, found, revision);
        assert_eq!(check(&file).verdict(), Verdict::Violated, "{file}");
    }
}

#[test]
fn a_read_without_a_revision_must_agree_with_the_write_that_it_names() {
    let file = lines(&[
        (10, 20, "'f':'write','key':'a','value':'v','revision':5"),
        (30, 40, "'f':'write','key':'b','value':'v','revision':6"),
        (50, 60, "'f':'read','key':'a','found':{'value':'v','mod_revision':?}"),
    ]);
    let verdicts = ["5", "6"].map(|revision| check(file.replace('?', revision)).verdict());
    assert_eq!(verdicts, [Verdict::Ok, Verdict::Violated]);
}

#[test]
fn each_assumption_about_the_contents_is_stated() {
    for (file, said) in [
        (read_before_write("a", "'value':'v','mod_revision':6", 7), r#"explains them: "a" = "v""#),
        (read_before_write("a", "'value':'v'", 7), "any data up to revision 6"),
        (read_before_write("b", "'value':'v'", 7), r#"any value passes: "b""#),
        (calls("write 1; read nil -> 1"), "the store was empty"),
        (calls("write 1; read nil -> 1"), "without :time"),
        (calls("add 1; read nil -> 1"), "the rows describe counters"),
    ] {
        assert_eq!(check(&file).verdict(), Verdict::Ok, "{file}");
        assert!(assumed(&file).contains(said), "{file}{}", assumed(&file));
    }
}

/// Writes EDN. Each row is a process, a type, a function, a value and a time.
fn rows(script: &str) -> String {
    let row = |row: &str| {
        let [process, kind, f, value, time] = row.split_whitespace().collect::<Vec<_>>()[..] else {
            panic!("{row}")
        };
        format!("{{:process {process} :type :{kind} :f :{f} :value {value} :time {time}}}\n")
    };
    script.split(';').map(row).collect()
}

#[test]
fn a_verdict_that_depends_on_the_order_of_rows_against_their_times_is_unknown() {
    use Verdict::{Ok, Unknown, Violated};
    let (write, read) =
        ("0 invoke write 1 6000; 0 ok write 1 6010", "1 invoke read nil 1000; 1 ok read ? 1010");
    // The write's completion is logged late, so only its time shows that the read is stale.
    let late = "0 invoke write 1 1000; 1 invoke read nil 6000; 1 ok read ? 6010; 0 ok write 1 1010";
    for (script, value, verdict, by_rows) in [
        (format!("{write}; {read}"), "1", Unknown, Ok),
        (format!("{write}; {read}"), "nil", Unknown, Violated),
        (format!("{write}; {read}"), "2", Violated, Violated),
        (late.to_owned(), "nil", Unknown, Ok),
        (late.to_owned(), "1", Ok, Ok),
    ] {
        let (file, mut hints) = (rows(&script.replace('?', value)), Hints::default());
        assert_eq!(check(&file).verdict(), verdict, "{file}");
        hints.ignored_fields.push("time".into());
        let vouched = format::load(file.as_bytes(), &hints).unwrap();
        assert_eq!(vouched.check(&Options::default()).verdict(), by_rows, "{file}");
    }
}

/// A read at `level` that is stale by `stale_ms`. A millisecond has `per_ms` units of time.
fn stale_read(level: &str, stale_ms: u64, per_ms: u64) -> String {
    let read = format!("'f':'read','key':'a','found':null,'revision':1,'level':{level}");
    let at = (5 + stale_ms) * per_ms;
    lines(&[(0, 5 * per_ms, "'f':'write','key':'a','value':'v','revision':2"), (at, at + per_ms, &read)])
}

#[test]
fn times_in_a_coarser_unit_do_not_keep_a_stale_read_within_its_bound() {
    let verdict =
        |stale_ms, per_ms| check(stale_read("'bounded','max_age_ms':200", stale_ms, per_ms)).verdict();
    assert_eq!([verdict(100, 1_000_000), verdict(5000, 1_000_000)], [Verdict::Ok, Verdict::Violated]);
    assert_eq!([verdict(5000, 1000), verdict(5000, 1)], [Verdict::Unknown; 2]);
}

#[test]
fn only_an_observed_fault_excuses_a_violation() {
    let fault = r#"{"fault":{"kind":"clock","from":0,"breaks":"bounded drift","landed":?}}"#;
    let file = stale_read("'lease'", 100, 1_000_000) + fault;
    let verdicts = ["true", "false"].map(|landed| check(file.replace('?', landed)).verdict());
    assert_eq!(verdicts, [Verdict::Ok, Verdict::Unknown]);
    assert!(assumed(&file.replace('?', "true")).contains("bounded drift"));
}

#[test]
fn a_fault_of_jepsen_has_landed_only_if_it_disturbed_a_call() {
    let file = rows(
        ":nemesis info start nil 1; 0 invoke write 1 2; 0 ok write 1 3; :nemesis info stop nil 4; \
         :nemesis info start nil 5; 0 invoke write 2 6; 0 info write 2 7; :nemesis info stop nil 8",
    );
    let landed: Vec<_> = load(file).history().faults.iter().map(|fault| fault.landed).collect();
    assert_eq!(landed, [false, true]);
}
