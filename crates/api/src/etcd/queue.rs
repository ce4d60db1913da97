//! Wait queues for locks and elections. Keys have the layout that etcd's own clients use: the name,
//! a slash, and the lease id in hexadecimal. The oldest entry holds the lock, and its create
//! revision is the fencing token.
//!
//! An entry waits like one of Quorate's own locks. It joins in its own way, because etcd's clients expect the revisions
//! that etcd's writes produce.

use std::{future::Future, time::Duration};

use bytes::Bytes;
use quorate_client::{
    api::KvApi,
    recipes::{
        lock::EntryClaim,
        queue_watcher::{BlockedBy, QueueWatcher, Standing, WatchedEntry},
    },
};
use quorate_node::{Node, OnFailure};
use quorate_types::{
    CallOptions, Compare, CompareTarget, Error, ErrorClass, Grant, Guard, Header, KeyRange, KeyValue,
    LeaseId, Level, Op, OpResult, Operator, Put, Range, Revision, SortBy, Txn, TxnResult,
};
use tokio::{runtime::Handle, time::sleep};

use crate::{context::RpcContext, slots};

/// The TTL of the lease granted to a client that has no lease of its own.
const LEASE_TTL: Duration = Duration::from_secs(60);

/// The delay after a failed attempt. The usual cause is a leader change.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// How many times to try deleting an abandoned entry. The pauses grow, and add up to
/// about 16 minutes. If all attempts fail, the entry is deleted with its lease.
const DELETE_ATTEMPTS: u32 = 100;

/// Returns the range of a queue's keys.
pub fn keys(name: &[u8]) -> KeyRange {
    KeyRange::prefix([name, b"/"].concat())
}

/// Returns the key of a lease's entry in a queue.
fn key(name: &[u8], lease: LeaseId) -> Bytes {
    [name, format!("/{lease:x}").as_bytes()].concat().into()
}

/// Fails if the member has no room for another call that waits in the queue `name`.
pub async fn admit(node: &Node, call: &RpcContext, name: &[u8], lease: LeaseId) -> Result<(), Error> {
    slots::admit_waiter(node, call, &key(name, lease), keys(name)).await
}

/// Reads the oldest entry of a queue, which holds the lock.
pub async fn first(
    node: &Node,
    keys: &KeyRange,
    options: CallOptions,
) -> Result<(Header, Option<KeyValue>), Error> {
    let range = Range { limit: 1, sort_by: SortBy::CreateRevision, ..Range::new(keys.clone()) };
    let mut answer = node.range_with(range, Level::Linearizable.into(), options).await?;
    Ok((answer.header, answer.result.kvs.pop()))
}

/// Returns a compare that is true as long as `key` is the entry that was created at `revision`.
pub fn is_entry(key: Bytes, revision: Revision) -> Compare {
    let target = CompareTarget::CreateRevision(revision);
    Compare { keys: KeyRange::key(key), operator: Operator::Equal, target }
}

/// A client's entry in a queue. Dropping it before the lock is granted deletes the key in the background,
/// unless another call relies on it.
pub struct Entry {
    node: Node,
    name: Bytes,
    pub key: Bytes,
    pub lease: LeaseId,
    /// The create revision.
    pub created: Revision,
    /// The header of the write that enqueued the client.
    pub header: Header,
    /// The value of the existing entry, if the lease was already in the queue.
    pub old_value: Option<Bytes>,
    /// `None` once the lock is granted, and while the cluster's log format has no claims.
    claim: Option<Box<dyn EntryClaim>>,
    /// Whether this call must delete the entry itself if it fails, for lack of a claim.
    is_waiting: bool,
    /// Whether a retry would use the same lease, and so find this entry.
    is_shared: bool,
    /// Whether the queue was empty. The write that created the entry has then claimed the grant too.
    found_free: bool,
    /// The revision of this call's write, or 0 if the response was stored for an earlier call.
    written_at: Revision,
    runtime: Handle,
}

impl Entry {
    /// Joins the queue `name`, or returns the lease's existing entry.
    pub async fn enter(
        node: Node,
        name: &[u8],
        mut lease: LeaseId,
        value: Bytes,
        mut options: CallOptions,
    ) -> Result<Entry, Error> {
        let is_shared = lease != 0 || options.session.is_some();

        // The lease comes first, because its id is part of the key.
        if lease == 0 {
            lease = new_lease(&node, options.clone()).await?;
            // The grant has used up the session's sequence number. The write below needs no session: a retry
            // gets the same lease, and therefore finds the same entry.
            options.session = None;
        }

        // The claim is registered before the write, so that it is withdrawn even if the write's outcome stays unknown.
        let key = key(name, lease);
        let txn = joining(name, Put { key: key.clone(), value, lease, prev_kv: false });
        let mut claim = node.claim_entry(key.clone(), OnFailure::Leaves, None, &mut options).await?;
        let answer = match &mut claim {
            Some(claim) => claim.confirm(txn, options).await?,
            None => node.txn_with(txn, options).await?,
        };

        // A stored response says nothing about the queue as it is now.
        let found_free = answer.result.succeeded && !answer.write.deduplicated;
        let written_at = if answer.write.deduplicated { 0 } else { answer.header.revision };
        let old = found_pair(answer.result);

        Ok(Entry {
            node: node.without_failover(),
            name: Bytes::copy_from_slice(name),
            key,
            lease,
            created: old.as_ref().map_or(answer.header.revision, |old| old.create_revision),
            header: answer.header,
            is_waiting: old.is_none() && claim.is_none(),
            claim,
            is_shared,
            found_free,
            written_at,
            old_value: old.map(|old| old.value),
            runtime: Handle::current(),
        })
    }

    /// Replaces the value of the entry. Returns false if the entry is gone.
    pub async fn set_value(&mut self, value: Bytes, options: CallOptions) -> Result<bool, Error> {
        let put = Put { key: self.key.clone(), value, lease: self.lease, prev_kv: false };
        let compares = vec![is_entry(self.key.clone(), self.created)];
        let txn = Txn { compares, then_ops: vec![Op::Put(put)], else_ops: Vec::new() };

        let answer = match &mut self.claim {
            Some(claim) => claim.enter(txn, options).await?,
            None => self.node.txn_with(txn, options).await?,
        };
        Ok(answer.result.succeeded)
    }

    /// Waits until this entry is the oldest, across leader changes.
    ///
    /// # Errors
    /// [`Error::LeaseNotFound`] if the lease has ended, and [`Error::LockLost`] if only the entry was deleted.
    pub async fn wait(&mut self) -> Result<Header, Error> {
        let granted = if self.found_free { Ok(self.header.clone()) } else { self.wait_and_confirm().await };

        // A granted entry stays, and a lost one is gone. After any other error, dropping the entry must delete it.
        match granted {
            Ok(_) => {
                if let Some(claim) = self.claim.take() {
                    claim.keep();
                }
            }
            Err(Error::LockLost { .. } | Error::LeaseNotFound(_)) => {}
            Err(_) => return granted,
        }
        self.is_waiting = false;
        granted
    }

    /// Waits until no older key is left, and then claims the grant.
    async fn wait_and_confirm(&mut self) -> Result<Header, Error> {
        let mut watcher = self.watcher();
        let header = loop {
            if let Standing { header, position: None } = watcher.next().await? {
                break header;
            }
        };

        // The guard makes the write fail if the entry has been deleted in the meantime.
        while let Some(claim) = &mut self.claim {
            let guards = vec![Guard { owner_key: self.key.clone(), fencing_token: self.created }];
            match claim.confirm(Txn::default(), CallOptions { guards, ..CallOptions::default() }).await {
                Ok(_) => break,
                Err(Error::LockLost { .. }) => return Err(watcher.why_deleted().await),
                Err(error) if may_succeed_later(&error) => sleep(RETRY_PAUSE).await,
                Err(error) => return Err(error),
            }
        }
        Ok(header)
    }

    fn watcher(&self) -> QueueWatcher {
        let entry = WatchedEntry {
            name: self.name.clone(),
            key: self.key.clone(),
            token: self.created,
            lease: self.lease,
            blocked_by: BlockedBy::AnyKey,
        };
        QueueWatcher::new(&self.node, entry, self.written_at)
    }

    /// Deletes an entry that has no claim, unless it is at the head of the queue and a retry could be using it.
    /// The client may have retried on another member and acquired the lock through the same entry; deleting it
    /// would then give the lock to a second client.
    fn deletion(&self) -> impl Future<Output = ()> + Send + 'static {
        let compares = vec![is_entry(self.key.clone(), self.created)];
        let delete = Txn { compares, then_ops: vec![Op::delete(self.key.clone())], else_ops: Vec::new() };

        let txn = if self.is_shared {
            let target = CompareTarget::CreateRevision(self.created - 1);
            let is_oldest = Compare { keys: keys(&self.name), operator: Operator::Greater, target };
            Txn { compares: vec![is_oldest], then_ops: Vec::new(), else_ops: vec![Op::Txn(delete)] }
        } else {
            delete
        };

        let node = self.node.clone();
        let lease = self.lease;
        async move {
            let deleted = retry_deletion(|| node.txn_with(txn.clone(), CallOptions::default())).await;
            if let Err(error) = deleted {
                quorate_telemetry::warn!(lease, %error, "an abandoned lock entry may remain until its lease ends");
            }
        }
    }
}

/// Returns the transaction that adds an entry to the queue `name`, or reads the entry if it exists. It reports success only
/// if the queue was empty.
fn joining(name: &[u8], entry: Put) -> Txn {
    let is_absent = is_entry(entry.key.clone(), 0);
    let is_empty = Compare { keys: keys(name), ..is_absent.clone() };

    let behind_others = Txn {
        compares: vec![is_absent],
        then_ops: vec![Op::Put(entry.clone())],
        else_ops: vec![Op::get(entry.key.clone())],
    };
    Txn { compares: vec![is_empty], then_ops: vec![Op::Put(entry)], else_ops: vec![Op::Txn(behind_others)] }
}

/// Returns the pair that a transaction has read, at any depth.
fn found_pair(result: TxnResult) -> Option<KeyValue> {
    result.results.into_iter().find_map(|result| match result {
        OpResult::Range(mut found) => found.kvs.pop(),
        OpResult::Txn(nested) => found_pair(nested),
        _ => None,
    })
}

/// Repeats a deletion until it succeeds, cannot succeed, or has failed [`DELETE_ATTEMPTS`] times.
async fn retry_deletion<T, F>(mut delete: impl FnMut() -> F) -> Result<(), Error>
where
    F: Future<Output = Result<T, Error>>,
{
    for attempt in 1..DELETE_ATTEMPTS {
        let Err(error) = delete().await else { return Ok(()) };
        if !may_succeed_later(&error) {
            return Err(error);
        }
        sleep(RETRY_PAUSE * attempt).await;
    }
    delete().await.map(drop)
}

impl Drop for Entry {
    fn drop(&mut self) {
        if self.is_waiting {
            self.runtime.spawn(self.deletion());
        }
    }
}

/// Whether to repeat a write that does no harm if it is applied twice. A member cannot fail over.
fn may_succeed_later(error: &Error) -> bool {
    error.is_temporary(false) || error.maybe_committed()
}

async fn new_lease(node: &Node, options: CallOptions) -> Result<LeaseId, Error> {
    let grant = Grant { id: 0, ttl: LEASE_TTL, session: false };
    Ok(node.etcd_grant(grant, options).await?.result.id)
}

#[cfg(test)]
mod tests {
    use quorate_config::Config;
    use quorate_platform::ports;
    use quorate_types::SessionSeq;
    use tokio::time::timeout;

    use super::*;

    async fn start() -> (tempfile::TempDir, Node) {
        let dir = tempfile::tempdir().unwrap();
        let config = Config { advertise_peer: ports::free_addr().unwrap(), ..Config::standalone(dir.path()) };
        (dir, Node::start(config).await.unwrap())
    }

    #[tokio::test]
    async fn a_deletion_without_a_claim_does_not_release_the_lock_of_a_retry() {
        let (_dir, node) = start().await;
        let enter = async |lease| {
            Entry::enter(node.clone(), b"m", lease, "".into(), CallOptions::default()).await.unwrap()
        };
        let lease = async || new_lease(&node, CallOptions::default()).await.unwrap();
        let (abandoned, other) = (enter(lease().await).await, enter(lease().await).await);
        enter(abandoned.lease).await.wait().await.expect("the retry gets the lock");
        abandoned.deletion().await;
        assert_eq!(
            first(&node, &keys(b"m"), CallOptions::default()).await.unwrap().1.unwrap().key,
            abandoned.key
        );
        assert_eq!(other.watcher().next().await.unwrap().position, Some(1));
        other.deletion().await;
        assert!(matches!(other.watcher().next().await, Err(Error::LockLost { .. })), "the waiter left");
    }

    #[tokio::test(start_paused = true)]
    async fn a_deletion_is_retried_on_overload_but_not_on_shutdown() {
        let overloaded = Error::Overloaded { what: "writes".into(), limit: 1, retry_after: RETRY_PAUSE };
        for last in [Ok(()), Err(Error::ShuttingDown)] {
            let mut answers = std::iter::repeat_n(Err(overloaded.clone()), 50).chain([last.clone()]);
            assert_eq!(retry_deletion(|| std::future::ready(answers.next().unwrap())).await, last);
        }
    }

    #[tokio::test]
    async fn a_retry_in_a_session_finds_its_entry_even_if_no_lease_was_given() {
        let (_dir, node) = start().await;
        let grant = Grant { id: 0, ttl: LEASE_TTL, session: true };
        let id = node.etcd_grant(grant, CallOptions::default()).await.unwrap().result.id;
        let session = Some(SessionSeq { id, seq: 1, ack_below: 0 });
        let options = CallOptions { session, ..CallOptions::default() };
        let enter = || Entry::enter(node.clone(), b"m", 0, "".into(), options.clone());
        let (first, retry) = (enter().await.unwrap(), enter().await.unwrap());
        assert_eq!((&first.key, first.created), (&retry.key, retry.created));
        assert!(first.is_shared);
    }

    #[tokio::test]
    async fn a_waiter_reads_the_queue_again_only_after_a_deletion() {
        let (_dir, node) = start().await;
        let enter = || Entry::enter(node.clone(), b"m", 0, "".into(), CallOptions::default());
        let (holder, waiter) = (enter().await.unwrap(), enter().await.unwrap());
        let mut watcher = waiter.watcher();
        assert_eq!(watcher.next().await.unwrap().position, Some(1));
        let mut waiting = Box::pin(watcher.next());
        assert!(timeout(Duration::from_millis(50), &mut waiting).await.is_err(), "the holder is still there");
        holder.deletion().await;
        assert_eq!(waiting.await.expect("the holder has left").position, None);
    }

    #[tokio::test]
    async fn any_older_key_under_the_name_blocks_a_waiter_until_it_is_deleted() {
        let (_dir, node) = start().await;
        // The key sorts before all keys that can be entries of Quorate's own locks.
        node.put("m/!data", "").await.unwrap();
        let waiter = Entry::enter(node.clone(), b"m", 0, "".into(), CallOptions::default()).await.unwrap();
        let mut watcher = waiter.watcher();
        assert_eq!(watcher.next().await.unwrap().position, Some(1));
        node.delete("m/!data").await.unwrap();
        let woken =
            timeout(Duration::from_secs(4), watcher.next()).await.expect("the watch wakes it before a poll");
        assert_eq!(woken.unwrap().position, None);
    }
}
