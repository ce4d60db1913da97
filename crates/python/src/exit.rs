//! Keeps the extension usable on a thread that is exiting.
//!
//! uWSGI runs Python's exit handlers from C's `exit`, which has already destroyed the thread's local values. Tokio then
//! panics in `select!`, in a `watch` channel, and when a runtime is entered.

use std::{panic::resume_unwind, thread};

use tokio::runtime::Handle;

/// Runs `work`, on a new thread if this one has lost its local values. `work` must not take the GIL.
pub fn with_thread_locals<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    if Handle::try_current().is_err_and(|error| error.is_thread_local_destroyed()) {
        thread::scope(|scope| scope.spawn(work).join()).unwrap_or_else(|panic| resume_unwind(panic))
    } else {
        work()
    }
}
