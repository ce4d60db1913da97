//! Ends a native watch that starts beyond the cluster's next revision. Such a revision comes from a cluster that was
//! rebuilt or restored, so the watch would stay silent while it misses changes.
//!
//! This member may merely lag, so only a linearizable read counts as proof. Without a quorum, the watch goes on.

use std::{future::pending, time::Duration};

use futures::{FutureExt, StreamExt, stream};
use quorate_types::{Error, Revision};
use tokio::time::{sleep, timeout};

use super::watches::WatchOutputs;
use crate::Node;

/// How long the start of a watch waits for the proof, so that the request itself can fail. A client takes a much longer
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

        let mut proof = self.clone().prove_future(start).boxed();
        let checked = async move {
            if let Ok(error) = timeout(START_DELAY_MAX, &mut proof).await {
                return stream::iter([Err(error)]).boxed();
            }

            let later = stream::unfold(Some((proof, outputs)), async |state| {
                let (mut proof, mut outputs) = state?;
                tokio::select! {
                    biased;
                    error = &mut proof => Some((Err(error), None)),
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

    /// Resolves if this member is still behind `start` after it has caught up with the leader. Otherwise it never does.
    async fn prove_future(self, start: Revision) -> Error {
        while self.future_error(start).is_some() {
            // The read holds a permit, so it must not depend on a client that polls its stream.
            let node = self.inner.clone();
            let read =
                async move { node.reads.catch_up_with_leader(&node.base.begin_internal(READ_TIMEOUT)).await };

            match quorate_common::task::in_task(read.boxed()).await.map(|()| self.future_error(start)) {
                Ok(Some(error)) => return error,
                Ok(None) => break,
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
        pending().await
    }
}
