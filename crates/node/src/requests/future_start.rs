//! Ends a native watch that starts beyond the cluster's next revision. Such a revision comes from a cluster that was
//! rebuilt or restored, so the watch would stay silent while it misses changes.
//!
//! This member may merely lag, so only a linearizable read counts as proof. Without a quorum, the watch goes on.

use std::time::Duration;

use futures::{FutureExt, StreamExt, stream};
use quorate_types::{Error, Revision};
use tokio::time::{sleep, timeout};

use super::watches::WatchOutputs;
use crate::Node;

/// The longest time that the start of a watch waits for the proof, so that the request itself can fail. A client takes a much longer
/// silence for a failure of this member.
const START_DELAY_MAX: Duration = Duration::from_millis(150);

/// The timeout of a read, and the pause after one has failed.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

impl Node {
    /// Ends `outputs` with `FutureRevision` once it is certain that the revision before `start` does not exist yet.
    pub(super) fn fail_if_in_future(&self, start: Revision, outputs: WatchOutputs) -> WatchOutputs {
        if self.future_error(start).is_none() {
            return outputs;
        }

        let mut proof = self.clone().prove_future(start).boxed().fuse();
        let checked = async move {
            match timeout(START_DELAY_MAX, &mut proof).await {
                Ok(Some(error)) => return stream::iter([Err(error)]).boxed(),
                Ok(None) => return outputs,
                Err(_) => {}
            }

            let later = stream::unfold(Some((proof, outputs)), async |state| {
                let (mut proof, mut outputs) = state?;
                tokio::select! {
                    biased;
                    Some(error) = &mut proof => Some((Err(error), None)),
                    output = outputs.next() => Some((output?, Some((proof, outputs)))),
                }
            });
            later.boxed()
        };
        checked.flatten_stream().boxed()
    }

    /// Returns the error for a watch from `start`, if this member's state is too old for it.
    fn future_error(&self, start: Revision) -> Option<Error> {
        let current = self.inner.state.view().revision;
        (start > current + 1).then_some(Error::FutureRevision { requested: start, current })
    }

    /// Returns an error if this member is still behind `start` after it has caught up with the leader, and `None` as soon as
    /// it is no longer behind.
    async fn prove_future(self, start: Revision) -> Option<Error> {
        while self.future_error(start).is_some() {
            // The read holds a permit, so it must not depend on a client that polls its stream.
            let node = self.inner.clone();
            let catch_up = async move {
                let call = node.base.begin_internal(READ_TIMEOUT);
                tokio::select! {
                    biased;
                    Ok(()) = node.applied.wait_for_revision(start - 1, &call) => Ok(()),
                    read = node.reads.catch_up_with_leader(&call) => read,
                }
            };

            match quorate_common::task::in_task(catch_up.boxed()).await {
                Ok(()) => return self.future_error(start),
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
        None
    }
}
