//! `leader`.

use bytes::Bytes;
use quorate_types::{CallOptions, ElectionLeader, Error};

use super::answer::Answer;
use crate::{api::Api, recipes::election};

/// Reads the leader of an election. Returned by [`Client::leader`](crate::Client::leader).
#[must_use = "a request is sent when it is awaited"]
#[derive(Clone, Debug)]
pub struct LeaderRequest<'a, A> {
    api: &'a A,
    name: Bytes,
    options: CallOptions,
}

impl<'a, A> LeaderRequest<'a, A> {
    call_methods!();

    pub(super) fn new(api: &'a A, name: Bytes) -> Self {
        LeaderRequest { api, name, options: CallOptions::default() }
    }
}

impl<'a, A: Api> IntoFuture for LeaderRequest<'a, A> {
    type Output = Result<ElectionLeader, Error>;
    type IntoFuture = Answer<'a, ElectionLeader>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { election::leader(self.api, &self.name, self.options).await })
    }
}
