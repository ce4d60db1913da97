use quorate_store::state::{Command, Expire, GrantLease, Operation, View};
use quorate_types::{
    Compare, CompareTarget, Delete, Guard, KeyRange, Op, Operator, Put, Range, SessionSeq, Txn,
};

use super::*;
use crate::types::Proposal;

const SESSION: Option<SessionSeq> = Some(SessionSeq { id: 1, seq: 1, ack_below: 1 });
const VIEW: View = View { revision: 9, compact_revision: 5, applied: None, keys: 0 };

fn purpose(op: Operation, session: Option<SessionSeq>) -> Purpose {
    let command = Command { session, ..Command::from(op) };
    Purpose::of(&Proposal::new(command).expect("a command"), || VIEW)
}

fn delete(prev_kv: bool) -> Delete {
    Delete { keys: KeyRange::key("k"), prev_kv }
}

fn compares_with(value: Vec<u8>, then_ops: Vec<Op>) -> Operation {
    let (operator, target) = (Operator::Equal, CompareTarget::Value(value.into()));
    let compare = Compare { keys: KeyRange::key("k"), operator, target };
    Operation::Txn(Txn { compares: vec![compare], then_ops, else_ops: Vec::new() })
}

#[test]
fn only_small_commands_that_add_nothing_may_use_the_reserve() {
    let grant = GrantLease {
        lease: 0,
        ttl_ms: 1000,
        session: false,
        leases_max: 1,
        sessions_max: 1,
        generated_id_min: 0,
    };
    let put = || Put { key: "k".into(), value: "v".into(), ..Put::default() };
    let range = || Op::Range(Range::new(KeyRange::all()));
    let nested = Op::Txn(Txn { else_ops: vec![Op::Put(put())], ..Txn::default() });
    for (op, session, expected) in [
        (Operation::Put(put()), None, Purpose::Add),
        (Operation::Grant(grant), None, Purpose::Add),
        (Operation::Delete(delete(true)), None, Purpose::Keep),
        (Operation::Delete(delete(false)), SESSION, Purpose::Keep),
        // The session would store the deleted pairs.
        (Operation::Delete(delete(true)), SESSION, Purpose::Add),
        (Operation::Marker, None, Purpose::Keep),
        (Operation::Revoke(1), None, Purpose::Keep),
        (Operation::Time { unix_ms: 1 }, None, Purpose::Keep),
        (Operation::Compact(9), None, Purpose::Reclaim),
        (Operation::Expire(Expire { leases: Vec::new(), term: 1 }), None, Purpose::Follow),
        (compares_with(vec![0; 100], vec![Op::Delete(delete(false))]), None, Purpose::Keep),
        (compares_with(vec![0; 100], vec![nested]), None, Purpose::Add),
        (compares_with(vec![0; 100], vec![range()]), None, Purpose::Keep),
        (compares_with(vec![0; 100], vec![range()]), SESSION, Purpose::Add),
        (compares_with(vec![0; 1 << 20], Vec::new()), None, Purpose::Add),
    ] {
        let text = format!("{op:.200?} in session {session:?}");
        assert_eq!(purpose(op, session), expected, "{text}");
    }
}

#[test]
fn a_compaction_that_may_be_refused_does_not_count_as_reclaiming_space() {
    for (revision, session) in [(4, None), (5, None), (10, None), (9, SESSION)] {
        assert_eq!(purpose(Operation::Compact(revision), session), Purpose::Keep, "{revision}");
    }
    let guards = vec![Guard { owner_key: "k".into(), fencing_token: 1 }];
    let guarded = Proposal::new(Command { guards, ..Operation::Compact(9).into() }).expect("a command");
    assert_eq!(Purpose::of(&guarded, || VIEW), Purpose::Keep);
}

/// A disk with a reserve of 100 MiB.
fn disk(free: FreeSpace) -> DiskSpace {
    DiskSpace::new(100 << 20, 2 << 20, move || Ok(free))
}

fn with_mib(mib: u64) -> FreeSpace {
    FreeSpace { bytes: mib << 20, ..FreeSpace::UNLIMITED }
}

#[test]
fn each_purpose_needs_its_part_of_the_reserve() {
    let passing = |free| {
        let disk = disk(free);
        let all = [Purpose::Add, Purpose::Keep, Purpose::Reclaim, Purpose::Follow, Purpose::Lead];
        all.into_iter().find(|purpose| disk.check(*purpose).is_ok())
    };
    for (mib, first) in [
        (100, Purpose::Add),
        (99, Purpose::Keep),
        (49, Purpose::Reclaim),
        (24, Purpose::Follow),
        (12, Purpose::Lead),
    ] {
        assert_eq!(passing(with_mib(mib)), Some(first), "{mib} MiB");
    }
    for (inodes, first) in [
        (16, Purpose::Add),
        (15, Purpose::Keep),
        (7, Purpose::Reclaim),
        (3, Purpose::Follow),
        (1, Purpose::Lead),
    ] {
        assert_eq!(passing(FreeSpace { inodes, ..FreeSpace::UNLIMITED }), Some(first), "{inodes} inodes");
    }
}

#[test]
fn entries_in_flight_count_as_used() {
    let disk = disk(with_mib(109));
    let first = disk.accept(Purpose::Add, 1 << 20).expect("104 MiB remain");
    let refused = disk.accept(Purpose::Add, 1 << 20).map(drop).expect_err("99 MiB would remain");
    assert_eq!(disk.measured_shortage(), None, "the measurement has not changed");
    assert_eq!(refused, Shortage { unit: Unit::Bytes, free: 99 << 20, needed: 100 << 20 });
    drop(first);
    disk.accept(Purpose::Add, 1 << 20).map(drop).expect("the first entry is written");
}

#[test]
fn space_is_tight_once_the_largest_request_would_be_refused() {
    let enough = disk(with_mib(110));
    assert_eq!(enough.report(), None);
    let _largest = enough.accept(Purpose::Add, 2 << 20).expect("100 MiB remain");
    assert!(!enough.is_tight(), "load alone must not trigger a leadership transfer");

    let tight = disk(with_mib(109));
    assert!(tight.is_tight());
    tight.accept(Purpose::Add, 2 << 20).map(drop).expect_err("99 MiB would remain");
    assert_eq!(tight.report().expect("a report").check(Purpose::Add), Ok(()), "small writes still fit");
}

#[test]
fn headroom_follows_the_scarcer_of_bytes_and_inodes() {
    let headrooms = [110, 109, 99, 49, 24, 12].map(|mib| disk(with_mib(mib)).headroom());
    assert!(headrooms.is_sorted_by(|more, less| more > less), "{headrooms:?}");
    let both = disk(FreeSpace { inodes: 3, ..with_mib(99) });
    assert_eq!(both.headroom(), Headroom::Tight(Purpose::Follow));
}

#[test]
fn the_proposals_of_a_former_leader_do_not_block_appends() {
    let disk = disk(with_mib(200));
    let _proposed = disk.accept(Purpose::Add, 20 << 20).expect("100 MiB remain");
    let _appending = disk.accept(Purpose::Follow, 20 << 20).expect("proposals do not count");
    disk.accept(Purpose::Follow, 20 << 20).map(drop).expect_err("other appends count");
}

#[test]
fn a_snapshot_must_leave_an_eighth_of_the_reserve() {
    let disk = disk(with_mib(80));
    assert_eq!(disk.check_snapshot(67 << 20), Ok(()));
    let refused = Shortage { unit: Unit::Bytes, free: 80 << 20, needed: (68 << 20) + (100 << 20) / 8 };
    assert_eq!(disk.check_snapshot(68 << 20), Err(refused));
}
