//! Rules that hold for the judgement. `crate::tests::timelines` shows whole calls.

use proptest::prelude::*;

use super::*;
use crate::call::{
    hedge_budget::HedgeBudget,
    pace::{Pace, patience},
};

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn facts(since: Instant, pace: Pace, budget: HedgeBudget) -> Facts {
    Facts {
        since,
        pace,
        patience: patience(Work::Quorum, pace.usual_max(), Duration::ZERO),
        receiving: None,
        missing: None,
        delay_factor: budget.delay_factor(since),
        is_suspected: false,
    }
}

#[test]
fn a_member_that_sends_a_large_response_or_answers_other_calls_is_not_silent() {
    let since = Instant::now();
    let now = since + ms(1000);
    let quiet = || facts(since, Pace::default(), HedgeBudget::default());
    assert_eq!(judge(&quiet(), now), Verdict::Suspect);

    assert!(matches!(judge(&Facts { receiving: Some(now), ..quiet() }, now), Verdict::Wait(_)));

    let mut busy = quiet();
    busy.pace.record(Sign::Took(ms(1)), now);
    assert!(matches!(judge(&busy, now), Verdict::Wait(_)));
}

#[test]
fn a_spent_budget_allows_no_hedge_until_it_has_recovered() {
    let start = Instant::now();
    let mut budget = HedgeBudget::default();
    for _ in 0..10 {
        budget.spend(start);
    }

    let verdict = |since| judge(&facts(since, Pace::default(), budget), since + ms(20_000));
    assert!(matches!(verdict(start), Verdict::Wait(_)));
    assert_eq!(verdict(start + ms(30_000)), Verdict::Suspect);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// One call in twenty stalls.
    #[test]
    fn a_noisy_machine_raises_few_alarms_and_keeps_a_reserve(
        times in prop::collection::vec(prop_oneof![19 => 1..5u64, 1 => 30..300u64], 5000),
    ) {
        let mut now = Instant::now();
        let mut pace = Pace::default();
        let mut budget = HedgeBudget::default();
        let mut alarms = 0;
        for time in times.iter().copied().map(ms) {
            if judge(&facts(now, pace, budget), now + time) == Verdict::Suspect {
                budget.spend(now);
                alarms += 1;
            }
            now += time;
            pace.record(Sign::Took(time), now);
            budget.note_answer();
            prop_assert!(budget.delay_factor(now).is_some());
        }
        prop_assert!(alarms * 200 < times.len(), "{alarms} alarms");
    }
}
