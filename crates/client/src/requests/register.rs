//! `register`.

use std::time::Duration;

use bytes::Bytes;
use quorate_types::{Error, Put};

use super::answer::Answer;
use crate::{api::Api, recipes::Registration};

/// Puts a key that stays while this process runs. Returned by [`Client::register`](crate::Client::register).
///
/// Only the first put can fail the request. Later ones are retried in the background. A program that must start
/// during an outage awaits `ready()` first.
#[must_use = "a request is sent when it is awaited"]
#[derive(Clone, Debug)]
pub struct RegisterRequest<'a, A> {
    api: &'a A,
    put: Put,
    ttl: Duration,
}

impl<'a, A> RegisterRequest<'a, A> {
    #[doc(hidden)]
    pub fn new(api: &'a A, key: Bytes, value: Bytes) -> Self {
        RegisterRequest { api, put: Put { key, value, ..Put::default() }, ttl: Duration::from_secs(10) }
    }

    /// Sets how long the key outlives a process that has died. Default: 10 s.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }
}

impl<'a, A: Api> IntoFuture for RegisterRequest<'a, A> {
    type Output = Result<Registration<A>, Error>;
    type IntoFuture = Answer<'a, Registration<A>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(Registration::start(self.api, self.put, self.ttl))
    }
}
