//! Deletes a range unless it contains entries of locks or elections.
//!
//! A transaction cannot test for an entry, so the delete has a condition that rules one out. At first, that is that no key
//! has a lease. If one has, the range is searched, and the next condition is that no key was created after the search.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::TryStreamExt;
use quorate_client::{Client, api::KvApi, requests::RangeRequest};
use quorate_types::{
    CallOptions, Compare, CompareTarget, Consistency, Delete, DeleteResult, Error, KeyRange, KeyValue, Limit,
    LockKey, Op, OpResult, Operator, Range, Refusal, Revision, Txn, WriteAnswer, error::printable,
};

use crate::{Context, args::GuardArgs, note};

/// How often a conditional delete, or a search, is tried. Clients that keep creating keys can defeat every condition, so the
/// delete then runs without one, directly after the last search.
const ATTEMPTS_MAX: usize = 5;

/// How many locks a message names. A search ends when it has found more.
const NAMES_MAX: usize = 10;

type Deleted = WriteAnswer<DeleteResult>;

/// Sends the writes of one `del`.
pub struct Deleter {
    client: Client,
    read_options: CallOptions,
    write_options: CallOptions,
    spares_locks: bool,
}

/// The result of a search.
struct Found {
    /// The names of the locks.
    names: BTreeSet<Bytes>,
    /// The revision that was searched.
    revision: Revision,
}

impl Deleter {
    pub fn new(context: &Context<'_>, guards: GuardArgs, spares_locks: bool) -> Deleter {
        let (read_options, write_options) = (context.options(), context.guarded(guards));
        Deleter { client: context.client.clone(), read_options, write_options, spares_locks }
    }

    /// Deletes a range in one revision.
    ///
    /// # Errors
    /// `Invalid` if the range contains a lock that must be spared. A range that is too large for one write has been
    /// checked as a whole when that error is returned.
    pub async fn delete(&mut self, delete: &Delete) -> Result<Deleted, Error> {
        if !self.spares_locks {
            return self.delete_anyway(delete).await;
        }

        match self.delete_unless_locked(delete).await {
            // A condition needs the permission to read. If the user may not write either, this delete fails too.
            Err(error) if error.refusal() == Some(Refusal::PermissionDenied) => {
                self.spares_locks = false;
                let deleted = self.delete_anyway(delete).await?;
                note("the range was not checked for locks, because this user may not read all of it");
                Ok(deleted)
            }
            outcome => outcome,
        }
    }

    async fn delete_unless_locked(&self, delete: &Delete) -> Result<Deleted, Error> {
        let mut condition = (Operator::Equal, CompareTarget::Lease(0));
        let mut unsearched = Range::new(delete.keys.clone());

        for _ in 0..ATTEMPTS_MAX {
            let (operator, target) = condition;
            let compare = Compare { keys: delete.keys.clone(), operator, target };
            let is_too_large = match self.delete_if(compare, delete).await {
                Ok(Some(deleted)) => return Ok(deleted),
                Ok(None) => false,
                // Such a range is also too large to delete, which the delete without a condition reports.
                Err(error) if error.limit() == Some(Limit::KeysVisited) => true,
                Err(error) => return Err(error),
            };

            let found = self.search_latest(&unsearched).await?;
            if !found.names.is_empty() {
                return Err(Error::Invalid(format!(
                    "the range contains {}: choose another range, or pass --force to take locks away from their holders",
                    found.describe()
                )));
            }

            unsearched.min_create_revision = found.revision + 1;
            condition = (Operator::Less, CompareTarget::CreateRevision(found.revision + 1));
            if is_too_large {
                break;
            }
        }

        let deleted = self.delete_anyway(delete).await?;
        if deleted.result.deleted > 0 {
            self.warn_of_locks(Range { revision: deleted.header.revision - 1, ..unsearched }).await;
        }
        Ok(deleted)
    }

    async fn delete_anyway(&self, delete: &Delete) -> Result<Deleted, Error> {
        self.client.delete_with(delete.clone(), self.write_options.clone()).await
    }

    /// Returns `None` if the compare does not hold.
    async fn delete_if(&self, compare: Compare, delete: &Delete) -> Result<Option<Deleted>, Error> {
        let txn =
            Txn { compares: vec![compare], then_ops: vec![Op::Delete(delete.clone())], ..Txn::default() };
        let WriteAnswer { header, write, mut result } =
            self.client.txn_with(txn, self.write_options.clone()).await?;

        let Some(OpResult::Delete(result)) = result.results.pop() else { return Ok(None) };
        Ok(Some(WriteAnswer { header, write, result }))
    }

    /// Names the locks that were taken between the last search and the delete.
    async fn warn_of_locks(&self, unsearched: Range) {
        match self.search(unsearched).await {
            Ok(found) if found.names.is_empty() => {}
            Ok(found) => {
                note(format_args!("warning: also deleted {}, taken just before the delete", found.describe()))
            }
            Err(error) => note(format_args!(
                "warning: cannot tell whether a lock was taken just before the delete: {error}"
            )),
        }
    }

    /// Starts again if the revision is compacted during the search, as it may be in a busy cluster that is nearly full.
    async fn search_latest(&self, range: &Range) -> Result<Found, Error> {
        for _ in 1..ATTEMPTS_MAX {
            match self.search(range.clone()).await {
                Err(Error::Compacted { .. }) => {}
                outcome => return outcome,
            }
        }
        self.search(range.clone()).await
    }

    async fn search(&self, range: Range) -> Result<Found, Error> {
        let mut pairs = self.read(Range { keys_only: true, ..range }).stream().await?;
        let mut found = Found { names: BTreeSet::new(), revision: pairs.revision() };

        while found.names.len() <= NAMES_MAX
            && let Some(pair) = pairs.try_next().await?
        {
            if let Some(LockKey { name, .. }) = LockKey::of_entry(&pair)
                && !found.names.contains(&name)
                && self.is_certain_entry(pair, found.revision).await?
            {
                found.names.insert(name);
            }
        }
        Ok(found)
    }

    /// Judges a pair that was read without its value. The value is read only if it decides, as it does for a short lease id.
    async fn is_certain_entry(&self, pair: KeyValue, revision: Revision) -> Result<bool, Error> {
        let if_empty = LockKey::is_certain_entry(&pair);
        let with_value = KeyValue { value: Bytes::from_static(b"data"), ..pair };
        if LockKey::is_certain_entry(&with_value) == if_empty {
            return Ok(if_empty);
        }

        let whole = self.read(Range { revision, ..Range::new(KeyRange::key(with_value.key)) }).await?;
        Ok(whole.result.kvs.iter().any(LockKey::is_certain_entry))
    }

    fn read(&self, range: Range) -> RangeRequest<'_, Client> {
        RangeRequest::of_range(&self.client, range, Consistency::default(), self.read_options.clone())
    }
}

impl Found {
    /// Returns a phrase such as `the locks "a", "b"`.
    fn describe(&self) -> String {
        let names = Vec::from_iter(self.names.iter().take(NAMES_MAX).map(|name| printable(name)));
        let noun = if names.len() == 1 { "lock" } else { "locks" };
        let rest = if self.names.len() > NAMES_MAX { " and more" } else { "" };
        format!("the {noun} {}{rest}", names.join(", "))
    }
}
