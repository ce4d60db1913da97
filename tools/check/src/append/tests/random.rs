//! Compares the checker with brute-force searches, on the histories of a store that isolates badly.

use std::collections::{BTreeMap, BTreeSet};

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::{
    super::{
        graph::{DATA, Edge, Graph, LIST_END},
        lists::Lists,
        lost, shape,
    },
    anomalies, change, judge,
    oracle::{self, State, applied, list},
    text, transaction,
};
use crate::{
    Findings, Standard, Verdict,
    history::{Action, FINAL_READS, History, Outcome, Step, Text},
};

const LISTS: [&str; 3] = ["x", "y", "z"];

/// Generates a few transactions that may read old states. Now and then, a commit is lost or an answer is damaged.
fn careless(rng: &mut StdRng, has_final_read: bool) -> History {
    let mut states = vec![State::new()];
    let mut history = History::default();
    let [staleness, skew] = [[0.2, 0.9], [0.0, 0.3]].map(|rates| *rates.choose(rng).unwrap());

    for index in 0..rng.random_range(2..7) {
        let outcome = match rng.random_range(0..16) {
            0 => Outcome::Unknown(text("x")),
            1 => Outcome::Fail(text("x")),
            _ => Outcome::Ok,
        };
        let latest = states.last().unwrap();
        let snapshot = if rng.random_bool(staleness) { states.choose(rng).unwrap() } else { latest };

        let mut steps = Vec::new();
        for step in 0..rng.random_range(1..5) {
            let key = text(LISTS.choose(rng).unwrap());
            if rng.random_bool(0.4) {
                steps.push(Step::Append(key, text(&format!("{index}.{step}"))));
            } else {
                let state = if rng.random_bool(skew) { states.choose(rng).unwrap() } else { snapshot };
                let found = list(&applied(&steps, state), &key).to_vec();
                steps.push(Step::List(key, (outcome == Outcome::Ok).then_some(found)));
            }
        }

        if rng.random_bool(if outcome == Outcome::Ok { 0.97 } else { 0.3 }) {
            states.push(applied(&steps, latest));
        }
        let at = 100 * (index + 3);
        let (call, ret) = (at - rng.random_range(0..250_u64), at + rng.random_range(0..250_u64));
        history.operations.push(transaction(index, index, call, ret, steps, outcome));
    }
    if has_final_read {
        let read = |key| Step::List(text(key), Some(list(states.last().unwrap(), &text(key)).to_vec()));
        let mut last = transaction(9, 9, 9_000, 9_001, LISTS.map(read).to_vec(), Outcome::Ok);
        last.part = Some(text(FINAL_READS));
        history.operations.push(last);
    }
    history.operations.sort_by_key(|operation| operation.call);

    let end = states.last().unwrap();
    match rng.random_range(0..10) {
        0 => change(rng, &mut history),
        1 => read_ahead(rng, &mut history, end),
        2 => swap_appends(rng, &mut history, end),
        _ => {}
    }
    history
}

/// Returns the list and the answer of each read.
fn reads(history: &mut History) -> impl Iterator<Item = (&Text, &mut Vec<Text>)> {
    let steps = history.operations.iter_mut().flat_map(|txn| match &mut txn.action {
        Action::Txn { steps, .. } => steps,
        _ => panic!("not a transaction"),
    });
    steps.filter_map(|step| match step {
        Step::List(key, Some(found)) => Some((&*key, found)),
        _ => None,
    })
}

/// Lets one read see the list as it is at the end.
fn read_ahead(rng: &mut StdRng, history: &mut History, end: &State) {
    if let Some((key, found)) = reads(history).nth(rng.random_range(0..3)) {
        *found = list(end, key).to_vec();
    }
}

/// Exchanges the first two elements of one list, in all reads of it.
fn swap_appends(rng: &mut StdRng, history: &mut History, end: &State) {
    let swapped = text(LISTS.choose(rng).unwrap());
    let [one, other, ..] = list(end, &swapped) else { return };
    for element in reads(history).filter(|(key, _)| **key == swapped).flat_map(|(_, found)| found) {
        if element == one {
            *element = other.clone();
        } else if element == other {
            *element = one.clone();
        }
    }
}

fn has(findings: &Findings, anomaly: &str) -> bool {
    findings.violations.iter().any(|violation| violation.anomaly == anomaly)
}

#[test_tag::tag(slow)]
#[test]
fn the_verdict_under_each_standard_agrees_with_brute_force() {
    let mut rng = StdRng::seed_from_u64(8);
    let mut tally: BTreeMap<Option<Standard>, u32> = BTreeMap::new();

    for round in 0..3_000 {
        let has_final_read = round % 2 == 0;
        let history = careless(&mut rng, has_final_read);
        let strict = judge(&history, Standard::StrictSerializability);
        if strict.verdict() == Verdict::Void {
            continue;
        }

        // Real time rules these out under every standard, but the search ignores it under the weaker ones.
        let strongest = if has(&strict, "future-read") || has(&strict, "lost-write") && !has_final_read {
            assert!(!oracle::meets(&history, Standard::StrictSerializability), "{:#?}", history.operations);
            None
        } else {
            Standard::ALL.into_iter().rfind(|standard| oracle::meets(&history, *standard))
        };
        *tally.entry(strongest).or_default() += 1;

        for standard in Standard::ALL {
            let findings = judge(&history, standard);
            let verdict = if Some(standard) <= strongest { Verdict::Ok } else { Verdict::Violated };
            let found = (findings.verdict(), findings.isolation().strongest());
            assert_eq!(found, (verdict, strongest), "{standard}: {:#?} {findings:#?}", history.operations);
        }
    }
    assert!(tally.len() == 5 && tally.values().all(|count| *count > 30), "{tally:?}");
}

/// Adds the name of each cycle that continues `path`, whose first node is the lowest of the cycle.
fn name_all_cycles(graph: &Graph, start: u32, path: &mut Vec<Edge>, names: &mut BTreeSet<&'static str>) {
    let node = path.last().map_or(start, |edge| edge.to);
    for edge in graph.from(node as usize).iter().filter(|edge| edge.kind & (DATA | LIST_END) != 0) {
        let is_new = edge.to > start && path.iter().all(|earlier| earlier.to != edge.to);
        path.push(*edge);
        if edge.to == start {
            names.insert(shape::name(path));
        } else if is_new {
            name_all_cycles(graph, start, path, names);
        }
        path.pop();
    }
}

#[test]
fn no_cycle_hides_one_of_another_shape() {
    let mut rng = StdRng::seed_from_u64(9);
    let mut all = BTreeSet::new();

    for _ in 0..6_000 {
        let history = careless(&mut rng, true);
        let mut lists = Lists::new(&history);
        lists.commit_observed();
        lost::check(&mut lists, &mut Findings::default());
        let graph = Graph::new(&lists);

        let mut present = BTreeSet::new();
        for start in 0..graph.nodes() as u32 {
            name_all_cycles(&graph, start, &mut Vec::new(), &mut present);
        }

        let reported = anomalies(&history);

        // The general class can go unreported beside one of its special cases, which the same standards forbid.
        if reported.contains(&"G-single") || reported.contains(&"long-fork") {
            present.remove("G-nonadjacent");
        }
        assert!(present.iter().all(|name| reported.contains(name)), "{present:?} {reported:?} {history:#?}");
        all.extend(present);
    }
    assert_eq!(all.len(), 7, "{all:?}");
}
