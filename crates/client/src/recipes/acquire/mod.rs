//! The wait for a lock that has a lease of its own, for Rust, Python and the command line.
//!
//! An *attempt* grants a lease, joins the queue and waits there. `arrival` makes its first write. If the attempt fails,
//! its lease is revoked, and `decision` says whether another attempt follows.

mod arrival;
pub(super) mod decision;
mod interruptions;

use std::{future::Future, pin::pin, time::Duration};

use futures::{FutureExt, future::Shared};
use quorate_types::{Error, Held, LockProgress};
use tokio::time::{Instant, sleep, timeout_at};

use self::{
    arrival::arrive,
    decision::{End, Event, Record, Step},
};
pub use self::{
    decision::{Miss, Policy},
    interruptions::{Interruptions, log_interruptions},
};
use super::{
    KeptLease, LockGuard, LockOptions, Recipes,
    backoff::Backoff,
    holders::dismissal,
    leaving::{LEAVING_TIME_MAX, leave, leave_queue},
    lock::Waiter,
};
use crate::api::Api;

/// How long a waiter whose time is up still waits for its first read of the queue. Without that read, a very short wait
/// could not tell a busy lock from an outage. The rest of [`LEAVING_TIME_MAX`] is for leaving.
const FIRST_LOOK_TIME_MAX: Duration = Duration::from_millis(350);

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
    mut policy: Policy,
    stop: impl Future<Output = ()> + Send,
    mut report: impl FnMut(Result<&LockProgress, &Error>) + Send,
) -> Result<LockGuard<A>, Miss> {
    if options.wait == Some(Duration::ZERO) {
        let guard = tokio::select! {
            biased;
            guard = api.try_lock(options).boxed() => guard.map_err(Miss::Failed)?.ok_or(Miss::Busy)?,
            // A cluster that responds finishes the attempt in this time, and no entry is left behind.
            () = stop.then(|()| sleep(LEAVING_TIME_MAX)) => return Err(Miss::Stopped { maybe_committed: true }),
        };
        report(Ok(&LockProgress::Granted(guard.held().clone())));
        return Ok(guard);
    }
    policy.waits_for_cluster |= options.wait.is_some();
    let (began, time_up) = (Instant::now(), sleep(options.wait.unwrap_or(Duration::MAX)));
    let dismissed = dismissal(api).shared();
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
                // Boxing keeps the future of an application that awaits this function below the compiler's recursion
                // limit for nested types.
                if let Some(guard) = Box::pin(wait.attempt()).await {
                    return Ok(guard);
                }
            }
            Step::Pause(error) => {
                (wait.report)(Err(&error));
                let event = tokio::select! {
                    biased;
                    (end, _) = wait.end.clone() => Event::Ended(end),
                    () = backoff.pause(api, &error) => Event::Paused,
                };
                wait.record.note(event);
            }
            Step::GiveUp(Miss::Stopped { .. }) if dismissed.peek().is_some() => {
                return Err(Miss::Failed(Error::ShuttingDown));
            }
            Step::GiveUp(miss) => return Err(miss),
        }
    }
}

struct Wait<'a, A, E: Future, R> {
    api: &'a A,
    options: LockOptions,
    began: Instant,
    /// Resolves to what has ended the wait, and when.
    end: Shared<E>,
    record: Record,
    report: R,
}

impl<A, E, R> Wait<'_, A, E, R>
where
    A: Api,
    E: Future<Output = (End, Instant)>,
    R: FnMut(Result<&LockProgress, &Error>),
{
    /// Makes one attempt. Unless it gets the lock, it leaves the queue, and records what has happened.
    async fn attempt(&mut self) -> Option<LockGuard<A>> {
        let mut lease = None;
        match self.join_and_wait(&mut lease).await {
            Ok(Some(held)) => return lease.map(|lease| LockGuard::new(lease, held)),
            Ok(None) => {}
            Err(error) => self.record.note(Event::Failed(error)),
        }
        let ended = self.end.clone().now_or_never();
        if let Some((end, _)) = ended {
            self.record.note(Event::Ended(end));
        }
        if let Some(lease) = lease
            && leave_queue(ended.map_or_else(Instant::now, |(_, at)| at), lease).await
        {
            self.record.note(Event::Left);
        }
        None
    }

    /// Returns `None` if the wait ends first. The attempt's lease is put into `lease` as soon as it may exist.
    async fn join_and_wait(&mut self, lease: &mut Option<KeptLease<A>>) -> Result<Option<Held>, Error> {
        let (end, time_left) =
            (self.end.clone(), self.options.wait.map(|wait| wait.saturating_sub(self.began.elapsed())));
        let arrival = {
            let mut arrival = pin!(arrive(self.api, &self.options, time_left, lease));
            tokio::select! {
                biased;
                arrival = &mut arrival => arrival?,
                // The wait has ended, but the write in flight gets time to finish. Otherwise the revocation of the
                // lease could overtake the write, which would then leave its entry behind.
                (_, at) = end.clone() => leave(at, arrival).await.ok_or_else(unanswered_write)??,
            }
        };
        let (Some(lease), None | Some((End::TimeUp, _))) = (&*lease, end.peek()) else { return Ok(None) };
        let mut first_look = pin!(async {
            let mut waiter = arrival.into_waiter(self.api).await?;
            Ok::<_, Error>((waiter.next().await?, waiter))
        });
        let (progress, waiter) = tokio::select! {
            biased;
            seen = &mut first_look => seen?,
            () = lease.ended() => return Err(Error::LeaseNotFound(lease.id())),
            (why, at) = end.clone() => {
                let patience = if why == End::TimeUp { FIRST_LOOK_TIME_MAX } else { Duration::ZERO };
                let Ok(seen) = timeout_at(at + patience, first_look).await else { return Ok(None) };
                seen?
            }
        };
        tokio::select! {
            biased;
            held = self.wait_in_queue(waiter, progress, lease) => held.map(Some),
            () = lease.ended() => Err(Error::LeaseNotFound(lease.id())),
            _ = end => Ok(None),
        }
    }

    /// Waits for the grant, and reports each position from `progress` on.
    async fn wait_in_queue(
        &mut self,
        mut waiter: Waiter<A>,
        mut progress: LockProgress,
        lease: &KeptLease<A>,
    ) -> Result<Held, Error> {
        let mut renewal_errors = lease.renewal_errors();
        loop {
            (self.report)(Ok(&progress));
            if let LockProgress::Granted(held) = progress {
                return lease.hold().await.map(|()| held);
            }
            self.record.note(Event::Queued);
            // The waiter retries during an outage without reporting it, so failed keep-alives are the only sign of
            // one.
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

fn unanswered_write() -> Error {
    Error::Deadline { waiting_for: "an entry in the lock's queue".into(), maybe_committed: true }
}
