//! Reads one key for the embedding program without a task, which would cost more than the read. That is safe, because such a
//! get holds nothing while it waits for its proof.

use quorate_store::state;
use quorate_types::{CallOptions, Consistency, Error, Level, Range, RangeAnswer};
use tokio::task::unconstrained;

use super::{Embedded, read_patience, retry::Kind};
use crate::call::Call;

impl Embedded {
    /// Whether a read can be expected to wait only once, for its proof. A further step, such as a slow read or another
    /// attempt, needs a task, or it would not begin while the program does not poll the read. So does the write of `log`.
    pub(super) fn is_one_step(&self, range: &Range, level: Level) -> bool {
        let node = &self.node;
        let is_healthy = || node.inner.base.lifecycle.is_ready() && !node.is_contact_overdue();
        range.keys.single().is_some()
            && level != Level::Log
            && !node.inner.state.has_slow_reads()
            && is_healthy()
    }

    pub(super) async fn get(
        &self,
        range: Range,
        consistency: Consistency,
        options: CallOptions,
    ) -> Result<RangeAnswer, Error> {
        let node = &self.node;
        let mut call = Call { patience: read_patience(consistency.level), ..node.enter(options).await? };
        state::validate_range(&range, node.limits())?;

        let prove = || unconstrained(node.inner.reads.prove_level(consistency, &call));
        let proof = self.retry(Kind::Read(consistency.level), &call, prove).await?.output;

        if node.inner.state.is_cheap(&range) {
            let _permit = node.inner.admission.urgent_read(&call)?;
            return node.answer_range(&range, node.inner.reads.read_at_once(&range)?, proof, call);
        }

        self.in_task(move |Embedded { node }| async move {
            let permit = node.inner.admission.read_or_queue(&mut call).await?;
            let read = node.inner.reads.read_range(&range, &permit, &call).await?;
            node.answer_range(&range, read, proof, call)
        })
        .await
    }
}
