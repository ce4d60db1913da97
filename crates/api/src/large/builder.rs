//! Builds large responses on blocking threads, so that they delay neither small calls nor heartbeats.

use std::sync::Arc;

use futures::{
    FutureExt,
    future::{self, BoxFuture},
};
use quorate_common::work_queue::WorkQueue;
use quorate_node::Node;
use quorate_transport::CallMemory;
use tonic::Status;

/// The size of the largest protobuf message that is formatted as JSON on the runtime's thread. That takes up to a millisecond.
const INLINE_JSON_BYTES_MAX: usize = 16 << 10;

/// Runs the jobs of one call in the member's queue for large responses, which all APIs share.
#[derive(Clone)]
pub struct Builder {
    queue: Arc<WorkQueue>,
    memory: Arc<CallMemory>,
}

impl Builder {
    pub fn new(node: &Node, memory: &Arc<CallMemory>) -> Builder {
        Builder { queue: node.large_responses().clone(), memory: memory.clone() }
    }

    /// Creates a builder for a call without a member or a memory limit.
    #[cfg(test)]
    pub fn of_queue(queue: &Arc<WorkQueue>) -> Builder {
        Builder { queue: queue.clone(), memory: CallMemory::unlimited() }
    }

    pub fn memory(&self) -> &CallMemory {
        &self.memory
    }

    /// Queues a job whose input takes `bytes`. They are charged to the call until the result is taken, or until the job
    /// ends if the client has disconnected. The job's own memory needs no charge, because only a few jobs run at once.
    ///
    /// # Errors
    /// [`CallMemory::aborted`] if the port's whole budget is used.
    pub fn queue<T: Send + 'static>(
        &self,
        bytes: usize,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> BoxFuture<'static, Result<T, Status>> {
        let charge = match self.memory.charge(bytes) {
            Ok(charge) => charge,
            Err(aborted) => return future::err(aborted).boxed(),
        };

        let running = self.queue.run(move || (job(), charge));
        running
            .map(|ran| ran.map(|(built, _)| built).map_err(|panic| Status::internal(panic.to_string())))
            .boxed()
    }

    /// Runs a job that formats `bytes` of protobuf as JSON. A small one runs at once.
    pub async fn json<T: Send + 'static>(
        &self,
        bytes: usize,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        if bytes <= INLINE_JSON_BYTES_MAX {
            return Ok(job());
        }
        self.queue(bytes, job).await
    }
}
