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

use std::{collections::BTreeSet, convert::Infallible, mem, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use quorate_store::state::{Claimant, LockCall, Operation, Outcome, StateReader};
use quorate_telemetry::debug;
use quorate_types::{Error, NodeId};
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

/// Withdraws the claims that no call needs.
pub struct LockCalls {
    base: Arc<Base>,
    leadership: Arc<LeaderTracker>,
    writes: Arc<Writes>,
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

/// Withdraws the claims that no call needs. Runs until the member stops.
async fn withdraw_unneeded(lock_calls: Arc<LockCalls>, mut ticker: Ticker) -> Infallible {
    let (mut led_term, mut led_since, mut searched) = (None, Instant::now(), Instant::now());
    let mut has_waiters = true;
    loop {
        let is_tick = tokio::select! {
            biased;
            () = lock_calls.known.has_failed.notified() => false,
            () = ticker.next_or_sooner(POLL_INTERVAL, has_waiters) => true,
        };
        let term = lock_calls.leadership.leading_term();
        if term != led_term {
            (led_term, led_since) = (term, Instant::now());
        }
        let mut failed = mem::take(&mut *lock_calls.known.failed.lock());
        // Searching the state takes longer, so a stream of failed calls does not trigger it each time.
        if is_tick || searched.elapsed() >= POLL_INTERVAL {
            let waiting = lock_calls.state.waiting_calls();
            (searched, has_waiters) = (Instant::now(), !waiting.is_empty());
            failed.extend(lock_calls.orphaned_calls(waiting, term.map(|_| led_since.elapsed())));
        }
        for (index, calls) in failed.chunks(WITHDRAWALS_MAX).enumerate() {
            if let Err(error) = lock_calls.withdraw(calls.to_vec()).await {
                debug!(%error, "cannot take failed calls out of the queues of their locks");
                // The waiting calls are found again in the state.
                let rest = failed.split_off(index * WITHDRAWALS_MAX);
                let granted: Vec<_> = rest.into_iter().filter(|call| call.claimant.is_granted).collect();
                lock_calls.known.add_failed(&granted);
                sleep(POLL_INTERVAL).await;
                break;
            }
        }
    }
}

impl LockCalls {
    /// Registers a call for the queue entry `key`. Its claim is left alone until the call [ends](LockCalls::end).
    pub fn begin(&self, key: Bytes) -> LockCall {
        let claimant =
            Claimant { member: self.base.config.id, number: self.base.env.random(), is_granted: false };
        self.known.running.lock().insert(claimant.number);
        LockCall { key, claimant }
    }

    /// Forgets a call. If it `has_claim`, that claim is withdrawn in the background.
    pub fn end(&self, call: &LockCall, has_claim: bool) {
        self.known.running.lock().remove(&call.claimant.number);
        if has_claim {
            self.known.add_failed(std::slice::from_ref(call));
            self.known.has_failed.notify_one();
        }
    }

    /// Withdraws the claims of all calls on this member that have not succeeded. Call this when the member admits
    /// no more writes. If it fails, the leader withdraws them later.
    pub async fn withdraw_all_calls(&self, until: Instant) {
        let mut calls = self.state.waiting_calls();
        calls.retain(|call| call.claimant.member == self.base.config.id);
        calls.append(&mut self.known.failed.lock());
        let withdrawals = calls.chunks(WITHDRAWALS_MAX).map(|calls| self.withdraw(calls.to_vec()));
        let _ = timeout_at(until.min(Instant::now() + SHUTDOWN_WAIT), join_all(withdrawals)).await;
    }

    /// Returns the waiting calls that have ended on this member. A member that has been the leader for `led_for`
    /// also returns those of silent members.
    fn orphaned_calls(&self, mut calls: Vec<LockCall>, led_for: Option<Duration>) -> Vec<LockCall> {
        let silence_max = self.leadership.timeouts().member_gone();
        let is_silent = |member: NodeId| {
            led_for.is_some_and(|led_for| led_for >= silence_max)
                && !self.leadership.has_answered(member, silence_max)
        };
        calls.retain(|LockCall { claimant, .. }| match claimant.member == self.base.config.id {
            true => !self.known.running.lock().contains(&claimant.number),
            false => is_silent(claimant.member),
        });
        calls
    }

    pub async fn withdraw(&self, calls: Vec<LockCall>) -> Result<(), Error> {
        let call = self.base.begin_internal(TIMEOUT);
        match self.writes.propose(call.command(Operation::Withdraw(calls)), &call).await?.outcome {
            Outcome::Refused(refusal) => Err(refusal.into()),
            _ => Ok(()),
        }
    }
}
