use quorate_types::ErrorClass;

use super::*;

fn connection(maybe_committed: bool) -> Error {
    Error::Connection { endpoint: "a:1".into(), why: "gone".into(), maybe_committed }
}

fn deadline(maybe_committed: bool) -> Error {
    Error::Deadline { waiting_for: "an answer".into(), maybe_committed }
}

fn overloaded() -> Error {
    Error::Overloaded { what: "writes".into(), limit: 1, retry_after: Duration::from_millis(70) }
}

/// Each error, with the decision for a write and for a read.
fn table() -> Vec<(Error, Retry, Retry)> {
    use Retry::{After, EachMemberOnce, Never, OtherMember};
    let wait = Duration::from_millis(70);
    vec![
        (Error::Invalid("x".into()), Never, Never),
        (Error::TooLarge { what: "x".into(), limit: 1, actual: 2 }, Never, Never),
        (Error::Compacted { requested: 1, compacted: 2 }, Never, Never),
        (Error::FutureRevision { requested: 2, current: 1 }, Never, EachMemberOnce),
        (Error::LeaseNotFound(1), Never, Never),
        (Error::NotLeader { leader: None }, OtherMember, OtherMember),
        (Error::NoLeader, After(Duration::ZERO), After(Duration::ZERO)),
        (Error::NoQuorum, After(Duration::ZERO), After(Duration::ZERO)),
        (Error::NotReady("x".into()), OtherMember, OtherMember),
        (Error::ShuttingDown, OtherMember, OtherMember),
        (Error::LeaseExpired, After(Duration::ZERO), After(Duration::ZERO)),
        (Error::TooStale { have: None, want: wait }, EachMemberOnce, EachMemberOnce),
        (Error::WaitTimeout { have: 1, want: 2 }, Never, OtherMember),
        (deadline(false), Never, OtherMember),
        (deadline(true), Never, OtherMember),
        (Error::UnknownOutcome("x".into()), Never, OtherMember),
        (overloaded(), After(wait), After(wait)),
        (Error::NoSpace { member: 1, unit: "bytes".into(), free: 1, needed: 2 }, Never, Never),
        (Error::Stopped("x".into()), OtherMember, OtherMember),
        (connection(false), OtherMember, OtherMember),
        (connection(true), Never, OtherMember),
        (Error::Protocol("x".into()), Never, Never),
        (Error::WrongCluster("x".into()), Never, Never),
        (Error::LeaseExists(1), Never, Never),
        (Error::SessionExpired(1), Never, Never),
        (Error::SessionSeq { seq: 1, acknowledged_below: 2 }, Never, Never),
        (Error::LockLost { owner_key: "k".into(), token: 1, current_token: 2 }, Never, Never),
    ]
}

#[test]
fn an_idempotent_write_is_retried_like_a_read() {
    for (error, _, read) in table() {
        let future = matches!(error, Error::FutureRevision { .. });
        let expected = if future { Retry::Never } else { read };
        assert_eq!(decide(Kind::IdempotentWrite, &error), expected, "{error:?}");
    }
}

#[test]
fn each_error_maps_to_the_expected_retry_decision() {
    for (error, write, read) in table() {
        assert_eq!(decide(Kind::Write, &error), write, "write: {error:?}");
        assert_eq!(decide(Kind::Read, &error), read, "read: {error:?}");
    }
}

#[test]
fn a_write_that_may_have_been_applied_is_never_retried() {
    for (error, write, _) in table() {
        assert!(!error.maybe_committed() || write == Retry::Never, "{error:?}");
    }
}

#[test]
fn only_state_machine_refusals_are_final() {
    let table = table().into_iter().map(|(error, ..)| error);
    let mut refusals: Vec<_> = table.filter(Error::is_final_refusal).map(|error| error.reason()).collect();
    refusals.sort_unstable();
    let expected = ["compacted", "future_revision", "lease_exists", "lease_not_found", "lock_lost"];
    assert_eq!(refusals, expected);
}

#[test]
fn pauses_double_up_to_a_limit_and_have_jitter() {
    let full: Vec<_> = (0..7).map(|round| pause(round, 1.0).as_millis()).collect();
    assert_eq!(full, [20, 40, 80, 160, 320, 500, 500]);
    assert_eq!(pause(0, 0.0), Duration::from_millis(10));
    assert_eq!(pause(u32::MAX, 1.0), PAUSE_MAX);
}

#[test]
fn a_read_reserves_half_of_its_time_and_a_write_does_not() {
    let left = Duration::from_secs(4);
    assert_eq!(attempt_time(Kind::Read, left, 2), left / 2);
    assert_eq!(attempt_time(Kind::Read, left, 0), left);
    assert_eq!(attempt_time(Kind::Write, left, 2), left);
}

#[test]
fn a_write_is_not_retried_just_before_the_deadline() {
    let another =
        |kind, left| has_time_for_another(kind, Duration::from_millis(20), Duration::from_millis(left));
    assert!(another(Kind::Write, 121) && !another(Kind::Write, 120));
    assert!(another(Kind::Read, 21) && !another(Kind::Read, 20));
}

#[test]
fn the_budget_runs_dry_and_is_refilled_by_answers() {
    let budget = RetryBudget::new(2);
    assert_eq!([budget.take(), budget.take(), budget.take()], [true, true, false]);
    for _ in 0..6 {
        budget.refund();
    }
    assert_eq!([budget.take(), budget.take()], [true, false]);
    for _ in 0..1000 {
        budget.refund();
    }
    assert_eq!([budget.take(), budget.take(), budget.take()], [true, true, false], "the budget is capped");
    assert!(!RetryBudget::new(0).take());
}
