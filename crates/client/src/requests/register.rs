//! `register`.

use std::time::Duration;

use bytes::Bytes;
use quorate_types::{Error, Put};

use super::answer::Answer;
use crate::{api::Api, recipes::Registration};

/// Puts a key that stays while this process runs. Returned by [`Client::register`](crate::Client::register).
///
/// Only the first put can fail the request. Later ones are retried in the background. A program that must start
/// during an outage sets a long [`timeout`](RegisterRequest::timeout).
#[must_use = "a request is sent when it is awaited"]
#[derive(Clone, Debug)]
pub struct RegisterRequest<'a, A> {
    api: &'a A,
    put: Put,
    ttl: Duration,
    timeout: Option<Duration>,
}

impl<'a, A> RegisterRequest<'a, A> {
    pub(super) fn new(api: &'a A, key: Bytes, value: Bytes) -> Self {
        RegisterRequest {
            api,
            put: Put { key, value, ..Put::default() },
            ttl: Duration::from_secs(10),
            timeout: None,
        }
    }

    /// Sets how long the key outlives a process that has died. Default: 10 s.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Keeps trying the first put for this long, for example while the cluster starts. By default, the grant of the lease
    /// and the put each have the usual timeout.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }
}

impl<'a, A: Api> IntoFuture for RegisterRequest<'a, A> {
    type Output = Result<Registration<A>, Error>;
    type IntoFuture = Answer<'a, Registration<A>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(Registration::start(self.api, self.put, self.ttl, self.timeout))
    }
}
