//! The steps that all reads share: admission, and the proof of the consistency level.

use futures::future::BoxFuture;
use quorate_types::{Consistency, Error, Evidence, Level};
use tokio::task::unconstrained;

use crate::{Node, admission::Permit, call::Call};

impl Node {
    /// Admits a read, and proves its consistency level.
    pub(crate) async fn admit_and_prove(
        &self,
        consistency: Consistency,
        call: &mut Call,
    ) -> Result<(Permit, Evidence), Error> {
        if self.patience.waits() {
            // Boxed so that it does not inflate the future of every client's read.
            let proof = Box::pin(self.prove_despite_outage(consistency, call)).await?;
            return Ok((self.inner.admission.read_or_queue(call).await?, proof));
        }

        let permit = unconstrained(self.inner.admission.read_or_queue(call)).await?;
        Ok((permit, unconstrained(self.inner.reads.prove_level(consistency, call)).await?))
    }

    /// Proves the level of one of the program's reads. It holds no read permit, because the reads that need no leader would
    /// queue behind it in an outage.
    pub(super) async fn prove_despite_outage(
        &self,
        consistency: Consistency,
        call: &Call,
    ) -> Result<Evidence, Error> {
        let attempt = || async move {
            let proved = match consistency.level {
                Level::Log => self.prove_by_log(consistency, call.clone()).await,
                _ => unconstrained(self.inner.reads.prove_level(consistency, call)).await,
            };
            match proved {
                // A follower refuses this level in a healthy cluster too, so the refusal is an answer.
                Err(Error::NotLeader { leader: Some(_) }) if consistency.level == Level::LeaderLocal => {
                    Ok(proved)
                }
                proved => proved.map(Ok),
            }
        };
        self.outlast(call, attempt).await?
    }

    /// Commits the marker of a `log` read. That is a write, so it takes a write's permit, and runs in a task.
    fn prove_by_log(
        &self,
        consistency: Consistency,
        mut call: Call,
    ) -> BoxFuture<'static, Result<Evidence, Error>> {
        self.in_task(move |node| async move {
            let _permit = node.inner.admission.write_or_queue(&mut call).await?;
            node.inner.reads.prove_level(consistency, &call).await
        })
    }
}
