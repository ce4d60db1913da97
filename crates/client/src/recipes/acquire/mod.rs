//! The wait for a lock that has a lease of its own, for Rust, Python and the command line.
//!
//! An *attempt* grants a lease, joins the queue and waits there. `arrival` makes its first write. If the attempt fails,
//! its lease is revoked, and `decision` says whether another attempt follows.

mod arrival;
pub(super) mod decision;
mod interruptions;

use std::{
    future::Future,
    pin::{Pin, pin},
    time::Duration,
};

use futures::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use quorate_types::{Error, Held, LockProgress};
use tokio::time::{Instant, sleep, timeout_at};

use self::{
    arrival::{Arrival, arrive},
    decision::{End, Event, Record, Step},
};
pub use self::{
    decision::{Miss, Policy},
    interruptions::{Interruptions, log_interruptions},
};
use super::{
    backoff::Backoff,
    guard::LockGuard,
    holding::Holding,
    keeper::{OwnedLease, revoke_when_abandoned},
    leaving::{LEAVING_TIME_MAX, leave},
    options::LockOptions,
    waiter::WaitingCall,
};
use crate::{api::Api, backend::SharedBackend, holders::dismissal};

/// How long a waiter whose time is up still waits for its first read of the queue. Without that read, a very short wait
/// could not tell a busy lock from an outage. The rest of [`LEAVING_TIME_MAX`] is for leaving.
const FIRST_READ_TIME_MAX: Duration = Duration::from_millis(350);

/// Waits for a lock until `options.wait` has passed or `stop` resolves, and then [leaves](leave) the queue. `report`
/// receives the progress in the queue, and each error that is followed by another attempt. If a queued caller cannot
/// renew its lease, it receives that error once, and its position again when the cluster is back.
///
/// A `wait` of zero makes a single attempt, whose calls have the usual timeout.
///
/// # Errors
/// Says why the lock was not acquired. The caller's entry, if it still exists, is no longer renewed.
pub async fn acquire<A: Api>(
    api: &A,
    options: LockOptions,
    policy: Policy,
    stop: impl Future<Output = ()> + Send,
    mut report: impl FnMut(Result<&LockProgress, &Error>) + Send,
) -> Result<LockGuard<A>, Miss> {
    let holding = wait_for_lock(&api.shared_backend(), options, policy, pin!(stop), &mut report).await?;
    Ok(LockGuard::new(holding, api))
}

type Stop<'a> = Pin<&'a mut (dyn Future<Output = ()> + Send)>;
type Report<'a> = &'a mut (dyn FnMut(Result<&LockProgress, &Error>) + Send);

fn wait_for_lock<'a>(
    api: &'a SharedBackend,
    options: LockOptions,
    mut policy: Policy,
    stop: Stop<'a>,
    report: Report<'a>,
) -> BoxFuture<'a, Result<Holding, Miss>> {
    Box::pin(async move {
        if options.wait == Some(Duration::ZERO) {
            return try_once(api, options, stop, report).await;
        }

        // A time limit also bounds the wait for the cluster, so an outage at the start need not end the wait.
        policy.waits_for_cluster |= options.wait.is_some();

        // Every stage of every attempt shares one future that says when the wait has ended.
        let began = Instant::now();
        let time_up = sleep(options.wait.unwrap_or(Duration::MAX));
        let dismissed = dismissal(api.holders()).shared();
        let end = async {
            let deadline = time_up.deadline();
            tokio::select! {
                biased;
                () = stop => (End::Stopped, Instant::now().min(deadline)),
                () = dismissed.clone() => (End::Stopped, Instant::now().min(deadline)),
                () = time_up => (End::TimeUp, deadline),
            }
        };

        let record = Record::new(policy, api.fails_over());
        let mut wait = Wait { api, options, began, end: end.shared(), record, report };

        let mut backoff = Backoff::default();
        loop {
            match wait.record.next_step() {
                Step::Join => {
                    if let Some(holding) = wait.attempt().await {
                        return Ok(holding);
                    }
                }
                Step::Pause(error) => {
                    (wait.report)(Err(&error));
                    let event = tokio::select! {
                        biased;
                        (end, _) = wait.end.clone() => Event::Ended(end),
                        paused = backoff.pause(api, &error) => paused.map_or_else(Event::Failed, |()| Event::Paused),
                    };
                    wait.record.note(event);
                }
                Step::GiveUp(Miss::Stopped { .. }) if dismissed.peek().is_some() => {
                    return Err(Miss::Failed(Error::ShuttingDown));
                }
                Step::GiveUp(miss) => return Err(miss),
            }
        }
    })
}

/// Makes the single attempt of a caller that does not wait.
async fn try_once<'a>(
    api: &'a SharedBackend,
    options: LockOptions,
    stop: Stop<'a>,
    report: Report<'a>,
) -> Result<Holding, Miss> {
    let holding = tokio::select! {
        biased;
        holding = Holding::if_free(api, options) => holding.map_err(Miss::Failed)?.ok_or(Miss::Busy)?,
        // A cluster that responds finishes the attempt in this time, and no entry is left behind.
        () = stop.then(|()| sleep(LEAVING_TIME_MAX)) => return Err(Miss::Stopped { maybe_committed: true }),
    };

    report(Ok(&LockProgress::Granted(holding.held.clone())));
    Ok(holding)
}

/// One call's wait for a lock, over all its attempts.
struct Wait<'a, E: Future> {
    api: &'a SharedBackend,
    options: LockOptions,
    began: Instant,
    /// Resolves to what has ended the wait, and when.
    end: Shared<E>,
    record: Record,
    report: Report<'a>,
}

impl<E: Future<Output = (End, Instant)>> Wait<'_, E> {
    /// Makes one attempt. Unless it gets the lock, it leaves the queue, and records what has happened.
    async fn attempt(&mut self) -> Option<Holding> {
        let mut lease = None;
        match self.join_and_wait(&mut lease).await {
            Ok(Some(held)) => return lease.map(|lease| Holding::new(lease, held)),
            Ok(None) => {}
            Err(error) => self.record.note(Event::Failed(error)),
        }

        // Check whether the wait has ended, because the time allowed for leaving the queue counts from that moment.
        let ended = self.end.clone().now_or_never();
        if let Some((end, _)) = ended {
            self.record.note(Event::Ended(end));
        }

        // Revoking the lease deletes the entry too.
        if let Some(lease) = lease {
            let since = ended.map_or_else(Instant::now, |(_, at)| at);
            let has_left = leave_queue(since, lease).await;
            if has_left {
                self.record.note(Event::Left);
            }
        }
        None
    }

    /// Joins the queue and waits for the grant. Returns `None` if the wait ends first. The attempt's lease is put
    /// into `lease` as soon as it may exist.
    async fn join_and_wait(&mut self, lease: &mut Option<OwnedLease>) -> Result<Option<Held>, Error> {
        let arrival = self.join(lease).await?;
        let Some(lease) = lease.as_ref() else { return Ok(None) };
        lease.note_joined();

        // A waiter that was stopped gives up now. One whose time is up still reads the queue once, to tell a busy lock
        // from an outage.
        let is_stopped = matches!(self.end.peek(), Some((End::Stopped, _)));
        if is_stopped {
            return Ok(None);
        }
        let Some((progress, waiter)) = self.read_queue(arrival, lease).await? else { return Ok(None) };

        // The queue is polled first, so that the first read is reported even if the wait has ended meanwhile.
        let (api, name, end) = (self.api, self.options.name.clone(), self.end.clone());
        tokio::select! {
            biased;
            held = self.wait_in_queue(waiter, progress, lease) => held.map(Some),
            () = lease.ended() => Err(Error::LeaseNotFound(lease.id())),
            _ = end => Ok(None),
            never = revoke_when_abandoned(api, &name) => match never {},
        }
    }

    /// Makes the attempt's first write, which grants its lease and joins the queue.
    async fn join(&mut self, lease: &mut Option<OwnedLease>) -> Result<Arrival, Error> {
        let time_left = self.options.wait.map(|wait| wait.saturating_sub(self.began.elapsed()));
        let mut arrival = pin!(arrive(self.api, &self.options, time_left, lease));

        tokio::select! {
            biased;
            arrival = &mut arrival => arrival,
            // The wait has ended, but the write in flight gets time to finish. Otherwise the revocation of the
            // lease could overtake the write, which would then leave its entry behind.
            (_, at) = self.end.clone() => leave(at, arrival).await.ok_or_else(unanswered_write)?,
        }
    }

    /// Reads the queue for the first time. Returns `None` if the wait ends, and the read does not finish in time.
    async fn read_queue(
        &mut self,
        arrival: Arrival,
        lease: &OwnedLease,
    ) -> Result<Option<(LockProgress, WaitingCall)>, Error> {
        let mut first_read = pin!(async {
            let mut waiter = arrival.into_waiter(self.api).await?;
            let progress = waiter.next().await?;
            Ok::<_, Error>((progress, waiter))
        });

        tokio::select! {
            biased;
            seen = &mut first_read => seen.map(Some),
            () = lease.ended() => Err(Error::LeaseNotFound(lease.id())),
            (why, at) = self.end.clone() => {
                let extra_time = if why == End::TimeUp { FIRST_READ_TIME_MAX } else { Duration::ZERO };
                let Ok(seen) = timeout_at(at + extra_time, first_read).await else { return Ok(None) };
                seen.map(Some)
            }
        }
    }

    /// Waits for the grant, and reports each position from `progress` on.
    async fn wait_in_queue(
        &mut self,
        mut waiter: WaitingCall,
        mut progress: LockProgress,
        lease: &OwnedLease,
    ) -> Result<Held, Error> {
        waiter.log_refused_watch();

        let mut renewal_errors = lease.renewal_errors();
        loop {
            (self.report)(Ok(&progress));
            if let LockProgress::Granted(held) = progress {
                lease.hold().await?;
                return Ok(held);
            }
            self.record.note(Event::Queued);

            // The waiter retries during an outage without reporting it, so failed keep-alives are the only sign of
            // one. Once they succeed again, the next round reports the position anew.
            let outage = async {
                let failed = renewal_errors.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
                if let Some(error) = failed.filter(|error| !matches!(error, Error::LeaseNotFound(_))) {
                    (self.report)(Err(&error));
                }
                let _ = renewal_errors.wait_for(Option::is_none).await;
            };
            tokio::select! {
                biased;
                next = waiter.next() => progress = next?,
                () = outage => {}
            }
        }
    }
}

/// Revokes the lease of a waiter that gives up. Returns whether the cluster has confirmed that.
async fn leave_queue(since: Instant, lease: OwnedLease) -> bool {
    leave(since, lease.revoke()).await == Some(true)
}

fn unanswered_write() -> Error {
    Error::Deadline { waiting_for: "an entry in the lock's queue".into(), maybe_committed: true }
}
