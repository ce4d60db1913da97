//! Blocking work, such as disk access, outside the async tasks.

use std::panic::{AssertUnwindSafe, catch_unwind};

use futures::{
    TryFutureExt,
    future::{Either, MapErr, Ready, ready},
};
use quorate_types::error::panic_text;
use tokio::task::{JoinError, JoinHandle, spawn_blocking};

use super::simulation::is_simulated;

/// Runs `work` on a thread where it may block. The work starts immediately and runs to completion, even if
/// the returned future is dropped. In a simulation, `work` runs before this function returns, and takes no
/// simulated time.
pub fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    if is_simulated() {
        let done = catch_unwind(AssertUnwindSafe(work));
        return Either::Right(ready(done.map_err(|panic| BlockingError(panic_text(&*panic).to_owned()))));
    }
    // With the box, tokio's machinery is compiled once for each result type instead of once for each caller.
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
    Either::Left(spawn_blocking(work).map_err(|error| BlockingError(error.to_string())))
}

/// A future for the result of [`blocking`] work. The work runs on another thread; in a simulation, the future
/// is ready immediately.
pub type Blocking<T> =
    Either<MapErr<JoinHandle<T>, fn(JoinError) -> BlockingError>, Ready<Result<T, BlockingError>>>;

/// The work panicked, or the runtime shut down before the work finished.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct BlockingError(String);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::simulate;

    #[tokio::test]
    async fn a_panic_becomes_an_error() {
        for simulated in [false, true] {
            simulate(simulated.then_some(1));
            assert_eq!(blocking(|| 7).await.expect("a result"), 7);
            let error = blocking(|| panic!("{} broke", "it")).await.expect_err("no result").to_string();
            assert!(error.contains("it broke") || error.contains("panic"), "{error}");
        }
        simulate(None);
    }
}
