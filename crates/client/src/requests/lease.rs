//! `lease`.

use std::time::Duration;

use quorate_types::{CallOptions, Error};

use super::answer::Answer;
use crate::{api::Api, recipes::KeptLease};

/// Grants a lease and keeps it alive. Returned by [`Client::lease`](crate::Client::lease).
#[must_use = "a request is sent when it is awaited"]
#[derive(Clone, Debug)]
pub struct LeaseRequest<'a, A> {
    api: &'a A,
    ttl: Duration,
    options: CallOptions,
}

impl<'a, A> LeaseRequest<'a, A> {
    call_methods!();

    pub(super) fn new(api: &'a A, ttl: Duration) -> Self {
        LeaseRequest { api, ttl, options: CallOptions::default() }
    }
}

impl<'a, A: Api> IntoFuture for LeaseRequest<'a, A> {
    type Output = Result<KeptLease<A>, Error>;
    type IntoFuture = Answer<'a, KeptLease<A>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(KeptLease::grant(self.api, self.ttl, self.options))
    }
}
