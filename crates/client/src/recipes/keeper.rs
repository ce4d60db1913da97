//! A lease that is kept alive in the background, and the deadline after which its holder must not
//! trust it.
//!
//! The server counts the time to live from a moment after the keep-alive was sent. The holder counts it from
//! *before* the keep-alive was sent, and subtracts a margin for clock drift, so its deadline passes first. It
//! uses `CLOCK_BOOTTIME`: a process that was stopped, or a machine that was suspended, notices immediately
//! that the deadline has passed.
//!
//! The deadline tells a holder when to stop, but cannot stop it: the process may be paused between checking
//! the clock and acting. Guarded writes are safe even then, because the store checks the lock when it applies
//! them.

use std::{
    future::pending,
    mem,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, TryFutureExt, future::BoxFuture};
use parking_lot::Mutex;
use quorate_common::env::Moment;
use quorate_types::{
    CallOptions, Error, ErrorClass, Grant, Granted, Guard, KeptAlive, LeaseId, error::printable,
};
use tokio::{
    runtime::Handle,
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};
use tokio_util::{
    sync::CancellationToken,
    task::{AbortOnDropHandle, task_tracker::TaskTrackerToken},
};

use super::{
    backoff::wait_for_turn, detached::DetachedEntry, leaving::LEAVING_TIME_MAX, loss::Loss,
    own_key::until_entry_gone,
};
use crate::{
    backend::SharedBackend,
    holders::{Holders, dismissal, refusal},
};

/// The safety margin for clock drift is the time to live divided by this number (5%).
const MARGIN_DIVISOR: u32 = 20;
/// The smallest safety margin. It covers the time between checking the clock and acting.
const MARGIN_MIN: Duration = Duration::from_millis(50);

/// The number of clock checks per time to live. Timers stop while the machine is suspended, so a single timer
/// set for the deadline could fire too late.
const CHECKS_PER_TTL: u32 = 40;
/// The longest time between two clock checks.
const CHECK_INTERVAL_MAX: Duration = Duration::from_millis(500);

/// The keep-alives per time to live. An outage can begin just before a keep-alive is due, so the more often a lease is
/// renewed, the longer the outage that it survives.
const RENEWALS_PER_TTL: u32 = 3;
/// The keep-alives per time to live once the caller relies on the lease.
const RENEWALS_PER_TTL_WHILE_HELD: u32 = 5;

/// The longest delay before a holder starts to watch its own key for deletion. The delay is one keep-alive period if
/// that is shorter.
const FOLLOW_DELAY_MAX: Duration = Duration::from_secs(2);

/// How long a holder whose key is gone waits to learn whether its lease has ended too.
const INVESTIGATION_TIME_MAX: Duration = Duration::from_millis(250);

/// The number of attempts to revoke an unused lease. If all fail, the lease is left to expire, or to
/// [`revoke_abandoned`].
const REVOKE_ATTEMPTS: u32 = 3;

/// How long one waiter may take to revoke abandoned leases before another one starts too. Its caller may have stopped
/// polling it.
const REVOKER_TURN_MAX: Duration = Duration::from_secs(5);

/// A lease that is kept alive, and revoked when it is dropped. [`KeptLease`](super::KeptLease) is its public type.
pub(super) struct OwnedLease {
    shared: Arc<SharedLease>,
    runtime: Handle,
    revoke_on_drop: bool,
    tasks: Option<AbortOnDropHandle<()>>,
    /// Makes the shutdown of an embedded member wait for the revocation.
    counted: Option<TaskTrackerToken>,
}

/// The state of a lease that its owner, its background task and its [`Tenure`](super::Tenure)s share.
pub(super) struct SharedLease {
    pub api: SharedBackend,
    pub id: LeaseId,
    pub ttl: Duration,
    /// The name of the lock, if this is the lease of one.
    lock: OnceLock<Bytes>,
    /// Whether the lease has had an entry in the queue of that lock.
    has_joined: AtomicBool,
    /// Whether other keys than that entry may be attached to the lease.
    may_have_other_keys: AtomicBool,
    /// Ends the delay of [`SharedLease::follow_entry`].
    pub follow_now: Notify,
    trust: Mutex<Trust>,
    /// Why the latest keep-alive has failed. Subscribers are woken only when failures begin or end.
    renewal_error: watch::Sender<Option<Error>>,
    /// The time between two keep-alives.
    pub period: watch::Sender<Duration>,
    /// Cancelled when the deadline passes while the lease is held, when the lease expires or is revoked, or when the
    /// holder's key is gone.
    pub lost: CancellationToken,
    /// Cancelled when the cluster reports that the lease no longer exists.
    ended: CancellationToken,
}

struct Trust {
    deadline: Moment,
    /// Whether the caller relies on the lease: see [`KeptLease::hold`](super::KeptLease::hold).
    held: bool,
    /// Whether the caller is releasing the lease. Its end is then not reported as a loss.
    is_releasing: bool,
    loss: Option<Loss>,
}

impl OwnedLease {
    pub fn grant(
        api: &SharedBackend,
        ttl: Duration,
        options: CallOptions,
    ) -> BoxFuture<'_, Result<OwnedLease, Error>> {
        Box::pin(async move {
            let sent = api.env().now();
            let answer = api.grant(Grant { id: 0, ttl, session: false }, options).await?;
            Ok(OwnedLease::keep(api, answer.result, sent))
        })
    }

    pub fn keep(api: &SharedBackend, granted: Granted, sent: Moment) -> OwnedLease {
        let mut lease = OwnedLease::requested(api, granted, sent);
        lease.start_renewals(sent);
        lease
    }

    /// Takes charge of a lease whose grant is on its way. It is revoked if it is dropped, but not kept alive yet.
    pub fn requested(api: &SharedBackend, granted: Granted, sent: Moment) -> OwnedLease {
        let Granted { id, ttl } = granted;
        let trust =
            Trust { deadline: sent + trusted_time(ttl), held: false, is_releasing: false, loss: None };
        let shared = Arc::new(SharedLease {
            api: api.clone(),
            id,
            ttl,
            lock: OnceLock::new(),
            has_joined: AtomicBool::new(false),
            may_have_other_keys: AtomicBool::new(false),
            follow_now: Notify::new(),
            trust: Mutex::new(trust),
            renewal_error: watch::Sender::new(None),
            period: watch::Sender::new(ttl / RENEWALS_PER_TTL),
            lost: CancellationToken::new(),
            ended: CancellationToken::new(),
        });

        let counted = api.holders().map(Holders::count_lease);
        OwnedLease { shared, runtime: Handle::current(), revoke_on_drop: true, tasks: None, counted }
    }

    /// Marks this as the lease of a holder or a waiter of the lock `name`.
    pub fn for_lock(self, name: &Bytes) -> OwnedLease {
        self.shared.lock.get_or_init(|| name.clone());
        self
    }

    /// Records that the lease has an entry in the queue of its lock, which must not outlive it.
    pub fn note_joined(&self) {
        self.shared.has_joined.store(true, SeqCst);
    }

    /// Starts the keep-alives of a lease that was requested at `sent`.
    pub fn start_renewals(&mut self, sent: Moment) {
        let task = self.runtime.spawn(keep_until_lost(self.shared.clone(), sent));
        self.tasks = Some(AbortOnDropHandle::new(task));
    }

    pub fn id(&self) -> LeaseId {
        self.shared.id
    }

    pub fn ttl(&self) -> Duration {
        self.shared.ttl
    }

    pub fn hold(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            // After an outage, the next keep-alive may still be waiting for a dead member when the deadline passes.
            if self.remaining() < self.ttl() / 2 {
                let renewed = self.shared.keep_alive(self.ttl()).await;
                if renewed.is_err() && self.remaining().is_zero() {
                    return renewed;
                }
            }

            // Mark the lease as held only now, because a held lease is lost for good once its deadline has passed.
            self.shared.trust.lock().held = true;
            self.shared.period.send_replace(self.ttl() / RENEWALS_PER_TTL_WHILE_HELD);
            Ok(())
        })
    }

    pub fn remaining(&self) -> Duration {
        self.shared.remaining()
    }

    pub fn is_held(&self) -> bool {
        !self.remaining().is_zero()
    }

    pub fn lost(&self) -> CancellationToken {
        self.shared.lost.clone()
    }

    pub fn loss(&self) -> Option<Loss> {
        self.shared.loss()
    }

    pub async fn ended(&self) {
        self.shared.ended.cancelled().await;
    }

    /// Revokes the lease, and returns whether the cluster has confirmed that the lease is gone.
    pub fn revoke(mut self) -> BoxFuture<'static, bool> {
        Box::pin(async move {
            // Tell the holder first, because the revocation hands its lock to the next waiter.
            self.shared.lost.cancel();
            let is_gone = revoke(self.shared.clone(), LEAVING_TIME_MAX).await;

            // If this future is dropped before this line, the lease is revoked in the background.
            if is_gone {
                self.disarm();
            }
            is_gone
        })
    }

    pub fn api(&self) -> &SharedBackend {
        &self.shared.api
    }

    /// Subscribes to the beginning and the end of each series of failed keep-alives.
    pub fn renewal_errors(&self) -> watch::Receiver<Option<Error>> {
        self.shared.renewal_error.subscribe()
    }

    pub fn share(&self) -> Arc<SharedLease> {
        self.shared.clone()
    }

    pub fn begin_release(&self) {
        self.shared.trust.lock().is_releasing = true;
    }

    /// Stops using the lease without revoking it.
    pub fn disarm(&mut self) {
        self.revoke_on_drop = false;
        self.shared.lost.cancel();
    }
}

impl Drop for OwnedLease {
    fn drop(&mut self) {
        self.shared.lost.cancel();

        // The task takes over the count, so that a member that shuts down waits for the revocation.
        let may_have_keys = !self.shared.ended.is_cancelled() || self.shared.has_joined.load(SeqCst);
        if self.revoke_on_drop && may_have_keys {
            let counted = self.counted.take();
            let shared = self.shared.clone();
            self.runtime.spawn(async move {
                wait_for_turn(&shared.api).await;
                revoke(shared, Duration::MAX).await;
                drop(counted);
            });
        }
    }
}

impl SharedLease {
    /// Returns the lease's id to a caller that may attach keys to it.
    pub fn id_for_keys(&self) -> LeaseId {
        self.may_have_other_keys.store(true, SeqCst);
        self.id
    }

    /// Deletes the lock's entry if it was overwritten, and has therefore survived a revocation that `deleted` this many keys.
    pub async fn delete_detached_entry(&self, deleted: u64) -> Result<(), Error> {
        let Some(name) = self.lock.get().filter(|_| self.has_joined.load(SeqCst)) else { return Ok(()) };

        // The only key of the lease is its entry, so the release of a brief lock needs no read.
        if deleted == 1 && !self.may_have_other_keys.load(SeqCst) {
            return Ok(());
        }
        DetachedEntry { name: name.clone(), session: self.id }.delete(&self.api, CallOptions::default()).await
    }

    pub fn remaining(&self) -> Duration {
        if self.lost.is_cancelled() {
            return Duration::ZERO;
        }

        let Trust { deadline, held, .. } = *self.trust.lock();
        let remaining = deadline.since(self.api.env().now());

        // Record the loss here, because after a pause a caller may read the clock before the background task does.
        if remaining.is_zero() && held {
            let error = self.renewal_error.borrow().clone();
            self.lose(Loss::NotRenewed(error));
        }
        remaining
    }

    /// Marks the lease as lost. The first cause counts.
    fn lose(&self, loss: Loss) {
        let mut trust = self.trust.lock();
        let is_news = trust.loss.is_none() && !trust.is_releasing && !self.lost.is_cancelled();
        if is_news {
            trust.loss = Some(loss.clone());
        }
        let is_held = trust.held;
        drop(trust);

        // Cancel only after the cause is recorded, so that a holder that wakes up finds it.
        self.lost.cancel();

        if is_news && is_held && loss != Loss::ShuttingDown {
            let lock = self.lock.get().map(|name| printable(name));
            tracing::warn!(lock = lock.map(tracing::field::display), lease = self.id, cause = %loss, "a lock or lease is lost");
        }
    }

    pub fn loss(&self) -> Option<Loss> {
        // `remaining` comes first, because it records the loss of a lease whose deadline has passed.
        if !self.remaining().is_zero() {
            return None;
        }
        self.trust.lock().loss.clone()
    }

    /// Returns why the lease is lost, or why it is running out.
    pub fn loss_cause(&self) -> Loss {
        self.loss().unwrap_or_else(|| Loss::NotRenewed(self.renewal_error.borrow().clone()))
    }

    /// Marks the lease as lost once the entry of `guard` is gone. It starts after a delay, so that a lock that is held
    /// only briefly costs no read and no watch.
    pub async fn follow_entry(self: Arc<Self>, guard: Guard) {
        let follow = async {
            let delay = (self.ttl / RENEWALS_PER_TTL_WHILE_HELD).min(FOLLOW_DELAY_MAX);
            let _ = timeout(delay, self.follow_now.notified()).await;

            // From now on, other programs have had time to learn the lease's id.
            self.may_have_other_keys.store(true, SeqCst);
            until_entry_gone(&self.api, &guard, self.ttl).await;

            // If the key was deleted because its lease ended, this keep-alive fails and records `LeaseEnded` as the
            // cause of the loss. The first recorded cause wins.
            let _ = timeout(INVESTIGATION_TIME_MAX, self.keep_alive(INVESTIGATION_TIME_MAX)).await;
            self.lose(Loss::KeyDeleted);
        };
        self.lost.run_until_cancelled(follow).await;
    }

    /// Sends one keep-alive and extends the deadline. A lease that is lost stays lost.
    async fn keep_alive(&self, timeout: Duration) -> Result<(), Error> {
        let (sent, renewed) = self.send_keep_alive(Duration::ZERO, timeout).await;
        self.record_renewal(sent, renewed)
    }

    /// Sends a keep-alive, at the latest `within` this time. Returns the moment before it was sent, and its outcome.
    async fn send_keep_alive(
        &self,
        within: Duration,
        timeout: Duration,
    ) -> (Moment, Result<KeptAlive, Error>) {
        if let Some(batched) = self.api.renew_with_others(self.id, within, timeout) {
            return batched.await;
        }
        if !within.is_zero() {
            sleep(within).await;
        }

        // Read the clock before sending, so that the deadline passes before the cluster lets the lease expire.
        let sent = self.api.env().now();
        let options = CallOptions { timeout: Some(timeout), ..CallOptions::default() };
        (sent, self.api.keep_alive(self.id, options).await)
    }

    fn record_renewal(&self, sent: Moment, renewed: Result<KeptAlive, Error>) -> Result<(), Error> {
        let error = renewed.as_ref().err().cloned();
        self.renewal_error.send_if_modified(|last| {
            let previous = mem::replace(last, error);
            previous.is_some() != last.is_some()
        });

        match renewed {
            Ok(kept) => {
                let mut trust = self.trust.lock();
                trust.deadline = trust.deadline.max(sent + trusted_time(kept.ttl));
                Ok(())
            }
            Err(error) => {
                if matches!(error, Error::LeaseNotFound(_)) {
                    self.lose(Loss::LeaseEnded);
                    self.ended.cancel();
                }
                Err(error)
            }
        }
    }
}

/// How long a lease is trusted after its keep-alive was sent.
fn trusted_time(ttl: Duration) -> Duration {
    ttl.saturating_sub((ttl / MARGIN_DIVISOR).max(MARGIN_MIN))
}

fn check_interval(ttl: Duration) -> Duration {
    (ttl / CHECKS_PER_TTL).min(CHECK_INTERVAL_MAX)
}

/// Keeps the lease alive and checks the clock, until the lease is lost. `sent` is the moment before
/// the lease was requested.
async fn keep_until_lost(shared: Arc<SharedLease>, sent: Moment) {
    let tasks = async {
        let dismissed = dismissal(shared.api.holders()).map(|()| shared.lose(Loss::ShuttingDown));
        let refused = refusal(shared.api.holders()).map(|error| shared.lose(Loss::NotRenewed(Some(error))));
        tokio::join!(send_keep_alives(&shared, sent), check_clock(&shared), dismissed, refused)
    };
    shared.lost.run_until_cancelled(tasks).await;

    // When an embedded member shuts down, it tells its holders to stop, but they may still be working. The
    // keep-alives therefore continue until the lease is dropped or the member has stopped.
    while shared.loss() == Some(Loss::ShuttingDown) && !shared.ended.is_cancelled() {
        match shared.keep_alive(shared.ttl / RENEWALS_PER_TTL).await {
            Err(error) if !error.can_heal(false) => return,
            _ => sleep(shared.ttl / RENEWALS_PER_TTL_WHILE_HELD).await,
        }
    }
}

/// Sends a keep-alive once per period, and sooner after a failure.
async fn send_keep_alives(shared: &SharedLease, mut sent: Moment) {
    let mut period = shared.period.subscribe();
    let mut has_failed = false;

    loop {
        let interval = *period.borrow_and_update();
        let interval = if has_failed { check_interval(shared.ttl) } else { interval };
        let left = |wait: Duration| wait.saturating_sub(shared.api.env().now().since(sent));

        // In the second half of the interval, the keep-alive can go along with those of other leases.
        let renewal = async {
            sleep(left(interval / 2)).await;
            shared.send_keep_alive(left(interval), shared.ttl / RENEWALS_PER_TTL).await
        };

        // If the period changes meanwhile, work out the pause again.
        let renewed;
        (sent, renewed) = tokio::select! {
            biased;
            renewal = renewal => renewal,
            _ = period.changed(), if !has_failed => continue,
        };

        let recorded = shared.record_renewal(sent, renewed);
        has_failed = recorded
            .inspect_err(|error| tracing::debug!(lease = shared.id, %error, "cannot keep a lease alive"))
            .is_err();
    }
}

/// Polls [`SharedLease::remaining`], which marks a held lease as lost once its deadline has passed.
async fn check_clock(shared: &SharedLease) {
    let interval = check_interval(shared.ttl);
    loop {
        let remaining = shared.remaining();
        sleep(if remaining.is_zero() { interval } else { interval.min(remaining) }).await;
    }
}

/// Revokes the lease, with retries, and returns whether it is gone. No retry starts once `time_limit` has elapsed.
async fn revoke(shared: Arc<SharedLease>, time_limit: Duration) -> bool {
    let began = Instant::now();
    let pause = check_interval(shared.ttl);

    for _ in 0..REVOKE_ATTEMPTS {
        let revoked = revoke_once(&shared.api, shared.id, None)
            .and_then(|deleted| shared.delete_detached_entry(deleted));
        let Err(error) = revoked.await else { return true };
        tracing::debug!(lease = shared.id, %error, "cannot revoke a lease");
        if let Some((abandoned, lock)) = shared.api.abandoned_leases().zip(shared.lock.get()) {
            abandoned.add(lock, shared.id);
        }

        if began.elapsed() + pause > time_limit || !error.can_heal(shared.api.fails_over()) {
            break;
        }
        sleep(pause).await;
        if timeout(time_limit, wait_for_turn(&shared.api)).await.is_err() {
            break;
        }
    }
    false
}

/// Revokes the leases with which this handle has held or awaited `lock` before, if an outage has prevented that.
///
/// # Errors
/// The outage goes on. After any other error, the lease is left to expire.
pub(super) async fn revoke_abandoned(
    api: &SharedBackend,
    lock: &Bytes,
    timeout: Option<Duration>,
) -> Result<(), Error> {
    let Some(abandoned) = api.abandoned_leases() else { return Ok(()) };
    while let Some(lease) = abandoned.first_of(lock) {
        let entry = DetachedEntry { name: lock.clone(), session: lease };
        let options = CallOptions { timeout, ..CallOptions::default() };

        match revoke_once(api, lease, timeout).and_then(|_| entry.delete(api, options)).await {
            Err(error) if error.is_outage(api.fails_over()) => return Err(error),
            _ => abandoned.forget(lease),
        }
    }
    Ok(())
}

/// Revokes the leases of `lock` that this handle abandons while one of its callers is in the queue.
pub(super) async fn revoke_when_abandoned(api: &SharedBackend, lock: &Bytes) -> ! {
    let Some(abandoned) = api.abandoned_leases() else { pending().await };
    loop {
        abandoned.wait_for(lock).await;

        // The turn includes the pause after a failure, so that the next waiter does not retry at once.
        let turn = abandoned.revokers.join(lock.clone());
        turn.wait(REVOKER_TURN_MAX).await;
        if revoke_abandoned(api, lock, None).await.is_err() {
            sleep(CHECK_INTERVAL_MAX).await;
        }
    }
}

/// Returns the number of keys that the revocation has deleted.
async fn revoke_once(api: &SharedBackend, lease: LeaseId, timeout: Option<Duration>) -> Result<u64, Error> {
    let deleted = match api.revoke(lease, CallOptions { timeout, ..CallOptions::default() }).await {
        Ok(revoked) => revoked.result.deleted,
        Err(Error::LeaseNotFound(_)) => 0,
        Err(error) => return Err(error),
    };

    if let Some(abandoned) = api.abandoned_leases() {
        abandoned.forget(lease);
    }
    Ok(deleted)
}
