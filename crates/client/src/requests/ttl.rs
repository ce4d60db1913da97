//! The request for a put with a time to live.

use std::{future::ready, time::Duration};

use quorate_types::{CallOptions, Error, Grant, KeyValue, LeaseId, Put, WriteAnswer};
use tokio::task::coop::{consume_budget, cooperative};
use tracing::debug;

use super::{
    answer::Answer,
    steps::Steps,
    ttl_put::{TtlPut, put_with_ttl},
    write::PutRequest,
};
use crate::{api::Api, backend::SharedBackend};

/// Sets a key that expires. Returned by [`PutRequest::ttl`].
///
/// ```no_run
/// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
/// # use std::time::Duration;
/// let request = store.put("reservations/42", "ann").ttl(Duration::from_secs(600));
/// let replaced = request.prev_kv().timeout(Duration::from_secs(1)).await?.result;
/// # Ok(()) }
/// ```
#[must_use = "a request is sent when it is awaited"]
#[derive(Clone, Debug)]
pub struct TtlPutRequest<'a, A> {
    api: &'a A,
    put: Put,
    ttl: Duration,
    options: CallOptions,
    /// Why the request fails without being sent.
    refusal: Option<Error>,
}

impl<'a, A> PutRequest<'a, A> {
    /// Deletes the key once `ttl` has passed since the request began, or a little later. A later put of the key
    /// replaces the time, or removes it if that put has none. An `update` keeps it.
    ///
    /// The key gets a lease of its own, which costs a second write, and ends when the key leaves it.
    /// Unless configured otherwise, members accept
    /// values from 500 ms to 285 years. Cannot be combined with [`lease`](Self::lease).
    ///
    /// ```no_run
    /// # async fn example(store: &quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// # use std::time::Duration;
    /// store.put("reservations/42", "ann").ttl(Duration::from_secs(600)).await?;
    /// # Ok(()) }
    /// ```
    pub fn ttl(self, ttl: Duration) -> TtlPutRequest<'a, A> {
        let PutRequest { api, write: put, options, refusal } = self;
        let conflict = || Error::Invalid("a put cannot have both a ttl and a lease: omit one of them".into());
        let refusal = refusal.or_else(|| (put.lease != 0).then(conflict));
        TtlPutRequest { api, put, ttl, options, refusal }
    }
}

impl<A> TtlPutRequest<'_, A> {
    call_methods!();
    guard_method!();

    /// Returns the replaced pair as the result. Without this, the result is always `None`.
    pub fn prev_kv(mut self) -> Self {
        self.put.prev_kv = true;
        self
    }
}

impl<'a, A: Api> IntoFuture for TtlPutRequest<'a, A> {
    type Output = Result<WriteAnswer<Option<KeyValue>>, Error>;
    type IntoFuture = Answer<'a, WriteAnswer<Option<KeyValue>>>;

    fn into_future(self) -> Self::IntoFuture {
        let TtlPutRequest { api, put, ttl, options, refusal } = self;
        match refusal {
            None => send(api.shared_backend(), put, ttl, options),
            Some(refusal) => Box::pin(cooperative(ready(Err(refusal)))),
        }
    }
}

fn send(
    api: SharedBackend,
    put: Put,
    ttl: Duration,
    options: CallOptions,
) -> Answer<'static, WriteAnswer<Option<KeyValue>>> {
    Box::pin(async move {
        consume_budget().await;
        let steps = Steps::begin(&api, options);
        let calls = StoreCalls { api, put, ttl, steps };
        put_with_ttl(&calls, &calls.put.key, ttl).await
    })
}

/// The calls of a put through a client or an embedded member.
struct StoreCalls {
    api: SharedBackend,
    put: Put,
    ttl: Duration,
    steps: Steps,
}

impl TtlPut for StoreCalls {
    type Answer = WriteAnswer<Option<KeyValue>>;

    fn random(&self) -> u64 {
        self.api.env().random()
    }

    async fn grant(&self, grant: Grant) -> Result<LeaseId, Error> {
        Ok(self.api.grant(grant, self.steps.guarded()).await?.result.id)
    }

    async fn put(&self, lease: LeaseId) -> Result<Self::Answer, Error> {
        self.api.put_with(Put { lease, ..self.put.clone() }, self.steps.guarded()).await
    }

    async fn revoke(&self, lease: LeaseId) {
        if let Err(error) = self.api.revoke(lease, self.steps.unguarded()).await {
            debug!(%error, lease, "cannot revoke the lease of a refused put; it stays until it expires");
        }
    }

    fn check_time(&self) -> Result<(), Error> {
        self.steps
            .check_time(Duration::ZERO, || format!("the put to arrive within its ttl of {:?}", self.ttl))
    }
}
