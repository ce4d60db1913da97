//! A put with a time to live: it grants a lease for this one key, and puts the key with that lease.

use std::{future::ready, time::Duration};

use quorate_types::{CallOptions, Error, Grant, KeyValue, LeaseId, Put, WriteAnswer, ttl_lease};
use tokio::task::coop::{consume_budget, cooperative};
use tracing::debug;

use super::{answer::Answer, steps::Steps, write::PutRequest};
use crate::{
    any_store::{AnyStore, erase},
    api::Api,
};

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
            None => put_with_ttl(erase(api), put, ttl, options),
            Some(refusal) => Box::pin(cooperative(ready(Err(refusal)))),
        }
    }
}

fn put_with_ttl(
    api: AnyStore,
    put: Put,
    ttl: Duration,
    options: CallOptions,
) -> Answer<'static, WriteAnswer<Option<KeyValue>>> {
    Box::pin(async move {
        consume_budget().await;
        let steps = Steps::begin(&api, options);
        loop {
            let lease = match grant(&api, &put.key, ttl, &steps).await {
                Err(Error::LeaseExists(_)) => continue,
                granted => granted?,
            };
            match api.put_with(Put { lease, ..put.clone() }, steps.guarded()).await {
                // The put took longer than the time to live, for example because of an election.
                Err(Error::LeaseNotFound(_)) => steps
                    .check_time(Duration::ZERO, || format!("the put to arrive within its ttl of {ttl:?}"))?,
                Err(error) if leaves_lease_unused(&error) => {
                    revoke(&api, lease, &steps).await;
                    return Err(error);
                }
                answer => return answer,
            }
        }
    })
}

/// Grants the lease. An error never has an unknown outcome, because the put has not been sent: at worst, an
/// empty lease stays until it expires.
async fn grant(api: &AnyStore, key: &[u8], ttl: Duration, steps: &Steps) -> Result<LeaseId, Error> {
    let id = ttl_lease::id_for(key, ttl, api.env().random());
    match api.grant(Grant { id, ttl, session: false }, steps.guarded()).await {
        Ok(granted) => Ok(granted.result.id),
        Err(Error::Deadline { .. }) => Err(Error::deadline("a lease for the key")),
        Err(Error::Connection { endpoint, why, .. }) => {
            Err(Error::Connection { endpoint, why, maybe_committed: false })
        }
        // The leader was lost while it had the grant.
        Err(Error::UnknownOutcome(_)) => Err(Error::NoLeader),
        Err(error) => Err(error),
    }
}

/// Whether the error of a put proves that no key has its lease. Otherwise a revocation could delete a value that
/// was written, or hit a lease with the same id in another cluster.
fn leaves_lease_unused(error: &Error) -> bool {
    !error.maybe_committed() && !matches!(error, Error::Protocol(_) | Error::WrongCluster(_))
}

async fn revoke(api: &AnyStore, lease: LeaseId, steps: &Steps) {
    if let Err(error) = api.revoke(lease, steps.unguarded()).await {
        debug!(%error, lease, "cannot revoke the lease of a refused put; it stays until it expires");
    }
}
