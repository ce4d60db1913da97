//! `ready`: waits until a linearizable read succeeds.

use std::time::Duration;

use quorate_types::{CallOptions, Consistency, Error, KeyRange, Range, Refusal};
use tokio::time::timeout;

use super::answer::Answer;
use crate::{api::Api, backend::SharedBackend, recipes::backoff::Backoff};

/// Waits until the cluster serves requests. Returned by [`Client::ready`](crate::Client::ready).
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use std::time::Duration;
/// store.ready().timeout(Duration::from_secs(30)).await?;
/// # Ok(()) }
/// ```
#[must_use = "a request is sent when it is awaited"]
#[derive(Clone, Debug)]
pub struct ReadyRequest<'a, A> {
    api: &'a A,
    timeout: Duration,
}

impl<'a, A> ReadyRequest<'a, A> {
    pub(super) fn new(api: &'a A) -> Self {
        ReadyRequest { api, timeout: Duration::MAX }
    }

    /// Fails with [`Error::Deadline`] after this time. The error names what kept the cluster from being ready.
    /// Default: no limit.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }
}

impl<'a, A: Api> IntoFuture for ReadyRequest<'a, A> {
    type Output = Result<(), Error>;
    type IntoFuture = Answer<'a, ()>;

    fn into_future(self) -> Self::IntoFuture {
        wait_within(self.api.shared_backend(), self.timeout)
    }
}

fn wait_within(api: SharedBackend, limit: Duration) -> Answer<'static, ()> {
    Box::pin(async move {
        // An attempt must end before the request does, or its error could not be reported.
        let attempt_time = api.timeout(None).min(limit / 2);
        let mut cause = None;
        let waited = timeout(limit, wait(&api, attempt_time, &mut cause)).await;
        let cause = cause.map(|cause| format!(" ({cause})")).unwrap_or_default();
        waited.unwrap_or_else(|_| Err(Error::deadline(format!("the cluster to be ready{cause}"))))
    })
}

/// Probes until that succeeds or fails for good. `cause` holds the error of the last attempt.
async fn wait(api: &SharedBackend, attempt_time: Duration, cause: &mut Option<Error>) -> Result<(), Error> {
    let mut backoff = Backoff::default();
    while let Err(error) = probe(api, attempt_time).await {
        *cause = Some(error.clone());
        backoff.pause_after(api, error).await?;
    }
    Ok(())
}

async fn probe(api: &SharedBackend, time: Duration) -> Result<(), Error> {
    let range = Range { count_only: true, ..Range::new(KeyRange::key("/")) };
    let options = CallOptions { timeout: Some(time), ..CallOptions::default() };
    match api.range_with(range, Consistency::default(), options).await {
        // Permissions are checked against the state that is read, so this answer proves as much as a count.
        Err(error) if error.refusal() != Some(Refusal::PermissionDenied) => return Err(error),
        _ => {}
    }
    match api.confirm_ready() {
        true => Ok(()),
        false => Err(Error::NotReady("it is starting or stopping".into())),
    }
}
