//! Tests counters and strings: small histories against a search of all orders, and large ones for a verdict.

use quorate_check::{Findings, Verdict};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use crate::{compare::histories, forms::check};

#[derive(Clone, Copy, PartialEq)]
enum Data {
    /// A counter, with the amounts that are added.
    Counter(&'static [i64]),
    /// A string of pieces that repeat and overlap.
    AmbiguousString,
    UniqueString,
}

#[derive(Clone)]
struct Call {
    index: u64,
    f: &'static str,
    value: String,
    call: u64,
    ret: u64,
    end: &'static str,
}

impl Data {
    fn start(self) -> String {
        if matches!(self, Data::Counter(_)) { "0".into() } else { String::new() }
    }

    fn change(self, index: u64, random: &mut StdRng) -> (&'static str, String) {
        let f = if random.random_bool(0.2) { "put" } else { "append" };
        match self {
            Data::Counter(amounts) => ("add", amounts.choose(random).unwrap().to_string()),
            Data::AmbiguousString => {
                (f, ["a", "é", "aé", "éa", "aa", " ", ""].choose(random).unwrap().to_string())
            }
            Data::UniqueString => (f, format!("<{index}>")),
        }
    }
}

fn apply(state: &str, call: &Call) -> Option<String> {
    match call.f {
        "get" => (state == call.value).then(|| state.into()),
        "put" => Some(call.value.clone()),
        "append" => Some(format!("{state}{}", call.value)),
        _ => Some((state.parse::<i64>().unwrap() + call.value.parse::<i64>().unwrap()).to_string()),
    }
}

/// Tries every order of the calls.
fn has_order(state: &str, calls: &[&Call]) -> bool {
    let Some(first_return) = calls.iter().filter(|call| call.end == "ok").map(|call| call.ret).min() else {
        return true;
    };
    calls.iter().enumerate().filter(|(_, call)| call.end != "fail" && call.call <= first_return).any(
        |(at, call)| {
            apply(state, call)
                .is_some_and(|next| has_order(&next, &[&calls[..at], &calls[at + 1..]].concat()))
        },
    )
}

/// Runs calls on a correct store. About `clients` of them overlap, and the share `unknown` gets no answer.
fn run(data: Data, count: u64, clients: u64, unknown: f64, random: &mut StdRng) -> Vec<Call> {
    let mut state = data.start();
    let call = |index| {
        let (f, value) =
            if random.random_bool(0.4) { ("get", state.clone()) } else { data.change(index, random) };
        let end =
            if random.random_bool(unknown) { ["info", "info", "fail"].choose(random).unwrap() } else { "ok" };
        let [before, after] = [(); 2].map(|()| random.random_range(0..clients * 10));
        let effect = (index + clients) * 10;
        let call = Call { index, f, value, call: effect - before, ret: effect + after, end };
        if end == "ok" || end == "info" && random.random_bool(0.5) {
            state = apply(&state, &call).unwrap();
        }
        call
    };
    (0..count).map(call).collect()
}

fn check_calls(data: Data, calls: &[Call]) -> Findings {
    let mut rows = vec![];
    for Call { index, f, value, call, ret, end } in calls {
        let value = if matches!(data, Data::Counter(_)) { value.clone() } else { format!("{value:?}") };
        let row = |kind, value| {
            format!("{{:index {index} :process {index} :type :{kind} :f :{f} :value {value}}}\n")
        };
        rows.push((call, 0, row("invoke", if *f == "get" { "nil" } else { &value })));
        rows.push((ret, 1, row(end, &value)));
    }
    rows.sort();
    check(rows.into_iter().map(|(_, _, row)| row).collect::<String>())
}

fn agrees_with_brute_force(kinds: &[Data]) {
    let (mut good, mut bad) = (0, 0);
    for seed in 0..histories() {
        let random = &mut StdRng::seed_from_u64(seed);
        let data = *kinds.choose(random).unwrap();
        let mut calls = run(data, random.random_range(3..=9), random.random_range(1..=5), 0.25, random);
        let changes: Vec<Call> = calls.iter().filter(|call| call.f != "get").cloned().collect();
        if changes.is_empty() {
            continue;
        }
        for read in calls.iter_mut().filter(|call| call.f == "get") {
            if random.random_bool(0.3) {
                let some = (0..random.random_range(0..4)).map(|_| changes.choose(random).unwrap());
                read.value = some.fold(data.start(), |state, change| apply(&state, change).unwrap());
            }
        }
        let findings = check_calls(data, &calls);
        let is_valid = has_order(&data.start(), &calls.iter().collect::<Vec<_>>());
        let has_written = calls.iter().any(|call| call.f != "get" && call.end == "ok");
        let expected = match calls.iter().any(|call| call.f == "get" && call.end == "ok") {
            false => Verdict::Void,
            true if is_valid && !has_written && findings.verdict() == Verdict::Void => Verdict::Void,
            true if is_valid => Verdict::Ok,
            true => Verdict::Violated,
        };
        assert_eq!(findings.verdict(), expected, "seed {seed}: {findings:?}");
        // The reads of a witness are impossible by themselves.
        if let Some(witness) = findings.witness() {
            let shown =
                calls.iter().filter(|call| call.f != "get" || witness.operations.contains(&call.index));
            assert!(!has_order(&data.start(), &shown.collect::<Vec<_>>()), "seed {seed}: {witness:?}");
        }
        *(if is_valid { &mut good } else { &mut bad }) += 1;
    }
    assert!(good.min(bad) * 10 > histories(), "unbalanced sample: {good} valid, {bad} invalid");
}

#[test_tag::tag(slow)]
#[test]
fn counters_agree_with_brute_force() {
    agrees_with_brute_force(&[
        Data::Counter(&[1]),
        Data::Counter(&[0, 2, 3, 7]),
        Data::Counter(&[-3, -1, 1, 2]),
    ]);
}

#[test_tag::tag(slow)]
#[test]
fn strings_agree_with_brute_force() {
    agrees_with_brute_force(&[Data::AmbiguousString, Data::UniqueString]);
}

#[test_tag::tag(slow)]
#[test]
fn thousands_of_calls_by_many_clients_get_a_verdict() {
    for (data, clients) in
        [(Data::Counter(&[1]), 50), (Data::Counter(&[1, 2, 3, 4, 5]), 5), (Data::UniqueString, 30)]
    {
        let mut calls = run(data, 5_000, clients, 0.03, &mut StdRng::seed_from_u64(1));
        let findings = check_calls(data, &calls);
        assert_eq!(findings.verdict(), Verdict::Ok, "{findings:?}");
        let mut reads = calls.iter_mut().filter(|call| call.f == "get" && call.end == "ok");
        let (early, late) = (reads.nth(500).unwrap(), reads.nth(500).unwrap());
        late.value = early.value.clone();
        let stale = late.index;
        let findings = check_calls(data, &calls);
        let witness = &findings.witness().unwrap().operations;
        assert!(witness.contains(&stale) && witness.len() < 30, "{witness:?}");
    }
}
