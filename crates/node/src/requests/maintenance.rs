//! What an operator asks of one member's data: a hash of it, or smaller files.

use futures::future::BoxFuture;
use quorate_store::state::{Need, RevisionHash};
use quorate_types::{CallOptions, Error, Header, Revision};

use crate::{Node, admission::ReadQueue};

/// A hash of all keys and values that are visible at a revision.
///
/// ```
/// # use quorate_node as quorate;
/// use quorate::StateHash;
///
/// fn have_diverged(a: &StateHash, b: &StateHash) -> bool {
///     a.revision == b.revision && a.hash != b.hash
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateHash {
    /// The member's identity and position.
    pub header: Header,
    /// The hash of the keys and values.
    pub hash: u128,
    /// The revision that was hashed.
    pub revision: Revision,
    /// The number of keys at this revision.
    pub keys: u64,
    /// A hash of all leases and sessions at the header's applied index. Leases have no history.
    pub leases_hash: u128,
}

impl Node {
    /// Hashes all data that is visible at a revision.
    pub fn state_hash(&self, revision: Revision) -> BoxFuture<'_, Result<StateHash, Error>> {
        Box::pin(async move {
            let node = &self.inner;
            let mut call = self.enter(CallOptions::default()).await?;
            node.reads.check_has_caught_up()?;
            self.check(Need::Root)?;
            let permit = node.admission.read_or_queue(&mut call).await?;
            let state = node.state.clone();
            let turn = node.admission.hash(&permit, &call).await?;
            let hash = move || {
                let _turn = turn;
                (state.hash(revision), state.leases_hash())
            };
            let hashing = node.admission.start_read(ReadQueue::Large, permit, call.deadline, hash).await?;
            let (hashed, (leases_hash, view)) = hashing.await?;
            self.check(Need::Root)?;
            let RevisionHash { hash, revision, keys } = hashed.map_err(|e| node.base.unreadable(e))?;
            let header = node.header(String::new(), &view);
            Ok(StateHash { header, hash, revision, keys, leases_hash })
        })
    }

    /// Returns the space of deleted and compacted data to the file system, on this member only.
    pub fn defragment(&self, options: CallOptions) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let call = self.enter(options).await?;
            self.check(Need::Root)?;
            call.within("the defragmentation, which continues", self.inner.capacity.request_defragmentation())
                .await?
        })
    }
}
