//! Deletes a range unless it contains entries of locks or elections.
//!
//! A transaction cannot test for an entry, so the delete has a condition that rules one out. At first, that is that no key
//! has a lease. If one has, the range is searched, and the next condition is that no key was created after the search.
//! If no condition holds, nothing is deleted.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::TryStreamExt;
use quorate_client::{Client, api::KvApi, requests::RangeRequest};
use quorate_types::{
    CallOptions, Compare, CompareTarget, Consistency, Delete, DeleteResult, Error, KeyRange, KeyValue, Limit,
    LockKey, Op, OpResult, Operator, Range, Refusal, Revision, Txn, WriteAnswer, error::printable,
};

use crate::{Context, args::GuardArgs};

/// How often a range is searched. Clients that keep creating keys can defeat every condition, so the delete is then refused.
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
    /// `Invalid` if locks must be spared, and the range contains one or may contain one. A range that is too large for one
    /// write is searched before that error is returned, so that a split delete rarely has to stop halfway.
    pub async fn delete(&self, delete: &Delete) -> Result<Deleted, Error> {
        if !self.spares_locks {
            return self.client.delete_with(delete.clone(), self.write_options.clone()).await;
        }

        match self.delete_unless_locked(delete).await {
            // A condition needs the permission to read. `--force` helps only a user who may delete the range.
            Err(error) if error.refusal() == Some(Refusal::PermissionDenied) => {
                self.check_may_delete(delete).await?;
                Err(cannot_rule_out_locks("this user may not read all of it"))
            }
            outcome => outcome,
        }
    }

    async fn delete_unless_locked(&self, delete: &Delete) -> Result<Deleted, Error> {
        let compare = |operator, target| Compare { keys: delete.keys.clone(), operator, target };
        let without_leases = compare(Operator::Equal, CompareTarget::Lease(0));
        let mut condition = without_leases.clone();
        let mut unsearched = Range::new(delete.keys.clone());

        for _ in 0..ATTEMPTS_MAX {
            let too_large = match self.delete_if(condition.clone(), delete).await {
                Ok(Some(deleted)) => return Ok(deleted),
                Ok(None) => None,
                Err(error) if error.limit() == Some(Limit::KeysVisited) => Some(error),
                Err(error) => return Err(error),
            };

            let found = match self.search(unsearched.clone()).await {
                // A busy cluster that is nearly full can compact the revision during the search.
                Err(Error::Compacted { .. }) => continue,
                found => found?,
            };
            if !found.names.is_empty() {
                return Err(Error::Invalid(format!(
                    "the range contains {}: choose another range, or pass --force to take locks away from their holders",
                    found.describe()
                )));
            }
            if let Some(error) = too_large {
                return Err(error);
            }

            unsearched.min_create_revision = found.revision + 1;
            condition = compare(Operator::Less, CompareTarget::CreateRevision(found.revision + 1));
        }

        // The keys with leases may have gone meanwhile, and new keys without one cannot defeat this condition.
        let deleted = self.delete_if(without_leases, delete).await?;
        deleted.ok_or_else(|| {
            cannot_rule_out_locks("it has keys with leases, and other clients keep changing it")
        })
    }

    /// Fails unless the user may delete the range. A transaction needs the permissions for both of its branches, and
    /// without a compare it never runs the second one.
    async fn check_may_delete(&self, delete: &Delete) -> Result<(), Error> {
        let txn = Txn { else_ops: vec![Op::Delete(delete.clone())], ..Txn::default() };
        self.client.txn_with(txn, self.write_options.clone()).await.map(drop)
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

fn cannot_rule_out_locks(why: &str) -> Error {
    Error::Invalid(format!(
        "cannot tell whether the range contains a lock, because {why}: pass --force to delete it anyway, which takes \
         any locks away from their holders"
    ))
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
