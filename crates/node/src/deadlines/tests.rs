use quorate_store::state::{EtcdOp, EtcdTxn, Operation};
use quorate_types::{Op, Put, Txn};

use super::*;

fn at(seconds: u64) -> Moment {
    Moment::from_origin(Duration::from_secs(seconds))
}

/// Starts tracking leases with the given TTLs (in milliseconds) in term 7, at second 100.
fn tracking(ttls: &[(LeaseId, u64)]) -> Deadlines {
    let deadlines = Deadlines::default();
    let record = |&(lease, ttl_ms)| LeaseRecord { lease, ttl_ms, session: false, granted_at: lease };
    let time = |record| LeaseTime { record, idle_since_ms: None, is_restored: false };
    deadlines.start(7, at(100), || LeaseTimes {
        clock_ms: 0,
        leases: ttls.iter().map(record).map(time).collect(),
    });
    deadlines
}

fn take(deadlines: &Deadlines, now: Moment, accept: impl FnMut(LeaseId) -> bool) -> Vec<LeaseId> {
    deadlines.take_expired(now, |_| false, accept).into_iter().map(|expired| expired.lease).collect()
}

fn expired(lease: LeaseId) -> ExpiredLease {
    ExpiredLease { lease, granted_at: lease }
}

#[test]
fn a_new_leader_expires_leases_in_order() {
    let deadlines = tracking(&[(1, 3000), (2, 1000), (3, 9000)]);
    let none: [LeaseId; 0] = [];
    assert_eq!(take(&deadlines, at(100), |_| true), none);
    assert_eq!(take(&deadlines, at(103), |_| true), [2, 1]);
    assert_eq!(take(&deadlines, at(103), |_| true), none, "their expiry is being proposed");
    deadlines.put_back(&[expired(2), expired(1)]);
    assert_eq!(take(&deadlines, at(103), |lease| lease == 2), [2], "the second is rejected");
}

#[test]
fn a_keep_alive_never_shortens_a_lease() {
    let deadlines = tracking(&[(1, 3000)]);
    let ttl = Duration::from_secs(3);
    assert_eq!(deadlines.renew(1, 7, at(101)), Ok(Some(ttl)));
    assert_eq!(deadlines.renew(1, 7, at(90)), Ok(Some(ttl)), "a delayed keep-alive");
    assert_eq!(deadlines.remaining(1, 7, at(102)), Ok(Duration::from_secs(2)));
    assert_eq!(deadlines.renew(2, 7, at(101)), Err(Error::LeaseNotFound(2)));
    assert_eq!(deadlines.renew(1, 8, at(101)), Err(Error::NoLeader), "another term");
    assert_eq!(take(&deadlines, at(104), |_| true), [1]);
    assert_eq!(deadlines.renew(1, 7, at(104)), Ok(None));
    deadlines.update(&[LeaseChange::Ended { lease: 1 }], at(104));
    assert_eq!(deadlines.renew(1, 7, at(104)), Err(Error::LeaseNotFound(1)));
    deadlines.stop();
    assert_eq!(deadlines.renew(1, 7, at(104)), Err(Error::NoLeader));
}

#[test]
fn a_lease_that_is_granted_again_does_not_expire_with_the_old_one() {
    let deadlines = tracking(&[(1, 1000)]);
    let first = deadlines.take_expired(at(101), |_| false, |_| true);
    deadlines.update(&[LeaseChange::Ended { lease: 1 }], at(101));
    deadlines.update(&[LeaseChange::Granted { lease: 1, ttl_ms: 9000, granted_at: 77 }], at(101));
    deadlines.put_back(&first);
    assert_eq!(take(&deadlines, at(109), |_| true), [0; 0]);
    assert_eq!(
        deadlines.take_expired(at(110), |_| false, |_| true),
        [ExpiredLease { lease: 1, granted_at: 77 }]
    );
}

#[test]
fn a_new_leader_resumes_deleting_a_large_lease() {
    let deadlines = tracking(&[(1, 0)]);
    assert_eq!(deadlines.renew(1, 7, at(100)), Err(Error::LeaseNotFound(1)));
    assert_eq!(deadlines.remaining(1, 7, at(100)), Err(Error::LeaseNotFound(1)));
    assert_eq!(take(&deadlines, at(100), |_| true), [1]);
    deadlines.update(&[LeaseChange::Granted { lease: 1, ttl_ms: 0, granted_at: 1 }], at(100));
    assert_eq!(take(&deadlines, at(100), |_| true), [1], "the next step");
}

#[test]
fn commits_update_the_table_only_while_this_member_tracks_leases() {
    let deadlines = tracking(&[]);
    let granted = [LeaseChange::Granted { lease: 5, ttl_ms: 1000, granted_at: 5 }];
    deadlines.update(&granted, at(200));
    assert_eq!(take(&deadlines, at(201), |_| true), [5]);
    let idle = Deadlines::default();
    idle.update(&granted, at(200));
    assert_eq!((idle.term(), take(&idle, at(300), |_| true)), (None, vec![]));
}

/// Starts tracking a lease of 10 s that has been idle for 4 s of the lease clock.
fn start_with_idle_lease(deadlines: &Deadlines, now: Moment) {
    let record = LeaseRecord { lease: 1, ttl_ms: 10_000, session: false, granted_at: 1 };
    let leases = vec![LeaseTime { record, idle_since_ms: Some(2000), is_restored: false }];
    deadlines.start(7, now, || LeaseTimes { clock_ms: 6000, leases });
}

#[test]
fn a_new_leader_continues_a_countdown_and_counts_an_election_but_not_an_outage() {
    let remaining = |prepare: &dyn Fn(&Deadlines)| {
        let deadlines = Deadlines::default();
        prepare(&deadlines);
        start_with_idle_lease(&deadlines, at(100));
        deadlines.remaining(1, 7, at(100)).unwrap().as_millis()
    };
    assert_eq!(remaining(&|_| {}), 6000, "after a restart");
    let recently = at(99) + Duration::from_millis(700);
    assert_eq!(remaining(&|deadlines| deadlines.update(&[LeaseChange::Clock], recently)), 5700);
    assert_eq!(remaining(&|deadlines| deadlines.update(&[LeaseChange::Clock], at(40))), 5000);
    let after_snapshot = |deadlines: &Deadlines| {
        deadlines.update(&[LeaseChange::Clock], at(40));
        deadlines.forget_last_reading();
    };
    assert_eq!(remaining(&after_snapshot), 6000);
}

#[test]
fn an_idle_lease_is_renewed_only_after_the_log_has_resumed_it() {
    let deadlines = Deadlines::default();
    start_with_idle_lease(&deadlines, at(100));
    assert_eq!(deadlines.renew(1, 7, at(101)), Ok(None));
    let progress = deadlines.take_progress(at(101), true).unwrap();
    assert_eq!((progress.term, progress.clock_ms, &progress.resumed[..]), (7, 7000, &[1][..]));
    assert_eq!(deadlines.renew(1, 7, at(101)), Ok(None), "the entry is not committed yet");
    deadlines.resume(&progress.resumed);
    assert_eq!(deadlines.renew(1, 7, at(101)), Ok(Some(Duration::from_secs(10))));
}

#[test]
fn nothing_is_recorded_while_a_lease_is_renewed_in_time() {
    let deadlines = tracking(&[]);
    deadlines.update(&[LeaseChange::Granted { lease: 1, ttl_ms: 9000, granted_at: 1 }], at(100));
    for second in [103, 106, 109] {
        assert_eq!(deadlines.take_progress(at(second), true), None);
        assert!(deadlines.renew(1, 7, at(second)).unwrap().is_some());
    }
    let marked = deadlines.take_progress(at(114), true).unwrap();
    assert_eq!((marked.clock_ms, marked.idle[0].since_ms), (14_000, 9000));
    assert_eq!(deadlines.take_progress(at(114), true), None);
    assert_eq!(deadlines.take_progress(at(115), true).unwrap().clock_ms, 15_000);
}

/// Regression: commits, and with them heartbeats, waited while a new leader took over many leases.
#[test]
fn commits_go_on_while_the_leases_are_taken_over() {
    let deadlines = Deadlines::default();
    let record = LeaseRecord { lease: 1, ttl_ms: 1000, session: false, granted_at: 1 };
    deadlines.start(7, at(100), || {
        let granted = LeaseChange::Granted { lease: 2, ttl_ms: 1000, granted_at: 2 };
        deadlines.update(&[LeaseChange::Ended { lease: 1 }, granted], at(101));
        LeaseTimes {
            clock_ms: 0,
            leases: vec![LeaseTime { record, idle_since_ms: None, is_restored: false }],
        }
    });
    assert_eq!(take(&deadlines, at(102), |_| true), [2]);
}

/// Tracks lease 1, which has 9 s to live and has just been vacated.
fn vacated() -> Deadlines {
    let deadlines = tracking(&[(1, 9000)]);
    deadlines.update(&[LeaseChange::Vacated { lease: 1 }], at(100));
    deadlines
}

/// A put on lease 1: alone, and deep in a transaction of each API.
fn puts() -> [Operation; 3] {
    let put = Put { lease: 1, ..Put::default() };
    let inner = Txn { else_ops: vec![Op::Put(put.clone())], ..Txn::default() };
    let txn = Txn { then_ops: vec![Op::Txn(inner)], ..Txn::default() };
    let etcd = EtcdTxn::only(EtcdOp::Txn((&txn).into()));
    [Operation::Put(put), Operation::Txn(txn), Operation::EtcdTxn(etcd)]
}

#[test]
fn a_vacated_lease_that_has_a_key_again_keeps_its_deadline() {
    let deadlines = vacated();
    assert_eq!(deadlines.take_expired(at(101), |_| true, |_| true), []);
    assert_eq!(deadlines.remaining(1, 7, at(101)), Ok(Duration::from_secs(8)));
    assert_eq!(deadlines.take_expired(at(109), |_| true, |_| true), [expired(1)]);
}

#[test]
fn a_vacated_lease_that_is_renewed_keeps_its_deadline() {
    let deadlines = vacated();
    deadlines.renew(1, 7, at(100)).unwrap();
    assert_eq!(take(&deadlines, at(108), |_| true), [0; 0]);
}

#[test]
fn an_early_expiry_waits_for_a_put_that_is_under_way() {
    for put in puts() {
        let deadlines = vacated();
        let tracked = deadlines.unapplied.track(&put).unwrap();
        assert_eq!(take(&deadlines, at(101), |_| true), [0; 0]);
        assert!(!deadlines.races_with_expiry(&tracked));
        drop(tracked);
        assert_eq!(take(&deadlines, at(101), |_| true), [1], "the put has left the lease empty");
    }
}

#[test]
fn a_put_waits_for_an_early_expiry_that_is_under_way() {
    let deadlines = vacated();
    assert_eq!(take(&deadlines, at(101), |_| true), [1]);
    let tracked = deadlines.unapplied.track(&puts()[0]).unwrap();
    assert!(deadlines.races_with_expiry(&tracked));
    deadlines.put_back(&[expired(1)]);
    assert_eq!(take(&deadlines, at(101), |_| true), [0; 0], "now the put goes first");
    assert!(!deadlines.races_with_expiry(&tracked));
    drop(tracked);
    assert_eq!(take(&deadlines, at(101), |_| true), [1], "the lease is still vacated");
}

#[test]
fn a_lease_that_is_granted_again_is_not_vacated() {
    let deadlines = vacated();
    let granted = LeaseChange::Granted { lease: 1, ttl_ms: 9000, granted_at: 77 };
    deadlines.update(&[LeaseChange::Ended { lease: 1 }, granted], at(100));
    assert_eq!(take(&deadlines, at(101), |_| true), [0; 0]);
}
