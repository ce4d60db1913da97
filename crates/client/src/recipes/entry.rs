//! A call's own entry in the queue of a lock: how the call joins, confirms its grant, and cleans up.
//!
//! A call that fails must delete its entry, or its session would get the lock without knowing. But a retry in the
//! same session reuses that entry, and the failed call's deletion may arrive after the retry. The entry's version
//! tells the two calls apart. Every call writes the entry when it joins. Before it reports the grant, it writes the
//! entry again, with a compare-and-swap on the version that it wrote first. A clean-up deletes the entry only if its
//! own call wrote the current version, so it never removes the grant of another call.

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_types::{
    Acquire, CallOptions, Compare, CompareTarget, Error, Guard, Header, KeyRange, Level, LockKey, LockMode,
    Op, OpResult, Operator, Put, Range, Revision, Txn, TxnResult, WriteAnswer, error::printable,
    mutant::Mutant,
};
use tokio::{runtime::Handle, time::sleep};

use super::{
    backoff::{Backoff, PAUSE_MIN},
    detached::DetachedEntry,
    queue::{self, Entry, NEWEST_ENTRIES, Query, Queue},
};
use crate::backend::SharedBackend;

/// The number of attempts to delete an abandoned entry. The pauses double, and add up to about 20 s. If all
/// attempts fail, the entry remains until its session ends.
const DELETE_ATTEMPTS: u32 = 10;

/// How the entry of a failed call is removed.
pub enum CleanUp {
    /// The call deletes its entry.
    Entry,
    /// The caller revokes the lease, which no other call uses.
    Lease,
    /// The call runs on a member, whose claim on the entry is withdrawn even if the member fails.
    Claim(Box<dyn EntryClaim>),
}

/// A member's claim on an entry, on behalf of one call. Dropping it withdraws the claim in the background.
pub trait EntryClaim: Send + Sync {
    /// Runs a transaction that creates or finds the entry, and claims the entry for a waiting call.
    fn enter(
        &mut self,
        txn: Txn,
        options: CallOptions,
    ) -> BoxFuture<'_, Result<WriteAnswer<TxnResult>, Error>>;

    /// Runs a transaction and, if it succeeds, claims the entry for a call that is about to report the grant.
    /// Otherwise the call claims it as a waiting one.
    fn confirm(
        &mut self,
        txn: Txn,
        options: CallOptions,
    ) -> BoxFuture<'_, Result<WriteAnswer<TxnResult>, Error>>;

    /// Leaves the entry to the client.
    fn keep(self: Box<Self>);

    /// Withdraws the claim. The entry is deleted unless another call relies on it.
    fn withdraw(self: Box<Self>) -> BoxFuture<'static, ()>;
}

/// The entry of a call. Dropping it before [`OwnEntry::confirm`] has succeeded removes it in the background.
pub(super) struct OwnEntry {
    api: SharedBackend,
    pub acquire: Acquire,
    pub key: Bytes,
    /// The create revision of the entry: its fencing token. 0 until the entry is known to exist.
    pub token: Revision,
    /// The version that this call wrote when it joined.
    version: u64,
    /// The header of the write that created the entry, if the queue was empty then. The entry holds the lock, and
    /// needs no confirmation.
    pub found_free: Option<Header>,
    state: State,
    /// How the entry is removed if the call fails. `None` once there is nothing to clean up.
    clean_up: Option<CleanUp>,
    runtime: Handle,
}

/// Determines what a failed call may delete.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// Nothing was written.
    Absent,
    /// The write that creates the entry was sent after revision `after`. It may or may not have been applied.
    Requested { after: Revision },
    /// The session already had an entry, with which an earlier call may hold the lock.
    Reused,
    /// No call holds the lock with this entry.
    Queued,
    /// No call holds the lock with this entry yet, but the write that confirms the grant was sent.
    Confirming,
}

impl OwnEntry {
    fn new(api: &SharedBackend, acquire: Acquire, clean_up: CleanUp) -> Self {
        OwnEntry {
            api: api.clone(),
            key: LockKey::requested_by(&acquire),
            acquire,
            token: 0,
            version: 1,
            found_free: None,
            state: State::Absent,
            clean_up: Some(clean_up),
            runtime: Handle::current(),
        }
    }

    /// Wraps an entry that has already been written, under a lease that no other call uses. `answer` is the response
    /// to the transaction that created the entry. Its `succeeded` flag says whether the queue was empty.
    pub fn written(api: &SharedBackend, acquire: Acquire, answer: WriteAnswer<TxnResult>) -> Self {
        let mut entry = OwnEntry::new(api, acquire, CleanUp::Lease);
        entry.token = answer.header.revision;
        entry.state = State::Queued;
        entry.found_free = answer.result.succeeded.then_some(answer.header);
        entry
    }

    /// Creates the session's entry, or takes over the one that it has.
    pub async fn join(
        api: &SharedBackend,
        acquire: Acquire,
        clean_up: CleanUp,
        options: CallOptions,
    ) -> Result<Self, Error> {
        let mut entry = OwnEntry::new(api, acquire, clean_up);
        if entry.create_with_claim(options.clone()).await? {
            return Ok(entry);
        }

        // If the entry of an earlier call is cleaned up at the same time, the next round creates a new one.
        let mut refusals = 0;
        while refusals < 2 {
            let (revision, found) = read_own(api, &entry.acquire, options.clone()).await?;

            // The creation is refused if an entry has appeared since the read, or if unrelated keys are in its place.
            let Some(Entry { kv, .. }) = found else {
                if entry.create(revision, options.clone()).await? {
                    return Ok(entry);
                }
                refusals += 1;
                continue;
            };
            refusals = 0;

            entry.token = kv.create_revision;
            entry.version = kv.version + 1;
            match entry.take_over(options.clone()).await {
                Ok(()) => return Ok(entry),
                // The entry was deleted since the read.
                Err(Error::LockLost { owner_key, .. })
                    if owner_key == entry.key && options.guards.is_empty() => {}
                Err(error) => return Err(error),
            }
        }
        Err(foreign_keys(&entry.acquire))
    }

    /// Creates the entry of a call that runs on a member. If the queue is empty, the same write claims the grant.
    /// Returns false for other calls, and if the session has an entry already.
    async fn create_with_claim(&mut self, options: CallOptions) -> Result<bool, Error> {
        let then_ops = vec![self.put()];
        let else_ops = vec![Op::Txn(self.creation())];
        let Some(CleanUp::Claim(claim)) = &mut self.clean_up else { return Ok(false) };

        let txn = Txn { compares: vec![queue_is_empty(&self.acquire.name)], then_ops, else_ops };
        let WriteAnswer { header, result, .. } = claim.confirm(txn, options).await?;

        let was_empty = result.succeeded;
        let is_queued = matches!(&result.results[..], [OpResult::Txn(creation)] if creation.succeeded);
        if !was_empty && !is_queued {
            return Ok(false);
        }

        self.token = header.revision;
        self.state = State::Queued;
        self.found_free = was_empty.then_some(header);
        Ok(true)
    }

    /// The transaction that creates the entry, unless the session has one.
    fn creation(&self) -> Txn {
        let compares = own_keys(&self.acquire).map(|keys| created(keys, Operator::Equal, 0)).into();
        Txn { compares, then_ops: vec![self.put()], else_ops: Vec::new() }
    }

    /// Creates the entry. Returns false if the session has one already.
    async fn create(&mut self, after: Revision, options: CallOptions) -> Result<bool, Error> {
        let txn = self.creation();

        // Set before the write: the entry may exist even if this future is dropped.
        self.state = State::Requested { after };
        self.version = 1;
        let answer = self.enter(txn, options).await;

        // After an unknown outcome, the state stays `Requested`, so that the clean-up looks for the entry.
        match &answer {
            Ok(answer) if answer.result.succeeded => {
                self.token = answer.header.revision;
                self.state = State::Queued;
            }
            Err(error) if error.maybe_committed() => {}
            Ok(_) | Err(_) => self.state = State::Absent,
        }
        Ok(answer?.result.succeeded)
    }

    /// Writes the entry again, with the requested value. From then on, earlier calls cannot delete it.
    async fn take_over(&mut self, mut options: CallOptions) -> Result<(), Error> {
        let read = Op::Range(Range { keys_only: true, ..Range::new(KeyRange::key(self.key.clone())) });
        let txn = Txn { then_ops: vec![self.put(), read], ..Txn::default() };
        options.guards.push(self.guard());

        // Set before the write: an earlier call may hold the lock, so a clean-up must check before it deletes.
        self.state = State::Reused;
        let answer = self.enter(txn, options).await?;

        // Another call may have written the entry too, so only the answer has this write's version.
        if let Some(OpResult::Range(found)) = answer.result.results.last() {
            self.version = found.kvs.first().map_or(self.version, |written| written.version);
        }
        Ok(())
    }

    async fn enter(&mut self, txn: Txn, options: CallOptions) -> Result<WriteAnswer<TxnResult>, Error> {
        match &mut self.clean_up {
            Some(CleanUp::Claim(claim)) => claim.enter(txn, options).await,
            _ => self.api.txn_with(txn, options).await,
        }
    }

    /// The revision at which this call created the entry, or 0 if it found the entry.
    pub fn created_at(&self) -> Revision {
        if self.state == State::Queued { self.token } else { 0 }
    }

    /// Records that the entry had to wait after this call joined. So no earlier call holds the lock with it.
    pub fn found_blocked(&mut self) {
        self.state = State::Queued;
    }

    /// Protects the entry from the clean-up of other calls, and leaves it to the caller. Call this once
    /// nothing blocks the entry. An entry that `is_detached` from its lease is attached again. Retries while the cluster
    /// is unavailable.
    ///
    /// # Errors
    /// `LockLost` if the entry is gone.
    pub async fn confirm(&mut self, is_detached: bool) -> Result<(), Error> {
        let is_needed = is_detached || (self.found_free.is_none() && self.may_share_lease());

        let mut backoff = Backoff::default();
        while is_needed && !Mutant::LockToDeadSession.is_on() {
            match self.try_to_confirm().await {
                Ok(true) => break,
                Ok(false) => {}
                Err(Error::UnknownOutcome(_)) => sleep(PAUSE_MIN).await,
                Err(error) => backoff.pause_after(&self.api, error).await?,
            }
        }

        // Give up the clean-up last, so that a call that fails or is dropped before this still removes its entry.
        self.keep();
        Ok(())
    }

    /// Whether the call must clean up without revoking its lease.
    fn may_share_lease(&self) -> bool {
        matches!(self.clean_up, Some(CleanUp::Entry | CleanUp::Claim(_)))
    }

    /// Rewrites the entry if it still has the version that this call wrote, and returns true. If the entry has a
    /// newer version, takes the entry over again and returns false.
    async fn try_to_confirm(&mut self) -> Result<bool, Error> {
        let compares = vec![self.version_is(Operator::Equal, self.version)];
        let txn = Txn { compares, then_ops: vec![self.put()], else_ops: Vec::new() };
        let options = CallOptions { guards: vec![self.guard()], ..CallOptions::default() };

        // Set before the write, so that a clean-up also accepts the version that this write creates.
        if self.state == State::Queued {
            self.state = State::Confirming;
        }
        let answer = match &mut self.clean_up {
            Some(CleanUp::Claim(claim)) => claim.confirm(txn, options).await?,
            _ => self.api.txn_with(txn, options).await?,
        };

        if !answer.result.succeeded {
            self.take_over(CallOptions::default()).await?;
        }
        Ok(answer.result.succeeded)
    }

    /// Gives up the clean-up, because the lock is granted or the entry is gone.
    pub fn keep(&mut self) {
        if let Some(CleanUp::Claim(claim)) = self.clean_up.take() {
            claim.keep();
        }
    }

    /// Returns a future that removes the entry, or `None` if this call has nothing to remove.
    pub fn removal(&mut self) -> Option<BoxFuture<'static, ()>> {
        let if_detached = self.removal_if_detached();
        let removal = self.removal_if_unchanged()?;

        Some(Box::pin(async move {
            removal.await;
            if let Some(if_detached) = if_detached {
                if_detached.await;
            }
        }))
    }

    /// An overwritten entry has a new version and no claims, so the usual removal misses it.
    fn removal_if_detached(&self) -> Option<BoxFuture<'static, ()>> {
        let is_waiting = matches!(self.state, State::Queued | State::Confirming);
        if !is_waiting || !self.may_share_lease() {
            return None;
        }

        let api = self.api.clone();
        let entry = DetachedEntry { name: self.acquire.name.clone(), session: self.acquire.session };
        Some(Box::pin(async move {
            if let Err(error) = entry.delete(&api, CallOptions::default()).await {
                tracing::debug!(%error, "cannot look for an overwritten entry in the lock queue");
            }
        }))
    }

    fn removal_if_unchanged(&mut self) -> Option<BoxFuture<'static, ()>> {
        match self.clean_up.take()? {
            CleanUp::Lease => None,
            CleanUp::Claim(claim) => Some(claim.withdraw()),
            CleanUp::Entry => {
                let compares = self.is_own()?;
                let txn =
                    Txn { compares, then_ops: vec![Op::delete(self.key.clone())], else_ops: Vec::new() };

                let only_if_blocked = (self.state == State::Reused).then(|| self.acquire.clone());
                let deletion = Deletion { api: self.api.clone(), txn, only_if_blocked };
                Some(Box::pin(deletion.run()))
            }
        }
    }

    /// Returns compares that hold while the entry's last write is one of this call's.
    fn is_own(&self) -> Option<Vec<Compare>> {
        let keys = KeyRange::key(self.key.clone());
        let same_entry = match self.state {
            State::Absent => return None,
            State::Requested { after } => created(keys, Operator::Greater, after),
            _ => created(keys, Operator::Equal, self.token),
        };

        // A confirmation that was sent may have raised the version by one.
        let newest = self.version + u64::from(self.state == State::Confirming);
        let newest = if Mutant::LateCleanupRemovesRetry.is_on() { u64::MAX - 1 } else { newest };
        let not_older = self.version_is(Operator::Greater, self.version - 1);
        let not_newer = self.version_is(Operator::Less, newest + 1);

        Some(vec![same_entry, not_older, not_newer])
    }

    fn version_is(&self, operator: Operator, version: u64) -> Compare {
        Compare { keys: KeyRange::key(self.key.clone()), operator, target: CompareTarget::Version(version) }
    }

    fn put(&self) -> Op {
        let Acquire { value, session, .. } = &self.acquire;
        Op::Put(Put { key: self.key.clone(), value: value.clone(), lease: *session, prev_kv: false })
    }

    fn guard(&self) -> Guard {
        Guard { owner_key: self.key.clone(), fencing_token: self.token }
    }
}

impl Drop for OwnEntry {
    fn drop(&mut self) {
        // A claim withdraws itself.
        let is_claimed = matches!(self.clean_up, Some(CleanUp::Claim(_)));
        let removal = if is_claimed { self.removal_if_detached() } else { self.removal() };
        if let Some(removal) = removal {
            self.runtime.spawn(removal);
        }
    }
}

/// The deletion of an abandoned entry.
struct Deletion {
    api: SharedBackend,
    txn: Txn,
    /// The request that made the entry, if an earlier call may hold the lock with it. The entry is then deleted only if it
    /// is blocked.
    only_if_blocked: Option<Acquire>,
}

impl Deletion {
    async fn run(self) {
        for attempt in 0..DELETE_ATTEMPTS {
            match self.attempt().await {
                Ok(()) => return,
                Err(Error::ShuttingDown | Error::Stopped(_)) if !self.api.fails_over() => return,
                Err(error) => tracing::debug!(%error, attempt, "cannot leave the lock queue"),
            }
            sleep(PAUSE_MIN * 2_u32.pow(attempt)).await;
        }
    }

    async fn attempt(&self) -> Result<(), Error> {
        // If nothing blocks the entry, an earlier call may hold the lock with it.
        if let Some(acquire) = &self.only_if_blocked {
            let queue = read_ahead(&self.api, acquire, &CallOptions::default()).await?;
            if !is_blocked(&queue, acquire) {
                return Ok(());
            }
        }

        self.api.txn_with(self.txn.clone(), CallOptions::default()).await.map(drop)
    }
}

/// Reads the entries just ahead of the session's entry, or the newest ones if it has no entry. If none of
/// them blocks the session, reads all entries ahead.
pub(super) async fn read_ahead(
    api: &SharedBackend,
    acquire: &Acquire,
    options: &CallOptions,
) -> Result<Queue, Error> {
    let mut query = Query { newest: Some(NEWEST_ENTRIES), ..Query::new(&acquire.name) };
    let mut queue = queue::read(api, &query, options.clone()).await?;

    // In a long queue, the newest entries may all be behind the session's own.
    if queue.skipped > 0
        && let (_, Some(own)) = read_own(api, acquire, options.clone()).await?
    {
        query.created_until = own.kv.create_revision;
        queue = queue::read(api, &query, options.clone()).await?;
    }
    if queue.skipped == 0 || is_blocked(&queue, acquire) {
        return Ok(queue);
    }

    // The entries just ahead do not block the session, but older ones may.
    query.newest = None;
    queue::read(api, &query, options.clone()).await
}

/// Returns whether the session must wait. A session without an entry counts as last in the queue.
pub(super) fn is_blocked(queue: &Queue, acquire: &Acquire) -> bool {
    let ahead = queue.entries.iter().take_while(|entry| !entry.belongs_to(acquire.session)).count();
    queue::blocker(acquire.mode, &queue.entries[..ahead]).is_some()
}

pub(super) fn check_mode(entry: &Entry, acquire: &Acquire) -> Result<(), Error> {
    if entry.mode == acquire.mode {
        return Ok(());
    }

    Err(Error::Invalid(format!(
        "the session is already in this queue as {}, not as {}: use another session",
        entry.mode, acquire.mode
    )))
}

/// Reads the session's entry, and the revision at which it was read.
pub(super) async fn read_own(
    api: &SharedBackend,
    acquire: &Acquire,
    options: CallOptions,
) -> Result<(Revision, Option<Entry>), Error> {
    let range = Range::new(LockKey::of_session(&acquire.name, acquire.session));
    let answer = api.range_with(range, Level::Linearizable.into(), options).await?;

    let mut entries = answer.result.kvs.into_iter().filter_map(|kv| Entry::decode(&acquire.name, kv));
    let found = entries.find(|entry| entry.belongs_to(acquire.session));
    if let Some(entry) = &found {
        check_mode(entry, acquire)?;
    }
    Ok((answer.header.revision, found))
}

/// The possible keys of the session's entry, one range per mode.
fn own_keys(acquire: &Acquire) -> [KeyRange; 3] {
    let key = |mode| LockKey { name: acquire.name.clone(), session: acquire.session, mode }.encode();
    let own = LockKey::of_session(&acquire.name, acquire.session).start;
    let permits = KeyRange::prefix([&own[..], b"p"].concat());
    [KeyRange::key(key(LockMode::Exclusive)), KeyRange::key(key(LockMode::Shared)), permits]
}

fn foreign_keys(acquire: &Acquire) -> Error {
    let prefix = LockKey::of_session(&acquire.name, acquire.session).start;
    Error::Invalid(format!(
        "unrelated keys exist under the lock's prefix {}: delete them, or rename the lock",
        printable(&prefix)
    ))
}

/// Holds if there is no key where the lock's entries would be.
pub(super) fn queue_is_empty(name: &[u8]) -> Compare {
    created(LockKey::queue(name), Operator::Equal, 0)
}

fn created(keys: KeyRange, operator: Operator, revision: Revision) -> Compare {
    Compare { keys, operator, target: CompareTarget::CreateRevision(revision) }
}
