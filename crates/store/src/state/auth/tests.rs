//! Tests of the rules, and of how users and roles are stored.

use std::{io::Read, sync::Arc};

use proptest::prelude::*;
use quorate_types::{
    Access, Compare, Delete, Guard, KeyRange, LeaseId, LeaseOwner, LockKey, LockMode, LogId, Op, Put, ROOT,
    Refusal, SessionSeq, Txn,
};

use super::*;
use crate::{
    state::{
        Command, GrantLease, Operation, Outcome, Rejection, Rules, StateMachine,
        leases::journal::Journal,
        snapshot::backup,
        testing::{get, run, run_by, through_snapshot},
    },
    storage::{Batch, Engine, MemoryEngine},
};

const KEY: SigningKey = SigningKey([0xa7; SigningKey::BYTES]);

fn update(machine: &mut StateMachine, update: AuthUpdate) -> Outcome {
    run(machine, Operation::Auth(Box::new(update)))
}

/// Adds a user whose permissions alternate between two roles.
fn add_user(machine: &mut StateMachine, user: &str, permissions: &[Permission]) {
    update(machine, AuthUpdate::AddUser { user: user.into(), password_hash: Some("hash".into()) });
    for (number, permission) in permissions.iter().cloned().enumerate() {
        let role = format!("{user}{}", number % 2);
        update(machine, AuthUpdate::AddRole { role: role.clone() });
        update(machine, AuthUpdate::GrantPermission { role: role.clone(), permission });
        update(machine, AuthUpdate::GrantRole { user: user.into(), role });
    }
}

/// Returns a state in which `ann` may use `a…` and write `w…`, and `bob` may use `b…`. Both may use `s…`.
fn enabled() -> StateMachine {
    let mut machine = StateMachine::open(Arc::new(MemoryEngine::default())).unwrap();
    let both = |prefix| Permission::new(Access::ReadWrite, KeyRange::prefix(prefix));
    add_user(
        &mut machine,
        "ann",
        &[both("a"), both("s"), Permission::new(Access::Write, KeyRange::prefix("w"))],
    );
    add_user(&mut machine, "bob", &[both("b"), both("s")]);
    add_user(&mut machine, ROOT, &[]);
    update(&mut machine, AuthUpdate::GrantRole { user: ROOT.into(), role: ROOT.into() });
    assert_eq!(update(&mut machine, AuthUpdate::Enable), Outcome::Marker);
    update(&mut machine, AuthUpdate::OfferSigningKey(KEY));
    machine
}

fn by(user: &str, op: Operation) -> Command {
    Command { caller: Caller::user(user, None), ..op.into() }
}

fn put(key: &'static str, lease: LeaseId) -> Operation {
    Operation::Put(Put { key: key.into(), lease, ..Put::default() })
}

fn grant(lease: LeaseId, session: bool) -> Operation {
    let (leases_max, sessions_max) = (9, 9);
    Operation::Grant(GrantLease {
        lease,
        ttl_ms: 9000,
        session,
        leases_max,
        sessions_max,
        generated_id_min: 0,
    })
}

fn denial(outcome: Outcome) -> Option<Denial> {
    match outcome {
        Outcome::Refused(Rejection::Denied(denial)) => Some(denial),
        Outcome::Refused(other) => panic!("refused for another reason: {other:?}"),
        _ => None,
    }
}

#[test]
fn every_part_of_a_command_needs_its_permission() {
    let mut machine = enabled();
    let in_unused_branch = |op| {
        let nested = Txn { else_ops: vec![op], ..Txn::default() };
        Txn { then_ops: vec![Op::put("a", "1")], else_ops: vec![Op::Txn(nested)], ..Txn::default() }
    };
    let forbidden = [
        Op::put("b", ""),
        Op::get("w"),
        Op::delete(KeyRange::interval("a", None)),
        Op::Put(Put { key: "w".into(), prev_kv: true, ..Put::default() }),
        Op::Delete(Delete { keys: KeyRange::key("w"), prev_kv: true }),
        Op::Txn(Txn { compares: vec![Compare::exists("w")], ..Txn::default() }),
    ];
    for txn in forbidden.map(in_unused_branch) {
        for op in [Operation::EtcdTxn((&txn).into()), Operation::Txn(txn)] {
            assert!(
                matches!(denial(run(&mut machine, by("ann", op.clone()))), Some(Denial::Keys { .. })),
                "{op:?}"
            );
        }
    }
    let guards = vec![Guard { owner_key: "b".into(), fencing_token: 1 }];
    assert!(denial(run(&mut machine, Command { guards, ..by("ann", put("a", 0)) })).is_some());
    assert_eq!(denial(run(&mut machine, by("ann", Operation::Compact(1)))), Some(Denial::NotRoot));
    assert_eq!(get(&machine, "a"), None);
    assert_eq!(
        denial(run(&mut machine, by("ann", Operation::Txn(in_unused_branch(Op::put("w", "")))))),
        None
    );
}

#[test]
fn a_deleted_user_loses_its_sessions_and_locks_but_no_data() {
    for (rules, expected) in [(Rules::V3, &[1, 2, 3, 4, 5, 6, 7][..]), (Rules::V4, &[6, 7])] {
        let mut machine = enabled();
        for lease in 1..=6 {
            run(&mut machine, by("ann", grant(lease, lease <= 2)));
        }
        run(&mut machine, by("bob", grant(7, true)));
        for (key, lease) in
            [("a/present", 2), ("a/lock/4", 4), ("a/lock/0000000000000005x", 5), ("s/data", 6)]
        {
            run(&mut machine, by("ann", put(key, lease)));
        }
        run(
            &mut machine,
            Operation::Put(Put { key: "s/6".into(), value: "no lock".into(), lease: 6, ..Put::default() }),
        );
        let mut machine = through_snapshot(&machine);
        run_by(rules, &mut machine, Operation::Auth(Box::new(AuthUpdate::DeleteUser { user: "ann".into() })));
        let state = machine.reader();
        assert_eq!(Vec::from_iter((1..=7).filter(|lease| state.lease(*lease).is_some())), expected);
        let page = state.lease_owners(5, 2);
        assert_eq!(page.owners, [(6, LeaseOwner::DeletedUser), (7, LeaseOwner::User("bob".into()))].into());
        assert_eq!((page.next_after, state.lease_owners(7, 2).next_after), (Some(7), None));
    }
}

#[test]
fn the_stored_responses_of_one_user_leave_room_for_those_of_another() {
    for (rules, has_room) in [(Rules::V3, false), (Rules::V4, true)] {
        let mut machine = enabled();
        let large = Put { key: "s".into(), value: vec![0; 1 << 20].into(), prev_kv: true, ..Put::default() };
        (1..=8).for_each(|session| _ = run(&mut machine, by("ann", grant(session, true))));
        run(&mut machine, by("bob", grant(9, true)));
        let mut is_stored = |user, id, seq| {
            let session = Some(SessionSeq { id, seq, ack_below: 0 });
            let command = Command { session, ..by(user, Operation::Put(large.clone())) };
            matches!(run_by(rules, &mut machine, command), Outcome::Put(_))
        };
        let stored = (0..56).filter(|number| is_stored("ann", 1 + number % 8, 1 + number / 8)).count();
        assert_eq!((stored, is_stored("bob", 9, 1)), (48, has_room));
    }
}

#[test]
fn a_permission_replaces_the_other_spelling_of_its_range() {
    for (rules, count) in [(Rules::V3, 2), (Rules::V4, 1)] {
        let mut machine = enabled();
        update(&mut machine, AuthUpdate::AddRole { role: "all".into() });
        for (access, start) in [(Access::ReadWrite, ""), (Access::Read, "\0")] {
            let permission = Permission::new(access, KeyRange::interval(start, None));
            let grant = AuthUpdate::GrantPermission { role: "all".into(), permission };
            run_by(rules, &mut machine, Operation::Auth(Box::new(grant)));
        }
        assert_eq!(machine.reader().auth().role("all").unwrap().len(), count);
    }
}

#[test]
fn a_token_is_void_after_a_new_password_or_a_new_user_of_the_same_name() {
    let mut machine = enabled();
    let login = |machine: &StateMachine| {
        Caller::user("ann", Some(machine.reader().auth().user("ann").unwrap().password_version))
    };
    let check = |machine: &StateMachine, caller| machine.reader().check(&caller, Need::Identity);
    let first = login(&machine);
    let set = |user: &str| {
        Operation::Auth(Box::new(AuthUpdate::SetPassword {
            user: user.into(),
            password_hash: Some("new".into()),
        }))
    };
    assert_eq!(denial(run(&mut machine, by("ann", set("bob")))), Some(Denial::NotRoot));
    assert_eq!(check(&machine, first.clone()), Ok(()));
    assert_eq!(denial(run(&mut machine, by("ann", set("ann")))), None);
    assert_eq!(check(&machine, first), Err(Denial::InvalidToken));
    let second = login(&machine);
    update(&mut machine, AuthUpdate::DeleteUser { user: "ann".into() });
    assert_eq!(check(&machine, Caller::user("ann", None)), Err(Denial::UnknownUser));
    add_user(&mut machine, "ann", &[]);
    assert_eq!(check(&machine, second), Err(Denial::InvalidToken));
    assert_eq!(check(&machine, Caller::Nobody), Err(Denial::NoCredentials));
    update(&mut machine, AuthUpdate::Disable);
    assert_eq!((check(&machine, Caller::BadToken), machine.reader().auth().signing_key()), (Ok(()), None));
}

#[test]
fn a_lease_is_its_owners_until_it_has_keys_and_then_follows_them_in_any_batching() {
    let steps = [
        (by("ann", grant(7, false)), true),
        (by("bob", put("b", 7)), false),
        (by("bob", Operation::Revoke(7)), false),
        (by("ann", put("s1", 7)), true),
        (by("bob", put("s2", 7)), true),
        (by("ann", put("w", 7)), true),
        (by("bob", put("s3", 7)), false),
        (by(ROOT, put("z", 7)), true),
        (by("ann", Operation::Revoke(7)), false),
        (by(ROOT, put("z", 0)), true),
        (by("ann", Operation::Revoke(7)), true),
        (by("ann", grant(8, true)), true),
        (by("ann", put("s1", 8)), true),
        (by("bob", Operation::Revoke(8)), false),
    ];
    for batch_size in 1..=steps.len() {
        let mut machine = enabled();
        for steps in steps.chunks(batch_size) {
            let mut batch = machine.begin();
            for (command, is_allowed) in steps {
                let at = LogId { term: 1, index: batch.applied().unwrap().index + 1 };
                let outcome = batch.apply(at, command).unwrap().outcome;
                assert_eq!(denial(outcome).is_none(), *is_allowed, "{command:?} in batches of {batch_size}");
            }
            machine.commit(batch).unwrap();
        }
    }
}

#[test]
fn a_session_answers_only_its_owner_even_after_a_revocation() {
    let mut machine = enabled();
    run(&mut machine, by("ann", grant(7, true)));
    let in_session =
        |seq, command| Command { session: Some(SessionSeq { id: 7, seq, ack_below: 0 }), ..command };
    let anonymous = Command { caller: Caller::Nobody, ..put("a", 0).into() };
    assert_eq!(denial(run(&mut machine, in_session(1, anonymous))), Some(Denial::NoCredentials));
    assert_eq!(run(&mut machine, in_session(1, by("ann", put("a", 0)))), Outcome::Put(None));
    assert_eq!(denial(run(&mut machine, in_session(1, by("bob", put("b", 0))))), Some(Denial::Lease(7)));
    update(&mut machine, AuthUpdate::DeleteRole { role: "ann0".into() });
    assert_eq!(run(&mut machine, in_session(1, by("ann", put("a", 0)))), Outcome::Put(None));
    for _ in 0..2 {
        let outcome = run(&mut machine, in_session(2, by("ann", put("a", 0))));
        assert_eq!(denial(outcome), Some(Denial::key(true, b"a")));
    }
}

#[test]
fn a_session_from_before_authentication_is_expired_for_users() {
    let mut machine = enabled();
    update(&mut machine, AuthUpdate::Disable);
    run(&mut machine, Command { caller: Caller::Nobody, ..grant(7, true).into() });
    update(&mut machine, AuthUpdate::Enable);
    let command =
        Command { session: Some(SessionSeq { id: 7, seq: 1, ack_below: 0 }), ..by("ann", put("a", 0)) };
    assert_eq!(run(&mut machine, command), Outcome::Refused(Rejection::SessionExpired(7)));
}

#[test]
fn a_failed_guard_names_the_holder_only_to_those_who_may_read_the_queue() {
    let mut machine = enabled();
    let entry = |session| LockKey { name: "s".into(), session, mode: LockMode::Exclusive }.encode();
    run(&mut machine, Operation::Put(Put { key: entry(1), ..Put::default() }));
    add_user(&mut machine, "eve", &[Permission::new(Access::ReadWrite, entry(2))]);
    for (user, expected) in [("ann", 2), ("eve", 0)] {
        let guards = vec![Guard { owner_key: entry(2), fencing_token: 9 }];
        let outcome = run(&mut machine, Command { guards, ..by(user, Operation::Marker) });
        assert!(
            matches!(outcome, Outcome::Refused(Rejection::LockLost { current_token, .. }) if current_token == expected)
        );
    }
}

#[test]
fn root_cannot_be_removed_while_it_is_needed() {
    let mut machine = enabled();
    let revoke = AuthUpdate::RevokeRole { user: ROOT.into(), role: ROOT.into() };
    let delete = AuthUpdate::DeleteUser { user: ROOT.into() };
    for removal in [revoke.clone(), delete.clone(), AuthUpdate::DeleteRole { role: ROOT.into() }] {
        assert_eq!(denial(update(&mut machine, removal)), Some(Denial::Update(Refusal::RootRequired)));
    }
    update(&mut machine, AuthUpdate::Disable);
    for (removal, why) in [(revoke, Refusal::RootRoleMissing), (delete, Refusal::RootUserMissing)] {
        assert_eq!(update(&mut machine, removal), Outcome::Marker);
        assert_eq!(denial(update(&mut machine, AuthUpdate::Enable)), Some(Denial::Update(why)));
    }
}

#[test]
fn users_owners_and_the_key_survive_a_restart_a_snapshot_and_a_new_journal() {
    let mut machine = enabled();
    run(&mut machine, by("ann", grant(7, false)));
    update(&mut machine, AuthUpdate::OfferSigningKey(SigningKey([1; SigningKey::BYTES])));
    for copy in [StateMachine::open(machine.engine()).unwrap(), through_snapshot(&machine)] {
        let copy = copy.reader();
        assert_eq!(copy.leases_hash(), machine.reader().leases_hash());
        assert_eq!(copy.auth().signing_key(), Some(&KEY));
        assert_eq!(copy.check(&Caller::user("bob", None), Need::RenewLease(7)), Err(Denial::Lease(7)));
        assert_eq!(copy.check(&Caller::user("bob", None), Need::Read(&KeyRange::prefix("b"))), Ok(()));
    }
    let (engine, mut batch) = (MemoryEngine::default(), Batch::default());
    Journal::default().rewrite(&machine.begin().leases, &mut batch);
    engine.write(&batch).unwrap();
    assert_eq!(Journal::load(&engine).unwrap().1.auth.signing_key(), Some(&KEY));
}

#[test]
fn a_backup_and_a_restored_state_have_the_users_but_no_signing_key() {
    let (machine, mut snapshot) = (enabled(), Vec::new());
    machine.pin().write(&mut snapshot).unwrap();
    let mut rest = &snapshot[..];
    let mut file = backup::begin(5, &mut rest).unwrap();
    rest.read_to_end(&mut file).unwrap();
    let has_key = |bytes: &[u8]| bytes.windows(SigningKey::BYTES).any(|window| window == KEY.0);
    assert!(has_key(&snapshot) && !has_key(&file));
    backup::verify(&file[..]).unwrap();
    for source in [&file[backup::HEAD_BYTES..], &snapshot] {
        let restored = StateMachine::restore(Arc::new(MemoryEngine::default()), source, 1, |header| header);
        let auth = restored.unwrap().machine.reader().auth();
        assert!(auth.is_enabled() && auth.signing_key().is_none());
        assert_eq!(auth.user("ann"), machine.reader().auth().user("ann"));
    }
}

/// Ranges whose bounds are keys of one byte below 8.
fn range() -> impl Strategy<Value = KeyRange> {
    (0..8_u8, proptest::option::weighted(0.8, 0..8_u8))
        .prop_map(|(start, end)| KeyRange::interval(vec![start], end.map(|end| vec![end].into())))
}

proptest! {
    #[test]
    fn a_range_is_readable_exactly_if_each_of_its_keys_is(
        granted in proptest::collection::vec(range(), 0..6),
        asked in range(),
    ) {
        let mut machine = enabled();
        let permissions: Vec<_> = granted.iter().map(|keys| Permission::new(Access::Read, keys.clone())).collect();
        add_user(&mut machine, "eve", &permissions);
        let is_covered = |key| !asked.contains(&[key]) || granted.iter().any(|keys| keys.contains(&[key]));
        let checked = machine.reader().check(&Caller::user("eve", None), Need::Read(&asked));
        prop_assert_eq!(checked.is_ok(), (0..8).all(is_covered));
    }
}
