//! Reads from this member's state. A large read runs on a blocking thread, so that it delays no small one.

use std::sync::Arc;

use quorate_store::state::{ReadError, StateReader, View};
use quorate_types::{Error, Range, RangeResult};

use super::Reads;
use crate::{
    admission::{Permit, ReadQueue},
    call::Call,
};

impl Reads {
    /// Reads a range from the local state. Returns the pairs and the state's position at the same instant.
    pub async fn read_range(
        &self,
        range: &Range,
        permit: &Permit,
        call: &Call,
    ) -> Result<(RangeResult, View), Error> {
        call.check_time("the read to start")?;
        if self.state.is_cheap(range) {
            return self.read_at_once(range);
        }
        let queue = if range.keys.single().is_some() { ReadQueue::Point } else { ReadQueue::Large };
        let (range, limits) = (range.clone(), self.base.config.limits.clone());
        // Boxed so that it does not inflate the future of every read.
        Box::pin(self.read_slowly(queue, permit.clone(), call, move |state, is_cancelled| {
            state.cancellable_range(&range, &limits, is_cancelled)
        }))
        .await
    }

    /// Reads a [cheap](StateReader::is_cheap) range on this thread.
    pub fn read_at_once(&self, range: &Range) -> Result<(RangeResult, View), Error> {
        self.state.range(range, &self.base.config.limits).map_err(|error| self.base.unreadable(error))
    }

    /// Runs `read` on a blocking thread when it is the client's turn. Its second argument tells it whether the
    /// call has been cancelled or has timed out.
    pub async fn read_slowly<T: Send + 'static>(
        &self,
        queue: ReadQueue,
        permit: Permit,
        call: &Call,
        read: impl FnOnce(&StateReader, &dyn Fn() -> bool) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, Error> {
        let (state, waiting) = (self.state.clone(), Arc::new(()));
        let caller = Arc::downgrade(&waiting);
        let read = move || read(&state, &|| caller.strong_count() == 0);
        let reading = self.admission.start_read(queue, permit, call.deadline, read).await?;
        call.within("the data to be read", reading).await??.map_err(|error| self.base.unreadable(error))
    }
}
