//! The rules and the writes of `undo` for a single key, for a caller that prints nothing and does not wait out an outage.

use std::slice;

use bytes::Bytes;
use quorate_client::api::KvApi;
use quorate_types::{Error, KeyRange, LeaseId, Revision, Watch};

use super::{
    changes::Changes,
    lost_write::{self, Fate},
    plan::{Versions, read_key},
    report::reason,
    steps::{Action, Step},
    write::conditional,
};
use crate::{Source, history::Events, progress::Progress, revisions::Revisions};

/// A write that applies only if its key is still as the user saw it.
pub struct KeyWrite(Step);

/// Why a key was not written.
#[derive(Debug, thiserror::Error)]
pub enum Unwritten {
    /// The key is no longer as the user saw it.
    #[error("the key has changed since you read it")]
    Changed,
    /// The key already is as it would be restored.
    #[error("the key already has this value")]
    Unneeded,
    /// `undo` leaves the key out, for this reason.
    #[error("the key cannot be restored: {0}")]
    LeftOut(&'static str),
    /// A call has failed. The error says whether a write may have been applied all the same.
    #[error(transparent)]
    Failed(#[from] Error),
}

impl KeyWrite {
    /// Puts a value on a lease, or deletes the key if there is no value. The key must still have `mod_revision`, or be
    /// missing if that is 0.
    pub fn new(key: Bytes, mod_revision: Revision, value: Option<Bytes>, lease: LeaseId) -> KeyWrite {
        KeyWrite(Step { key, value, mod_revision, lease, ..Step::default() })
    }

    /// Plans to return a key to its state at the revision `to`, as `undo` would for the revisions from there to `seen`.
    ///
    /// # Errors
    /// Fails if `undo` would not write the key, or if the history cannot be read.
    pub async fn restoring(
        source: &Source,
        key: Bytes,
        to: Revision,
        seen: Revision,
    ) -> Result<KeyWrite, Unwritten> {
        if !(1..seen).contains(&to) {
            return Err(Error::Invalid(format!("revision {to} is not one before revision {seen}")).into());
        }
        let keys = KeyRange::key(key.clone());
        let old = read_key(source, &key, to).await?;
        let now = read_key(source, &key, seen).await?;

        let changes =
            Changes::read(source, &Revisions::run(to + 1, seen), &keys, &Progress::silent()).await?;
        let trace = changes.trace(&key).unwrap_or_default();
        let versions = Versions { key, old, now, trace };
        let action = *versions.decide(&changes).first().ok_or(Unwritten::Unneeded)?;

        let step = versions.step(action, false);
        if !step.is_write() {
            return Err(left_out(action));
        }
        // To the write's condition, a key that was created and deleted since looks like one that has stayed missing.
        if has_changed_after(source, keys, seen).await? {
            return Err(Unwritten::Changed);
        }
        Ok(KeyWrite(step))
    }

    /// Sends the write once, and returns its revision.
    ///
    /// # Errors
    /// Fails if the key has changed, the lease has ended, or the call fails.
    pub async fn apply(&self, source: &Source) -> Result<Revision, Unwritten> {
        let txn = conditional(slice::from_ref(&self.0));
        match source.client.txn_with(txn, source.options.clone()).await {
            Ok(answer) if answer.result.succeeded => Ok(answer.header.revision),
            Ok(_) => Err(Unwritten::Changed),
            Err(Error::LeaseNotFound(_)) => Err(left_out(Action::LeaveExpired)),
            Err(error) => Err(error.into()),
        }
    }

    /// Finds out whether this write was applied after the revision `seen`, although its response was lost.
    ///
    /// # Errors
    /// Fails if the history cannot be read.
    pub async fn fate(&self, source: &Source, seen: Revision) -> Result<Fate, Error> {
        let now = source.touch(&KeyRange::key(self.0.key.clone()), 0).await?.revision;
        lost_write::find(source, slice::from_ref(&self.0), seen.min(now), now).await
    }
}

async fn has_changed_after(source: &Source, keys: KeyRange, seen: Revision) -> Result<bool, Error> {
    let now = source.touch(&keys, 0).await?.revision;
    let mut events = Events::new(source, Watch { start_revision: seen + 1, ..Watch::new(keys) });
    Ok(events.next_until(now).await?.is_some())
}

fn left_out(action: Action) -> Unwritten {
    reason(action).map_or(Unwritten::Changed, |reason| Unwritten::LeftOut(reason.text))
}
