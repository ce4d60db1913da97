//! Tests reading and writing Jepsen's histories.

use super::*;
use crate::{
    format::{self, Format},
    history::{Action, Condition, Expected, FaultKind, Found, History, Outcome, Step},
};

fn read(file: &str) -> Result<History, String> {
    format::read(file.as_bytes(), Format::Edn).map_err(|error| error.to_string())
}

fn good(file: &str) -> History {
    read(file).unwrap_or_else(|error| panic!("{error}: {file}"))
}

const REGISTER_FILE: &str = r#"
{:process 0, :type :invoke, :f :write, :value 3, :index 0, :time 10}
{:process 1, :type :invoke, :f :read, :value nil, :index 1, :time 20}
{:process :nemesis, :type :info, :f :start-partition, :value nil, :index 2, :time 25}
{:process 0, :type :ok, :f :write, :value 3, :index 3, :time 30}
{:process 1, :type :ok, :f :read, :value nil, :index 4, :time 40}
#_ {:process 9 :type :what}
{:process 1, :type :invoke, :f :cas, :value [3 4], :index 5, :time 50} ; a comment
{:process 1, :type :info, :f :cas, :value [3 4], :index 6, :time 60, :error :timeout}
{:process :nemesis, :type :info, :f :stop-partition, :value nil, :index 7, :time 65}
{:process 0, :type :invoke, :f :cas, :value [3 5], :index 8, :time 70}
{:process 0, :type :fail, :f :cas, :value [3 5], :index 9, :time 80}
{:process 0, :type :invoke, :f :write, :value 9, :index 10, :time 90}
"#;

#[test]
fn a_register_history_is_parsed() {
    let history = good(REGISTER_FILE);
    let key = || "r".into();
    let actions: Vec<_> = history.operations.iter().map(|operation| operation.action.clone()).collect();
    let cas = |new: &str| Action::Cas { key: key(), old: Some("3".into()), new: new.into(), swapped: None };
    assert_eq!(
        actions,
        [
            Action::Write { key: key(), value: "3".into() },
            Action::Read { key: key(), found: Some(None) },
            cas("4"),
            cas("5"),
            Action::Write { key: key(), value: "9".into() },
        ]
    );
    let outcomes: Vec<_> = history.operations.iter().map(|operation| operation.outcome.clone()).collect();
    let info = |why: &str| Outcome::Unknown(why.into());
    assert_eq!(
        outcomes,
        [Outcome::Ok, Outcome::Ok, info(":timeout"), Outcome::Fail("".into()), info("no end")]
    );
    let [fault] = &history.faults[..] else { panic!("{:?}", history.faults) };
    assert_eq!((fault.kind, fault.from, fault.to), (FaultKind::Partition, 25, Some(65)));
}

#[test]
fn tuples_sets_mutexes_and_an_enclosing_vector_are_parsed() {
    let keyed = good(
        "[{:process 0 :type :invoke :f :read :value [7 nil]} {:process 0 :type :ok :f :read :value [7 \"x\"]}
          #jepsen.history.Op{:process 1 :type :invoke :f :cas :value [7 [1 2]]}]",
    );
    let Action::Read { key, found: Some(Some(found)) } = &keyed.operations[0].action else { panic!() };
    assert_eq!((&**key, &*found.value), ("7", "x"));
    assert!(matches!(&keyed.operations[1].action, Action::Cas { key, .. } if **key == *"7"));
    let set = good(
        "{:process 0 :type :invoke :f :add :value 1} {:process 0 :type :ok :f :add :value 1}
         {:process 0 :type :invoke :f :read :value nil} {:process 0 :type :ok :f :read :value #{2 1}}",
    );
    let Action::Range { prefix, found: Some(found) } = &set.operations[1].action else { panic!() };
    assert_eq!((&**prefix, &*found[0].0, &*found[1].0), ("set/", "set/1", "set/2"));
    let mutex = good("{:process 0 :type :invoke :f :acquire} {:process 0 :type :ok :f :acquire}");
    assert!(matches!(mutex.operations[0].action, Action::Acquire { token: None, .. }));
}

const LISTS: &str = "\
{:index 0, :time 1, :process 1, :type :invoke, :f :txn, :value [[:append 1 1] [:r 2 nil]]}
{:index 1, :time 2, :process 1, :type :ok, :f :txn, :value [[:append 1 1] [:r 2 [5 6]]]}
{:index 2, :time 3, :process 1, :type :invoke, :f :txn, :value [[:append \"a\\\"b\" \"3.17\"]]}
{:index 3, :time 4, :process 1, :type :info, :f :txn, :value [[:append \"a\\\"b\" \"3.17\"]], :error \"x\"}
{:index 4, :time 5, :process 2, :type :invoke, :f :txn, :value [[:append 1 2]]}
{:index 5, :time 6, :process 2, :type :fail, :f :txn, :value [[:append 1 2]], :error \"y\"}
";

#[test]
fn lists_survive_an_export() {
    let mut history = good(LISTS);
    let Action::Txn { steps, applied: Some(true), when } = &mut history.operations[0].action else {
        panic!()
    };
    assert_eq!(steps[1], Step::List("2".into(), Some(vec!["5".into(), "6".into()])));
    // The export omits conditions. The transaction was applied, so adding a condition must not change the
    // output.
    when.push(Condition { key: "2".into(), expected: Expected::ModRevision(7) });
    let mut out = vec![];
    write_lists(&history, &mut out).expect("the export succeeds");
    assert_eq!(String::from_utf8(out).expect("the export is UTF-8"), LISTS);
}

#[test]
fn a_register_survives_an_export_for_knossos() {
    let history = good(REGISTER_FILE);
    let mut out = vec![];
    write_register(&history, "r", &mut out).expect("the export succeeds");
    let text = String::from_utf8(out).expect("the export is UTF-8");
    let lines: Vec<_> = text.lines().collect();
    assert_eq!(lines[0], "{:index 0, :time 0, :process 0, :type :invoke, :f :write, :value :absent}");
    assert_eq!(lines[5], "{:index 5, :time 40, :process 2, :type :ok, :f :read, :value :absent}");
    assert!(
        lines.contains(&"{:index 9, :time 80, :process 1, :type :fail, :f :cas, :value [3 5]}"),
        "{text}"
    );
    let again = good(&text);
    let summary = |history: &History| -> Vec<_> {
        let plain = history.operations.iter();
        plain.map(|one| (one.call, one.ret, one.action.clone(), one.outcome.clone())).collect()
    };
    // In the export, a missing key has a special value, and there is an initial write.
    let expected = summary(&history).into_iter().map(|(call, ret, action, outcome)| match action {
        Action::Read { key, found: Some(None) } => {
            let found = crate::history::Found { value: ":absent".into(), ..Default::default() };
            (call, ret, Action::Read { key, found: Some(Some(found)) }, outcome)
        }
        other => (call, ret, other, outcome),
    });
    let mut summary = summary(&again).into_iter().skip(1).collect::<Vec<_>>();
    let mut expected: Vec<_> = expected.collect();
    summary.pop();
    expected.pop();
    assert_eq!(summary.len(), 4);
    for (summary, expected) in summary.into_iter().zip(expected) {
        assert_eq!((summary.0, summary.1, summary.2), (expected.0, expected.1, expected.2));
    }
}

#[test]
fn operations_without_an_equivalent_are_refused() {
    let history = good(LISTS);
    let refused = write_register(&history, "1", &mut vec![])
        .expect_err("a register cannot represent appends")
        .to_string();
    assert_eq!(
        refused,
        "operation 0 cannot be exported in this format: it is a transaction that writes the key"
    );
}

#[test]
fn an_error_names_line_column_and_what_was_expected() {
    let call = "{:process 0 :type :invoke :f :write :value 3}\n";
    let again = |rest: &str| read(&format!("{call}{rest}")).expect_err(rest);
    for (error, expected) in [
        (
            again("{:process 0 :type :okay :f :write}"),
            "line 2, column 19: expected one of invoke, ok, fail or \
            info, found \"okay\"",
        ),
        (
            again(call),
            "line 2, column 1: process 0 cannot begin another call: its call on line 1 has not ended",
        ),
        (
            again(&format!("{{:process 0 :type :info :f :write}}\n{call}")),
            "line 3, column 1: process 0 cannot begin another call: the outcome of its call on line 1 is unknown",
        ),
        (
            again("{:process 1 :type :ok :f :write}"),
            "line 2, column 1: expected an :invoke by process 1 before this row",
        ),
        (
            again("{:process 0 :type :ok :f :read}"),
            "line 2, column 26: expected :write, as in the :invoke on line 1",
        ),
        (
            again("{:process 1 :type :invoke :f :raed}"),
            "line 2, column 30: expected one of :read, :get, :write, :put, :delete, :cas, \
            :append, :add, :incr, :decr, :txn, :acquire or :release, found :raed",
        ),
        (
            again("{:process 1 :type :invoke :f :cas :value 3}"),
            "line 2, column 42: expected a pair [old new] \
            for :cas",
        ),
        (again("{:process 1 :type :invoke"), "line 2, column 26: expected \"}\", found the end of the input"),
        (again("{:process 1 :type }"), "line 2, column 13: expected a value for this key, found none"),
        (again("17"), "line 2, column 1: expected a map {:process … :type … :f … :value …}"),
        (
            again("{:process 1 :type :invoke :f :txn :value [[:append 1]]}"),
            "line 2, column 43: expected a step: \
            [:append k v], [:w k v] or [:r k v]",
        ),
    ] {
        assert_eq!(error, expected);
    }
    assert_eq!(
        read(&format!("[{call}")).expect_err("the vector is not closed"),
        "line 2, column 1: expected \"]\", found the end of the input"
    );
    let after = read(&format!("[{call}] 17")).expect_err("a value follows the vector");
    assert_eq!(after, "line 2, column 5: expected the end of the input after the vector");
    assert!(read(&"#_ ".repeat(100_000)).is_err_and(|why| why.contains("64 levels")));
    assert!(read(&"[".repeat(100_000)).is_err_and(|why| why.contains("64 levels")));
}

/// Returns the two rows of a successful call.
fn done(f: &str, asked: &str, answered: &str) -> String {
    format!(
        "{{:process 0 :type :invoke :f {f} :value {asked}}} {{:process 0 :type :ok :f {f} :value {answered}}}\n"
    )
}

#[test]
fn other_data_models_are_not_mistaken_for_a_register() {
    let write = done(":write", "1", "1");
    for (rows, expected) in [
        // The register in Jepsen's etcd tests returns [version value] pairs.
        (done(":write", "[0 [nil 3]]", "[0 [1 3]]"), "versioned register"),
        (done(":write", "[nil 3]", "[1 3]"), "versioned register"),
        (done(":cas", "[nil [3 4]]", "[2 [3 4]]"), "versioned register"),
        (write.clone() + &done(":read", "nil", "[1 2]"), "expected a register value"),
        (write.clone() + &done(":read", "nil", "{:a 1}"), "expected a register value"),
        (write.clone() + &done(":read", "[7 nil]", "[8 1]"), "with the invoked key"),
        (write.clone() + &done(":write", "2", "3"), "expected the same value as in the :invoke"),
        (write + &done(":add", "1", "1"), "expected :add or :read, as in the rest of the file"),
        // A counter, and a bank.
        (done(":add", "1", "1") + &done(":read", "nil", "1"), "can be checked, but not converted"),
        (done(":transfer", "{:from 1}", "{:from 1}"), "bank"),
        // Locks with owners, permits or tokens.
        (done(":acquire", "nil", "{:fence 3}"), "a lock takes no value"),
        (done(":txn", "[[:r 1 nil]]", "[[:r 1 [2 3]]]"), "expected a register value"),
        (done(":txn", "[[:r 1 nil]]", "[[:r 2 3]]"), "expected the same step as in the :invoke"),
        (
            done(":txn", "[[:append 1 2] [:w 1 2]]", "[[:append 1 2] [:w 1 2]]"),
            "[:w k v] cannot be mixed with :append",
        ),
        (done(":txn", "[[:scan 1 nil]]", "[[:scan 1 2]]"), "expected a step"),
        (
            "{:process :admin :type :invoke :f :write :value 1}".into(),
            "expected a process: a number, or :nemesis",
        ),
    ] {
        assert!(read(&rows).is_err_and(|error| error.contains(expected)), "{rows}: {:?}", read(&rows));
    }
}

#[test]
fn transactions_may_be_labelled_read_or_write() {
    let history =
        good(&(done(":write", "[[:w 1 5]]", "[[:w 1 5]]") + &done(":read", "[[:r 1 nil]]", "[[:r 1 5]]")));
    let steps = |at: usize| match &history.operations[at].action {
        Action::Txn { steps, .. } => steps.clone(),
        other => panic!("{other:?}"),
    };
    let found = Found { value: "5".into(), ..Found::default() };
    assert_eq!(steps(0), [Step::Write("1".into(), "5".into())]);
    assert_eq!(steps(1), [Step::Read("1".into(), Some(Some(found)))]);
}

#[test]
fn tuples_name_the_set_or_the_lock() {
    let sets = good(&(done(":add", "[1 7]", "[1 7]") + &done(":read", "[1 nil]", "[1 (7 7)]")));
    let Action::Range { prefix, found: Some(found) } = &sets.operations[1].action else { panic!() };
    let keys: Vec<_> = found.iter().map(|(key, _)| &**key).collect();
    assert_eq!((&**prefix, keys), ("set/1/", vec!["set/1/7"; 2]));
    let lock = good(&done(":acquire", "[4 nil]", "[4 nil]"));
    assert!(matches!(&lock.operations[0].action, Action::Acquire { lock, .. } if **lock == *"4"));
}

#[test]
fn writing_nil_deletes_the_value() {
    let history = good(&done(":write", "nil", "nil"));
    assert_eq!(history.operations[0].action, Action::Delete { key: "r".into(), existed: None });
}

#[test]
fn non_edn_clojure_syntax_is_accepted() {
    let error =
        r##"{:a #:b{:c 1} :d #"x.*" :e #'core/f :f [##NaN ##-Inf] :g 99999999999999999999N :h "\b\f"}"##;
    let row = format!(
        "{{:process 0 :type :invoke :f :read}}\r\n{{:process 0 :type :info :f :read :error {error}}}"
    );
    assert!(matches!(&good(&row).operations[0].outcome, Outcome::Unknown(why) if why.contains("core/f")));
    assert!(read("{:process ^:a 0}").is_err_and(|error| error.contains("expected a value, found \"^\"")));
    // A form feed must count as whitespace, or the reader would loop forever.
    assert!(read("[\x0c{:process\x0c0 :type :invoke :f :read}\x0c]").is_ok());
}
