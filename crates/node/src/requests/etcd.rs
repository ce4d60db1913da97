//! Requests that only clients of the etcd API send, and the import of their data.

use futures::future::BoxFuture;
use quorate_store::state::{Import, Operation, Outcome, SetAlarm};
use quorate_types::{
    Alarm, CallOptions, Error, Grant, Granted, NodeId, Revision, WriteAnswer, WriteEvidence,
};

use super::lease_ids::Requester;
use crate::Node;

impl Node {
    /// Grants a lease. Unlike native clients, etcd clients expect ids with 16 hexadecimal digits.
    pub async fn etcd_grant(
        &self,
        grant: Grant,
        options: CallOptions,
    ) -> Result<WriteAnswer<Granted>, Error> {
        self.grant_for(Requester::Etcd, grant, options).await
    }

    /// Writes pairs from another store with their own revisions and versions.
    pub fn import(
        &self,
        import: Import,
        options: CallOptions,
    ) -> BoxFuture<'_, Result<WriteAnswer<()>, Error>> {
        Box::pin(async move {
            self.write(Operation::Import(import), options, |outcome| {
                (outcome == Outcome::Marker).then_some(())
            })
            .await
        })
    }

    /// Raises or clears an alarm for a member.
    pub fn set_alarm(
        &self,
        set: SetAlarm,
        options: CallOptions,
    ) -> BoxFuture<'_, Result<WriteAnswer<()>, Error>> {
        Box::pin(async move {
            self.write(Operation::SetAlarm(set), options, |outcome| match outcome {
                Outcome::SetAlarm => Some(()),
                _ => None,
            })
            .await
        })
    }

    /// The active alarms, according to this member's state.
    pub fn alarms(&self) -> Vec<(Alarm, NodeId)> {
        self.inner.state.alarms()
    }

    /// The oldest revision that this member can read.
    pub fn compact_revision(&self) -> Revision {
        self.inner.state.view().compact_revision
    }

    /// Whether a compaction that has just succeeded found its revision already compacted. False if this member
    /// has not applied its log entry.
    pub fn is_repeated_compaction(&self, write: &WriteEvidence) -> bool {
        self.inner.state.is_repeated_compaction(write.log_index)
    }
}
