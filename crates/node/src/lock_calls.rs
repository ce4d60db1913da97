//! The calls in which this member waits for a lock on behalf of a client.
//!
//! Each call claims its entry in the replicated state ([`quorate_store::state::Claim`]), and a failed call's
//! claim is withdrawn. That does not depend on the call, or on this process:
//!
//! | the claim of | is withdrawn by |
//! |---|---|
//! | a call that has failed | its member, at once, and again until that succeeds |
//! | a call that is waiting when its member shuts down | its member, before it stops |
//! | a waiting call that its member does not know, for example after a restart | its member |
//! | a waiting call whose member is silent | the leader |
//!
//! The client of a call that is [`OnFailure::KeepsPlace`] may come back on a new stream. As long as that call was not
//! granted, its member waits for [`RETURN_TIME`] in each of the first three cases, and leaves it to others at a shutdown.
//!
//! Only a leader can tell that a member is silent, so that withdrawal is never forwarded to its successor.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use quorate_raft::peers::Peers;
use quorate_store::state::{Applied, Claimant, LockCall, Operation, Outcome, StateReader};
use quorate_telemetry::debug;
use quorate_types::{Error, NodeId, mutant::Mutant};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout_at},
};

use crate::{
    base::Base, handles::Handles, leader::LeaderTracker, lifecycle::Tasks, ticker::Ticker, write::Writes,
};

/// How often to look for claims that no call needs, and to repeat a failed withdrawal.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The maximum number of failed calls to remember while they cannot be withdrawn. Further ones are found in the
/// state instead, unless they failed just as they were granted.
const FAILED_MAX: usize = 10_000;

/// The maximum number of calls that one log entry withdraws.
const WITHDRAWALS_MAX: usize = 64;

/// The timeout for committing a withdrawal.
const TIMEOUT: Duration = Duration::from_secs(5);

/// How long a shutdown waits for its withdrawals.
const SHUTDOWN_WAIT: Duration = Duration::from_secs(1);

/// How long a waiter keeps its place without a call, while this member has a quorum. It covers gRPC's first two attempts
/// to reconnect. The lock can be idle for that long if the client does not return.
const RETURN_TIME: Duration = Duration::from_secs(3);

/// What happens to the place of a call that fails while it waits. It is the lowest bit of the call's number, so that the
/// member still knows it after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFailure {
    /// The call leaves the queue at once.
    Leaves = 0,
    /// The entry stays for a short time, in which the client can call again.
    KeepsPlace = 1,
}

impl OnFailure {
    pub(crate) fn of(call: &LockCall) -> OnFailure {
        if call.claimant.number & 1 == 0 { OnFailure::Leaves } else { OnFailure::KeepsPlace }
    }
}

/// Withdraws the claims that no call needs.
pub struct LockCalls {
    base: Arc<Base>,
    leadership: Arc<LeaderTracker>,
    writes: Arc<Writes>,
    peers: Arc<Peers>,
    state: StateReader,
    known: KnownCalls,
}

impl LockCalls {
    /// Builds the part, and adds its task.
    pub fn new(
        handles: &Handles,
        leadership: &Arc<LeaderTracker>,
        writes: &Arc<Writes>,
        tasks: &mut Tasks,
    ) -> Arc<LockCalls> {
        let lock_calls = Arc::new(LockCalls {
            base: handles.base.clone(),
            leadership: leadership.clone(),
            writes: writes.clone(),
            peers: handles.peers.clone(),
            state: handles.state.clone(),
            known: KnownCalls::default(),
        });
        tasks.add("lock calls", withdraw_unneeded(lock_calls.clone(), handles.ticker()));
        lock_calls
    }
}

#[derive(Default)]
struct KnownCalls {
    /// The numbers of the calls that are running.
    running: Mutex<BTreeSet<u64>>,
    failed: Mutex<Vec<LockCall>>,
    has_failed: Notify,
}

impl KnownCalls {
    fn add_failed(&self, calls: &[LockCall]) {
        let mut failed = self.failed.lock();
        let room = FAILED_MAX - failed.len();
        failed.extend(calls.iter().take(room).cloned());
    }
}

/// When each waiting call that keeps its place was first found to have ended, by its number.
#[derive(Default)]
struct Absences(BTreeMap<u64, Instant>);

impl Absences {
    /// Takes the `ended` calls, in the order of their claims, and returns those that must be withdrawn now.
    fn overdue(&mut self, ended: Vec<LockCall>, now: Instant) -> Vec<LockCall> {
        let earlier = mem::take(&mut self.0);
        let mut overdue = Vec::new();

        // One claim is enough to keep an entry, and an entry has room for only so many.
        for of_entry in ended.chunk_by(|one, other| one.key == other.key) {
            let kept = of_entry.iter().rfind(|call| OnFailure::of(call) == OnFailure::KeepsPlace);
            let since = |call: &LockCall| earlier.get(&call.claimant.number).copied().unwrap_or(now);
            let kept = kept.filter(|call| now < since(call) + RETURN_TIME);

            self.0.extend(kept.map(|call| (call.claimant.number, since(call))));
            overdue.extend(of_entry.iter().filter(|call| Some(*call) != kept).cloned());
        }
        overdue
    }
}

/// Withdraws the claims that no call needs. Runs until the member stops.
async fn withdraw_unneeded(lock_calls: Arc<LockCalls>, mut ticker: Ticker) -> ! {
    let mut searched = Instant::now();
    let mut has_waiters = true;
    let mut absences = Absences::default();
    loop {
        let is_tick = tokio::select! {
            biased;
            () = lock_calls.known.has_failed.notified() => false,
            () = ticker.next_or_sooner(POLL_INTERVAL, has_waiters) => true,
        };
        let mut failed = mem::take(&mut *lock_calls.known.failed.lock());

        // Searching the state takes longer, so a stream of failed calls does not trigger it each time.
        if is_tick || searched.elapsed() >= POLL_INTERVAL {
            let waiting = lock_calls.state.waiting_calls();
            searched = Instant::now();
            has_waiters = !waiting.is_empty();

            // No client can come back during an outage, so its time starts again afterwards.
            if lock_calls.leadership.is_cut_off() {
                absences = Absences::default();
            }

            let own_id = lock_calls.base.config.id;
            let (mut ended, of_others): (Vec<_>, Vec<_>) =
                waiting.into_iter().partition(|call| call.claimant.member == own_id);
            ended.retain(|call| !lock_calls.is_running(call));
            failed.extend(absences.overdue(ended, searched));
            lock_calls.withdraw_from_gone_members(of_others).await;
        }

        lock_calls.withdraw_failed(failed).await;
    }
}

impl LockCalls {
    /// Registers a call for the queue entry `key`. Its claim is left alone until the call [ends](LockCalls::end).
    pub fn begin(&self, key: Bytes, on_failure: OnFailure) -> LockCall {
        let number = (self.base.env.random() << 1) | on_failure as u64;
        let claimant = Claimant { member: self.base.config.id, number, is_granted: false };
        self.known.running.lock().insert(claimant.number);
        LockCall { key, claimant }
    }

    /// Forgets a call. If it `withdraws`, its claim is withdrawn in the background. Otherwise a granted claim stays, and a
    /// waiting one is left to the next search.
    pub fn end(&self, call: &LockCall, withdraws: bool) {
        self.known.running.lock().remove(&call.claimant.number);
        if withdraws {
            self.known.add_failed(std::slice::from_ref(call));
            self.known.has_failed.notify_one();
        }
    }

    /// Withdraws the claims of all calls on this member that have not succeeded, except those that keep their place. Call
    /// this when the member admits no more writes. The leader or the restarted member withdraws what is left.
    pub async fn withdraw_all_calls(&self, until: Instant) {
        let mut calls = self.state.waiting_calls();
        calls.retain(|call| call.claimant.member == self.base.config.id);
        calls.retain(|call| OnFailure::of(call) == OnFailure::Leaves);
        calls.append(&mut self.known.failed.lock());
        let withdrawals = calls.chunks(WITHDRAWALS_MAX).map(|calls| self.withdraw(calls.to_vec()));
        let _ = timeout_at(until.min(Instant::now() + SHUTDOWN_WAIT), join_all(withdrawals)).await;
    }

    /// Withdraws calls of this member, through whichever member leads.
    pub async fn withdraw(&self, calls: Vec<LockCall>) -> Result<(), Error> {
        let call = self.base.begin_internal(TIMEOUT);
        let command = call.command(Operation::Withdraw(calls));
        accepted(self.writes.propose(command, &call).await?)
    }

    fn is_running(&self, call: &LockCall) -> bool {
        self.known.running.lock().contains(&call.claimant.number)
    }

    /// Withdraws calls that have ended on this member. After a failure, it keeps the rest for the next attempt.
    async fn withdraw_failed(&self, mut failed: Vec<LockCall>) {
        for (index, calls) in failed.chunks(WITHDRAWALS_MAX).enumerate() {
            let Err(error) = self.withdraw(calls.to_vec()).await else { continue };
            debug!(%error, "cannot take failed calls out of the queues of their locks");

            // The waiting calls are found again in the state.
            let mut rest = failed.split_off(index * WITHDRAWALS_MAX);
            rest.retain(|call| call.claimant.is_granted);
            self.known.add_failed(&rest);
            return sleep(POLL_INTERVAL).await;
        }
    }

    /// Withdraws those `waiting` calls whose member is gone, if this member is the leader. After a failure, the next
    /// search judges the rest again.
    async fn withdraw_from_gone_members(&self, mut waiting: Vec<LockCall>) {
        if !self.leadership.leads() {
            return;
        }

        waiting.retain(|call| self.is_gone(call.claimant.member));
        for calls in waiting.chunks(WITHDRAWALS_MAX) {
            if let Err(error) = self.withdraw_as_leader(calls.to_vec()).await {
                return debug!(%error, "cannot take the calls of a silent member out of their queues");
            }
        }
    }

    fn is_gone(&self, member: NodeId) -> bool {
        let silence_max = self.peers.timeouts().member_gone();
        if Mutant::ResumedLeaderEvicts.is_on() {
            return !self.leadership.has_answered(member, silence_max);
        }
        self.peers.silence_of(member) >= silence_max
    }

    async fn withdraw_as_leader(&self, calls: Vec<LockCall>) -> Result<(), Error> {
        if Mutant::ResumedLeaderEvicts.is_on() {
            return self.withdraw(calls).await;
        }

        let call = self.base.begin_internal(TIMEOUT);
        let command = call.command(Operation::Withdraw(calls));
        accepted(self.writes.propose_internal(command, &call).await?)
    }
}

fn accepted(applied: Applied) -> Result<(), Error> {
    match applied.outcome {
        Outcome::Refused(refusal) => Err(refusal.into()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(key: &'static str, number: u64) -> LockCall {
        LockCall { key: key.into(), claimant: Claimant { member: 1, number, is_granted: false } }
    }

    #[test]
    fn only_the_last_claim_that_keeps_its_place_is_delayed_on_each_entry() {
        let ended = vec![call("a", 1), call("a", 3), call("a", 2), call("b", 4), call("c", 5)];
        let (mut absences, start) = (Absences::default(), Instant::now());

        let at_once = [call("a", 1), call("a", 2), call("b", 4)];
        assert_eq!(absences.overdue(ended.clone(), start), at_once);
        assert_eq!(absences.overdue(ended.clone(), start + RETURN_TIME / 2), at_once);
        assert_eq!(absences.overdue(ended.clone(), start + RETURN_TIME), ended);
    }
}
