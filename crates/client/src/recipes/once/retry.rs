//! The loop in which a job waits to read or write its record.

use quorate_types::Error;

use crate::{
    backend::SharedBackend,
    recipes::{acquire::Interruptions, backoff::Backoff},
};

/// Repeats `call` for as long as `may_retry` accepts its error. `report` receives the first error of each cause.
pub(super) async fn retry<T, F: Future<Output = Result<T, Error>>>(
    store: &SharedBackend,
    call: impl Fn() -> F,
    may_retry: impl Fn(&Error) -> bool,
    mut report: impl FnMut(&Error),
) -> Result<T, Error> {
    let mut backoff = Backoff::default();
    let mut interruptions = Interruptions::default();

    loop {
        let error = match call().await {
            Err(error) if may_retry(&error) => error,
            outcome => return outcome,
        };

        if interruptions.is_change(Err(&error)) {
            report(&error);
        }
        backoff.pause(store, &error).await?;
    }
}
