//! Tests that each anomaly is reported under the right name, and compares the checker with a
//! brute-force search on random histories.

mod oracle;
mod random;
mod standards;

use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;
use crate::{
    Model, Options, Verdict,
    history::{Action, FINAL_READS, Operation, Outcome, Step, Text},
};

fn text(text: &str) -> Text {
    text.into()
}

/// Parses a step. `x+1` appends 1 to x, `x=12` reads 1 and 2 from x, and `x?` is a read of x that
/// was not answered.
fn step(word: &str) -> Step {
    let (key, rest) = word.split_at(1);
    let element = |element: char| text(&element.to_string());
    match rest.split_at(1) {
        ("+", value) => Step::Append(text(key), text(value)),
        ("=", found) => Step::List(text(key), Some(found.chars().map(element).collect())),
        _ => Step::List(text(key), None),
    }
}

/// Parses a history. Each line is a transaction: process, call, return, `ok`, `fail`, `info` or `last` (a final
/// read), then its steps.
fn history(lines: &str) -> History {
    let mut history = History::default();
    for (index, line) in (0..).zip(lines.lines().map(str::trim).filter(|line| !line.is_empty())) {
        let words: Vec<_> = line.split_whitespace().collect();
        let [process, call, ret] = [0, 1, 2].map(|at| words[at].parse::<u64>().expect("a number"));
        let outcome = match words[3] {
            "ok" | "last" => Outcome::Ok,
            "fail" => Outcome::Fail(text("x")),
            _ => Outcome::Unknown(text("x")),
        };
        let steps = words[4..].iter().map(|word| step(word)).collect();
        let part = (words[3] == "last").then(|| text(FINAL_READS));
        history.operations.push(Operation { part, ..transaction(index, process, call, ret, steps, outcome) });
    }
    history.operations.sort_by_key(|operation| operation.call);
    history
}

/// Creates a transaction. Each process is one session.
fn transaction(
    index: u64,
    process: u64,
    call: u64,
    ret: u64,
    steps: Vec<Step>,
    outcome: Outcome,
) -> Operation {
    let applied = (outcome == Outcome::Ok).then_some(true);
    Operation {
        index,
        process,
        session: process,
        part: None,
        call,
        ret,
        action: Action::Txn { when: vec![], steps, applied },
        outcome,
        level: None,
        seen: None,
    }
}

/// Runs all tiers.
fn judge(history: &History, standard: Standard) -> Findings {
    crate::check(history, &Options { standard, threads: 1, ..Options::default() })
}

/// Returns the names of all anomalies found, sorted and without duplicates.
fn anomalies(history: &History) -> Vec<&'static str> {
    let mut findings = Findings::default();
    check(history, Instant::now() + Options::default().deadline, &mut findings);
    let mut names: Vec<_> = findings.violations.iter().map(|violation| violation.anomaly).collect();
    names.sort_unstable();
    names.dedup();
    names
}

#[test]
fn each_anomaly_is_reported_under_the_right_name() {
    for (names, lines) in [
        (vec![], "0 0 9 ok x+1 y+1 \n 1 0 9 ok x=1 y=1 \n 2 20 30 ok x=1"),
        (vec!["G1a"], "0 0 9 fail x+1 \n 1 20 30 ok x=1"),
        (vec!["G-single", "G1b"], "0 0 9 ok x+1 x+2 \n 1 0 9 ok x=1 \n 2 20 30 ok x=12"),
        (vec!["internal"], "0 0 9 ok x+1 x="),
        (vec!["internal"], "0 0 9 ok x=7 x+7"),
        (vec!["duplicate-elements"], "0 0 9 ok x+1 \n 1 20 30 ok x=11"),
        (vec!["phantom"], "0 0 9 ok x+1 \n 1 20 30 ok x=17"),
        (vec!["incompatible-order"], "0 0 9 ok x+1 \n 1 0 9 ok x+2 \n 2 20 30 ok x=12 \n 3 20 30 ok x=21"),
        (vec!["G0"], "0 0 9 ok x+1 y+1 \n 1 0 9 ok x+2 y+2 \n 2 20 30 ok x=12 y=21"),
        (vec!["G1c"], "0 0 9 ok x+1 y=2 \n 1 0 9 ok y+2 x=1"),
        (vec!["G-single"], "0 0 9 ok x+1 y+1 \n 1 0 9 ok x=1 y="),
        (vec!["G-single", "lost-update"], "0 0 9 ok x= x+1 \n 1 0 9 ok x= x+2 \n 2 20 30 ok x=12"),
        (vec!["lost-update", "write-skew"], "0 0 9 ok x= x+1 \n 1 0 9 ok x= x+2"),
        (vec!["write-skew"], "0 0 9 ok x= y+1 \n 1 0 9 ok y= x+2 \n 2 20 30 ok x=2 y=1"),
        (vec!["long-fork"], "0 0 9 ok x+1 \n 1 0 9 ok y+1 \n 2 0 9 ok x=1 y= \n 3 0 9 ok x= y=1"),
        (vec!["G2"], "0 0 9 ok x= y+1 \n 1 0 9 ok y= z+1 \n 2 0 9 ok z= x+1"),
        (vec!["G-single-realtime"], "0 0 9 ok x+1 \n 1 10 15 ok x="),
        (vec!["G-single-process"], "0 0 9 ok x+1 \n 0 9 15 ok x="),
        (vec![], "0 0 9 ok x+1 \n 1 9 15 ok x="),
        (vec!["G0-realtime"], "0 0 9 ok x+1 \n 1 10 15 ok x+2 \n 2 0 19 ok x=21"),
    ] {
        assert_eq!(anomalies(&history(lines)), names, "{lines}");
    }
}

#[test]
fn an_element_that_was_read_and_then_lost_is_no_phantom() {
    let has_phantom = |lines: &str| {
        let findings = crate::check(&history(lines), &Options::default());
        assert_eq!(findings.verdict(), Verdict::Violated);
        findings.violations.iter().any(|violation| violation.anomaly == "phantom-read")
    };
    let later = "2 20 25 ok x+2 \n 2 30 35 ok x+3 \n 3 40 45 ok x=23";

    assert!(!has_phantom(&format!("0 0 5 ok x+1 \n 1 10 15 ok x=1 \n {later}")));
    assert!(has_phantom(&format!("1 10 15 ok x=1 \n {later}")));
}

#[test]
fn an_unknown_transaction_counts_as_committed_once_observed() {
    // The transaction was not observed, so it may have taken effect at any time, or never.
    assert_eq!(anomalies(&history("0 0 9 info x+1 \n 1 10 15 ok x= \n 2 20 25 ok x=")), [""; 0]);
    // Reading the transaction's append to x proves that it also appended to y.
    let half = "0 0 9 info x+1 y+1 \n 1 10 15 ok x=1 y= ";
    assert_eq!(anomalies(&history(half)), ["G-single"]);
    // The transaction may take effect after its client gave up.
    let late = "0 0 9 info x+1 \n 1 10 15 ok x= \n 2 20 25 ok x=1";
    assert_eq!(anomalies(&history(late)), [""; 0]);
    let back = "0 0 9 info x+1 \n 1 10 15 ok x=1 \n 2 20 25 ok x= ";
    assert_eq!(anomalies(&history(back)), ["G-single-realtime"]);
}

#[test]
fn an_unobserved_transaction_forms_no_cycle_with_itself() {
    assert_eq!(anomalies(&history("0 0 9 ok x= x+1 \n 1 10 15 ok y+1")), [""; 0]);
    assert_eq!(anomalies(&history("0 0 9 ok x+1 \n 1 10 15 ok x=1 x+2 \n 2 16 17 ok x+3")), [""; 0]);
}

#[test]
fn a_list_with_a_repeated_element_is_not_checked() {
    let twice = history("0 0 9 ok x+1 \n 1 0 9 ok x+1 \n 2 20 30 ok x=9");
    let mut findings = Findings::default();
    check(&twice, Instant::now() + Options::default().deadline, &mut findings);
    assert_eq!(findings.verdict(), Verdict::Unknown);
}

/// Generates transactions that take effect one after another, each at a random time during its
/// call.
fn serial(rng: &mut StdRng, txns: u64) -> History {
    let mut lists: Vec<Vec<Text>> = vec![vec![]; 3];
    let mut history = History::default();
    for index in 0..txns {
        let at = 100 * (index + 2);
        // The transaction overlaps with neighbouring transactions, but not with those of the same
        // process.
        let (call, ret) = (at - rng.random_range(0..190_u64), at + rng.random_range(0..190_u64));
        let outcome = match rng.random_range(0..10) {
            0 => Outcome::Unknown(text("x")),
            1 => Outcome::Fail(text("x")),
            _ => Outcome::Ok,
        };
        let done = match outcome {
            Outcome::Ok => true,
            Outcome::Fail(_) => false,
            Outcome::Unknown(_) => rng.random_bool(0.5),
        };
        let mut steps = vec![];
        for step in 0..rng.random_range(1..4) {
            let list = rng.random_range(0..lists.len());
            let key = text(&format!("k{list}"));
            if rng.random_bool(0.5) {
                let element = text(&format!("{index}.{step}"));
                if done {
                    lists[list].push(element.clone());
                }
                steps.push(Step::Append(key, element));
            } else {
                steps.push(Step::List(key, (outcome == Outcome::Ok).then_some(lists[list].clone())));
            }
        }
        history.operations.push(transaction(index, index % 4, call, ret, steps, outcome));
    }
    history.operations.sort_by_key(|operation| operation.call);
    history
}

#[test_tag::tag(slow)]
#[test]
fn serial_histories_are_valid_and_mutated_ones_agree_with_brute_force() {
    let mut rng = StdRng::seed_from_u64(5);
    let mut bad = 0;
    for _ in 0..3_000 {
        let txns = rng.random_range(2..8);
        let mut history = serial(&mut rng, txns);
        assert_eq!(anomalies(&history), [""; 0], "{:#?}", history.operations);
        change(&mut rng, &mut history);
        let found = anomalies(&history);
        let is_valid = oracle::meets(&history, Standard::StrictSerializability);
        assert_eq!(found.is_empty(), is_valid, "{found:?} {:#?}", history.operations);
        bad += usize::from(!is_valid);
    }
    assert!((300..2_700).contains(&bad), "{bad}");
}

#[test_tag::tag(slow)]
#[test]
fn both_tiers_together_agree_with_brute_force_with_and_without_the_model() {
    let mut rng = StdRng::seed_from_u64(6);
    let mut bad = 0;
    for _ in 0..1_000 {
        let txns = rng.random_range(2..8);
        let mut history = serial(&mut rng, txns);
        change(&mut rng, &mut history);
        let is_valid = oracle::meets(&history, Standard::StrictSerializability);
        bad += usize::from(!is_valid);
        for model in [None, Some(Model::ListAppend)] {
            let findings = crate::check(&history, &Options { model, threads: 1, ..Options::default() });
            // T0 is left out, because the calls of one process overlap in these histories.
            let is_found = findings.violations.iter().any(|violation| violation.tier != "t0");
            assert_eq!(!is_found, is_valid, "{:#?}", history.operations);
        }
    }
    assert!(bad > 100, "{bad}");
}

/// Changes the result of a read, or the time of a transaction.
fn change(rng: &mut StdRng, history: &mut History) {
    let at = rng.random_range(0..history.operations.len());
    let operation = &mut history.operations[at];
    if rng.random_bool(0.3) {
        let shift = rng.random_range(0..500);
        (operation.call, operation.ret) = (operation.call + shift, operation.ret + shift);
        history.operations.sort_by_key(|operation| operation.call);
        return;
    }
    let Action::Txn { steps, .. } = &mut operation.action else { return };
    for step in steps {
        let Step::List(_, Some(found)) = step else { continue };
        match rng.random_range(0..3) {
            0 => drop(found.pop()),
            1 if found.len() > 1 => found.swap(0, 1),
            _ => found.truncate(found.len() / 2),
        }
    }
}

#[test]
fn a_hundred_thousand_transactions_are_checked_in_seconds() {
    let history = long_history();
    let began = Instant::now();
    assert_eq!(anomalies(&history), [""; 0]);
    let took = began.elapsed();
    assert!(took.as_secs() < 60, "{took:?}");
}

/// Generates a long history. Its keys change every 300 transactions, so that the lists stay as
/// short as in real workloads.
fn long_history() -> History {
    let mut rng = StdRng::seed_from_u64(7);
    let mut whole = History::default();
    for chunk in 0..333_u64 {
        let mut part = serial(&mut rng, 300);
        for operation in &mut part.operations {
            operation.index += chunk * 300;
            operation.call += chunk * 30_000;
            operation.ret += chunk * 30_000;
            let Action::Txn { steps, .. } = &mut operation.action else { continue };
            for step in steps {
                if let Step::List(key, _) | Step::Append(key, _) = step {
                    *key = text(&format!("{chunk}{key}"));
                }
            }
        }
        whole.operations.append(&mut part.operations);
    }
    whole.operations.sort_by_key(|operation| operation.call);
    whole
}
