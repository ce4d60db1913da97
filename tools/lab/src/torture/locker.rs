//! Takes a lock in each of the ways that users can. `quorate torture` and the simulator use all of them on
//! the same names.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{Stream, TryStreamExt, future::ready};
use http::uri::PathAndQuery;
use quorate_client::{
    Client,
    api::AuthApi,
    pb::v1::{self, lock_acquire_response::Progress, lock_client::LockClient},
    recipes::lock,
};
use quorate_common::{
    env::Net,
    pb::{
        convert::{RequestKind, from_status, required},
        metadata::AUTHORIZATION,
    },
};
use quorate_etcd_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use quorate_types::{
    Acquire, CallOptions, Error, Guard, Header, Held, LeaseId, LockMode, LockProgress, Refusal,
};
use rand::{Rng, RngExt};
use tokio::time::timeout;
use tonic::{Request, Response, Status, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

/// A way to take a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockApi {
    /// The recipe of the Rust client, which runs in the client and chooses the members itself.
    Recipe,
    /// `quorate.v1.Lock`, which runs the recipe on a member.
    Service,
    /// etcd's `v3lockpb.Lock`.
    Etcd,
}

impl LockApi {
    /// All ways.
    pub const ALL: &[LockApi] = &[LockApi::Recipe, LockApi::Service, LockApi::Etcd];

    /// Chooses one of them at random.
    pub fn draw(rng: &mut impl Rng) -> LockApi {
        LockApi::ALL[rng.random_range(0..LockApi::ALL.len())]
    }
}

/// The number of members that [`Locker::acquire_anywhere`] asks, one after another.
const ATTEMPTS: usize = 4;

/// The longest wait of a client that abandons its call, in milliseconds.
const IMPATIENCE_MAX_MS: u64 = 300;

/// Takes and releases one lock, through one API. Each call to a service has its own connection, so a call
/// that is dropped looks like a client that hangs up.
#[derive(Clone)]
pub struct Locker {
    client: Client,
    net: Arc<dyn Net>,
    api: LockApi,
    name: Bytes,
}

impl Locker {
    /// Creates a locker for the exclusive lock `name`. The services are dialled through `net`.
    pub fn new(client: Client, net: Arc<dyn Net>, api: LockApi, name: &str) -> Locker {
        Locker { client, net, api, name: Bytes::copy_from_slice(name.as_bytes()) }
    }

    /// Waits for the lock like a client that fails over: after an error, or after `patience`, it hangs up and
    /// asks the next of `endpoints` with the same lease. One in three calls is abandoned much earlier.
    ///
    /// # Errors
    /// `UnknownOutcome` if no attempt succeeds, because the lease may still be in the queue.
    pub async fn acquire_anywhere(
        &self,
        endpoints: &[String],
        lease: LeaseId,
        patience: Duration,
        rng: &mut impl Rng,
    ) -> Result<Held, Error> {
        let mut why = "the lock was not granted in time".to_owned();
        let first = rng.random_range(0..endpoints.len());

        for endpoint in endpoints.iter().cycle().skip(first).take(ATTEMPTS) {
            let limit = if rng.random_ratio(1, 3) {
                Duration::from_millis(rng.random_range(0..IMPATIENCE_MAX_MS))
            } else {
                patience
            };

            match timeout(limit, self.acquire(endpoint, lease)).await {
                Ok(Ok(held)) => return Ok(held),
                Ok(Err(error)) => why = error.to_string(),
                Err(_) => {}
            }
        }
        Err(Error::UnknownOutcome(why))
    }

    /// Waits for the lock at the member `endpoint`, without a deadline.
    ///
    /// # Errors
    /// Fails if the lease ends, or the member cannot serve the call.
    pub async fn acquire(&self, endpoint: &str, lease: LeaseId) -> Result<Held, Error> {
        match self.api {
            LockApi::Recipe => self.acquire_by_recipe(lease).await,
            LockApi::Service => self.acquire_by_service(endpoint, lease).await,
            LockApi::Etcd => self.acquire_by_etcd(endpoint, lease).await,
        }
    }

    async fn acquire_by_recipe(&self, session: LeaseId) -> Result<Held, Error> {
        let request =
            Acquire { name: self.name.clone(), session, mode: LockMode::Exclusive, value: "".into() };
        let waiter = lock::acquire(&self.client, request, CallOptions::default()).await?;
        first(waiter.into_stream().try_filter_map(|progress| match progress {
            LockProgress::Granted(held) => ready(Ok(Some(held))),
            LockProgress::Queued { .. } => ready(Ok(None)),
        }))
        .await
    }

    async fn acquire_by_service(&self, endpoint: &str, session_id: LeaseId) -> Result<Held, Error> {
        let mode = Some(LockMode::Exclusive.into());
        let request = v1::LockAcquireRequest { name: self.name.clone(), session_id, mode, value: "".into() };
        let mut service = LockClient::new(self.channel(endpoint)?);
        let request = self.request(request).await?;
        let updates = service.acquire(request).await.map_err(failed(endpoint))?.into_inner();

        let grants = updates.map_err(failed(endpoint)).try_filter_map(|update| match update.progress {
            Some(Progress::Granted(held)) => ready(Ok(Some((held, update.header)))),
            _ => ready(Ok(None)),
        });
        let (v1::Held { owner_key, fencing_token }, header) = first(grants).await?;
        Ok(Held { owner_key, fencing_token, header: required("header", header)?.into() })
    }

    async fn acquire_by_etcd(&self, endpoint: &str, lease: LeaseId) -> Result<Held, Error> {
        let request = LockRequest { name: self.name.clone(), lease: lease as i64 };
        let response = self.call_etcd(endpoint, "/v3lockpb.Lock/Lock", request).await?;

        let token = response.metadata().get("quorate-fencing-token");
        let fencing_token = required("token", token.and_then(|token| token.to_str().ok()?.parse().ok()))?;

        let LockResponse { header, key } = response.into_inner();
        let header = required("header", header)?;
        let (member_id, term, revision) = (header.member_id, header.raft_term, header.revision as u64);
        let header = Header { cluster_id: header.cluster_id, member_id, term, revision, ..Header::default() };
        Ok(Held { owner_key: key, fencing_token, header })
    }

    /// Releases the lock at the member `endpoint`. Returns the header of the write that deleted the entry.
    /// etcd's API has none, because it also succeeds if the entry was gone.
    ///
    /// # Errors
    /// `LockLost` from the native APIs if the entry was gone; `Deadline` after `limit`.
    pub async fn release(
        &self,
        endpoint: &str,
        guard: Guard,
        limit: Duration,
    ) -> Result<Option<Header>, Error> {
        let late = |_| Error::Deadline { waiting_for: "the release".into(), maybe_committed: true };
        let releasing = async {
            match self.release_by_api(endpoint, guard.clone()).await {
                // The token was voided. The client replaces it only when a call of its own is refused.
                Err(error)
                    if self.api == LockApi::Service && error.refusal() == Some(Refusal::InvalidToken) =>
                {
                    self.client.auth_status(CallOptions::default()).await?;
                    self.release_by_api(endpoint, guard).await
                }
                released => released,
            }
        };

        timeout(limit, releasing).await.map_err(late)?
    }

    async fn release_by_api(&self, endpoint: &str, guard: Guard) -> Result<Option<Header>, Error> {
        match self.api {
            LockApi::Recipe => {
                Ok(Some(lock::release(&self.client, guard, CallOptions::default()).await?.header))
            }
            LockApi::Service => {
                let Guard { owner_key, fencing_token } = guard;
                let request = v1::LockReleaseRequest { owner_key, fencing_token, write_options: None };
                let mut service = LockClient::new(self.channel(endpoint)?);
                let released = service.release(self.request(request).await?).await;
                Ok(released.map_err(failed(endpoint))?.into_inner().header.map(Header::from))
            }
            LockApi::Etcd => {
                let request = UnlockRequest { key: guard.owner_key };
                self.call_etcd::<_, UnlockResponse>(endpoint, "/v3lockpb.Lock/Unlock", request).await?;
                Ok(None)
            }
        }
    }

    /// Calls a method of etcd's API, for which no clients are generated.
    async fn call_etcd<Q, A>(
        &self,
        endpoint: &str,
        method: &'static str,
        request: Q,
    ) -> Result<Response<A>, Error>
    where
        Q: prost::Message + 'static,
        A: prost::Message + Default + 'static,
    {
        let mut grpc = Grpc::new(self.channel(endpoint)?);
        grpc.ready().await.map_err(|error| Error::NotReady(error.to_string()))?;

        let method = PathAndQuery::from_static(method);
        let answer = grpc.unary(self.request(request).await?, method, ProstCodec::default()).await;
        // etcd's status codes do not say whether a write was applied.
        answer.map_err(|status| Error::UnknownOutcome(status.message().to_owned()))
    }

    /// Wraps a message in a request with the client's token.
    async fn request<M>(&self, message: M) -> Result<Request<M>, Error> {
        let mut request = Request::new(message);
        if let Some(token) = self.client.token().await?.and_then(|token| token.expose().parse().ok()) {
            request.metadata_mut().insert(AUTHORIZATION, token);
        }
        Ok(request)
    }

    fn channel(&self, endpoint: &str) -> Result<Channel, Error> {
        self.net.clone().channel(endpoint).map_err(Error::Invalid)
    }
}

async fn first<T>(grants: impl Stream<Item = Result<T, Error>>) -> Result<T, Error> {
    let ended = || Error::UnknownOutcome("the call ended without a grant".to_owned());
    std::pin::pin!(grants).try_next().await?.ok_or_else(ended)
}

fn failed(endpoint: &str) -> impl Fn(Status) -> Error {
    move |status| from_status(&status, endpoint, RequestKind::Write)
}
