use quorate_types::{Op, Put};

use super::*;
use crate::state::{
    Operation, StateMachine,
    testing::{get, run, through_snapshot, with_lease},
};

#[derive(Clone, Copy, Debug)]
enum Step {
    Enter(u64),
    Confirm(u64),
    /// The call withdraws its claim, granted or not.
    Fail(u64),
    /// The call is withdrawn because it seems to be waiting on a silent member.
    Orphan(u64),
    /// The client writes the key itself.
    Write,
    Revoke,
}
use Step::*;

/// Plays the steps, each on a state that came from a snapshot.
fn play(steps: &[Step]) -> StateMachine {
    let put = Put { key: "job/7".into(), lease: 7, ..Put::default() };
    let call = |number, is_granted| LockCall {
        key: put.key.clone(),
        claimant: Claimant { member: 1, number, is_granted },
    };
    let claim =
        |call, then_ops| Operation::Claim(Box::new(Claim { call, txn: Txn { then_ops, ..Txn::default() } }));
    steps.iter().fold(with_lease(7), |mut machine, step| {
        let op = match *step {
            Enter(number) => claim(call(number, false), vec![Op::Put(put.clone())]),
            Confirm(number) => claim(call(number, true), Vec::new()),
            Fail(number) => Operation::Withdraw(vec![call(number, true)]),
            Orphan(number) => Operation::Withdraw(vec![call(number, false)]),
            Write => Operation::Put(put.clone()),
            Revoke => Operation::Revoke(7),
        };
        run(&mut machine, op);
        through_snapshot(&machine)
    })
}

#[test]
fn an_entry_goes_when_all_its_calls_have_failed() {
    let histories: [&[Step]; 5] = [
        &[Enter(1), Fail(1)],
        &[Enter(1), Orphan(1)],
        &[Enter(1), Confirm(1), Fail(1)],
        &[Enter(1), Enter(2), Fail(2), Orphan(1)],
        &[Enter(1), Fail(1), Confirm(1)],
    ];
    for steps in histories {
        assert_eq!(get(&play(steps), "job/7"), None, "{steps:?}");
    }
}

#[test]
fn an_entry_stays_while_a_call_or_the_client_relies_on_it() {
    let histories: [&[Step]; 9] = [
        &[Enter(1), Enter(2), Fail(1)],
        &[Enter(2), Enter(1), Fail(1), Fail(1)],
        &[Enter(1), Enter(2), Confirm(2), Fail(1)],
        &[Enter(1), Fail(1), Enter(2), Fail(1)],
        &[Enter(1), Confirm(1), Orphan(1)],
        &[Enter(1), Confirm(1), Enter(1), Orphan(1)],
        &[Enter(1), Confirm(1), Enter(2), Confirm(2), Fail(2)],
        &[Enter(1), Write, Fail(1)],
        &[Write, Enter(1), Fail(1)],
    ];
    for steps in histories {
        assert!(get(&play(steps), "job/7").is_some(), "{steps:?}");
    }
}

#[test]
fn claims_end_with_their_entry() {
    assert_eq!(play(&[Enter(1), Enter(2), Confirm(2)]).reader().waiting_calls().len(), 1);
    assert_eq!(play(&[Enter(1), Enter(2), Revoke]).reader().waiting_calls(), []);
}
