//! The same commands under each version of the rules. The expectations of a released version never change.

use quorate_types::{Delete, Guard, KeyRange, Put, Revoked};

use super::Rules;
use crate::state::{
    Command, IdleLease, LeaseProgress, Operation, Outcome, Rejection, StateMachine,
    testing::{grant, run, run_by, through_snapshot, with_lease},
};

/// Lease 7 with the lock `lock/7` at token 2, and with keys that sort before it and take two steps to delete.
fn large_lease() -> StateMachine {
    let mut machine = with_lease(7);
    let put = |key: String| Operation::Put(Put { key: key.into(), lease: 7, ..Put::default() });
    run(&mut machine, put("lock/7".to_owned()));
    for number in 0..250 {
        run(&mut machine, put(format!("item/{number:051195}")));
    }
    machine
}

fn guarded(owner_key: &'static str, fencing_token: u64) -> Command {
    Command { guards: vec![Guard { owner_key: owner_key.into(), fencing_token }], ..Operation::Marker.into() }
}

#[test]
fn a_large_revocation() {
    for (rules, deleted, left, guard_holds) in
        [(Rules::V1, 251, 0, false), (Rules::V2, 200, 51, true), (Rules::V3, 251, 51, false)]
    {
        let mut machine = large_lease();
        assert_eq!(run_by(rules, &mut machine, Operation::Revoke(7)), Outcome::Revoke(Revoked { deleted }));
        assert_eq!(machine.reader().view().keys, left, "{rules:?}");
        let outcome = run_by(rules, &mut machine, guarded("lock/7", 2));
        assert_eq!(outcome == Outcome::Marker, guard_holds, "{rules:?}: {outcome:?}");
    }
}

#[test]
fn a_large_delete() {
    for (rules, left) in [(Rules::V1, 0), (Rules::V2, 251), (Rules::V3, 0)] {
        let mut machine = large_lease();
        run_by(rules, &mut machine, Operation::Delete(Delete { keys: KeyRange::all(), prev_kv: false }));
        assert_eq!(machine.reader().view().keys, left, "{rules:?}");
    }
}

#[test]
fn the_holder_that_a_failed_guard_reports() {
    for (rules, holder) in [(Rules::V1, 0), (Rules::V2, 0), (Rules::V3, 2)] {
        let mut machine = with_lease(7);
        run(&mut machine, Operation::Put(Put { key: "lock/7".into(), lease: 7, ..Put::default() }));
        let outcome = run_by(rules, &mut machine, guarded("lock/0000000000000001x", 1));
        assert!(
            matches!(outcome, Outcome::Refused(Rejection::LockLost { current_token, .. }) if current_token == holder),
            "{rules:?}: {outcome:?}"
        );
    }
}

#[test]
fn progress_counts_only_in_its_term_and_for_the_lease_that_it_means() {
    let mut machine = with_lease(7);
    let idle = vec![IdleLease { lease: 7, since_ms: 40 }];
    let progress = LeaseProgress { term: 1, clock_ms: 50, applied_index: 0, idle, resumed: Vec::new() };
    let mut record = |progress| {
        run(&mut machine, Operation::LeaseProgress(progress));
        let times = through_snapshot(&machine).reader().lease_times();
        (times.clock_ms, times.leases[0].idle_since_ms)
    };
    assert_eq!(record(LeaseProgress { term: 2, ..progress.clone() }), (0, None));
    assert_eq!(record(progress.clone()), (50, Some(40)));
    assert_eq!(record(LeaseProgress { idle: Vec::new(), resumed: vec![7], ..progress.clone() }), (50, None));

    run(&mut machine, Operation::Revoke(7));
    grant(&mut machine, 7);
    run(&mut machine, Operation::LeaseProgress(progress));
    assert_eq!(machine.reader().lease_times().leases[0].idle_since_ms, None);
}
