//! A client for the etcd cluster being imported.

use std::{
    cell::Cell,
    collections::{BTreeMap, HashSet},
    pin::Pin,
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, future, stream};
use prost::Message;
use quorate_etcd_proto::{etcdserverpb as pb, mvccpb};
use quorate_types::{ClusterId, Error, KeyValue, LeaseId};
use tokio::time::sleep;
use tonic::{
    Code, Request, Status,
    client::Grpc,
    codegen::http::uri::PathAndQuery,
    metadata::MetadataValue,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

/// The number of keys per page.
const PAGE_KEYS: i64 = 200;

/// The timeout for a request to etcd.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The connect timeout, ping interval and ping timeout. Without pings, a partitioned member would
/// look like an idle cluster.
const SILENCE_MAX: Duration = Duration::from_secs(6);

/// The number of attempts per endpoint. The attempts and the pauses between them take longer than an
/// election.
const ROUNDS: usize = 5;
const RETRY_PAUSE: Duration = Duration::from_millis(300);

/// The largest answer that is accepted.
const ANSWER_BYTES_MAX: usize = 512 << 20;

/// A change to one key.
pub enum Change {
    Put(KeyValue),
    Delete(Bytes),
}

/// One page of the pairs at a revision, in key order.
pub struct Page {
    pub pairs: Vec<KeyValue>,
    pub more: bool,
}

/// The changes of each revision, in order.
pub type Revisions = Pin<Box<dyn Stream<Item = Result<(u64, Vec<Change>), Error>> + Send>>;

/// A connection to etcd that fails over between endpoints.
pub struct Source {
    channels: Vec<Channel>,
    /// The index of the channel in use.
    current: Cell<usize>,
    endpoints: String,
}

impl Source {
    /// # Errors
    /// `Invalid` if an endpoint is malformed.
    pub fn connect(endpoints: &[String]) -> Result<Source, Error> {
        let endpoint = |address: &String| {
            let uri = if address.contains("://") { address.clone() } else { format!("http://{address}") };
            let endpoint = Endpoint::from_shared(uri).map(|endpoint| {
                endpoint
                    .connect_timeout(SILENCE_MAX)
                    .http2_keep_alive_interval(SILENCE_MAX)
                    .keep_alive_timeout(SILENCE_MAX)
            });
            endpoint.map_err(|why| Error::Invalid(format!("etcd endpoint {address:?}: {why}")))
        };
        let parsed = endpoints.iter().map(endpoint).collect::<Result<Vec<_>, _>>()?;
        let channels = parsed.iter().map(Endpoint::connect_lazy).collect();
        Ok(Source { channels, current: Cell::new(0), endpoints: endpoints.join(",") })
    }

    pub async fn cluster_id(&self) -> Result<ClusterId, Error> {
        Ok(self.read_header().await?.cluster_id)
    }

    /// Returns the latest revision.
    pub async fn revision(&self) -> Result<u64, Error> {
        Ok(self.read_header().await?.revision as u64)
    }

    async fn read_header(&self) -> Result<pb::ResponseHeader, Error> {
        let request = pb::RangeRequest { key: "\0".into(), count_only: true, ..Default::default() };
        let answer: pb::RangeResponse = self.call("/etcdserverpb.KV/Range", request).await?;
        Ok(answer.header.unwrap_or_default())
    }

    /// Reads the page of pairs that follows the key `after`, at `revision`.
    pub async fn page(&self, revision: u64, after: &[u8]) -> Result<Page, Error> {
        let request = pb::RangeRequest {
            key: [after, b"\0"].concat().into(),
            range_end: "\0".into(),
            revision: revision as i64,
            limit: PAGE_KEYS,
            ..Default::default()
        };
        let answer: pb::RangeResponse = self.call("/etcdserverpb.KV/Range", request).await?;
        Ok(Page { pairs: answer.kvs.into_iter().map(pair).collect(), more: answer.more })
    }

    pub async fn leases(&self) -> Result<HashSet<LeaseId>, Error> {
        let path = "/etcdserverpb.Lease/LeaseLeases";
        let answer: pb::LeaseLeasesResponse = self.call(path, pb::LeaseLeasesRequest {}).await?;
        Ok(answer.leases.iter().map(|lease| lease.id as LeaseId).collect())
    }

    /// Returns the time to live that a lease was granted with, or `None` if the lease no longer exists.
    pub async fn lease_ttl(&self, lease: LeaseId) -> Result<Option<Duration>, Error> {
        let answer = self.lease(lease, false).await?;
        Ok((answer.ttl >= 0).then(|| Duration::from_secs(answer.granted_ttl.max(1) as u64)))
    }

    /// Lists the keys currently attached to a lease, and reads their values at `revision`. Omits keys that
    /// were not attached to the lease at that revision.
    pub async fn leased_pairs(&self, lease: LeaseId, revision: u64) -> Result<Vec<KeyValue>, Error> {
        let mut pairs = Vec::new();
        for key in self.lease(lease, true).await?.keys {
            let request = pb::RangeRequest { key, revision: revision as i64, ..Default::default() };
            let answer: pb::RangeResponse = self.call("/etcdserverpb.KV/Range", request).await?;
            pairs.extend(answer.kvs.into_iter().map(pair).filter(|pair| pair.lease == lease));
        }
        Ok(pairs)
    }

    async fn lease(&self, lease: LeaseId, keys: bool) -> Result<pb::LeaseTimeToLiveResponse, Error> {
        let request = pb::LeaseTimeToLiveRequest { id: lease as i64, keys };
        self.call("/etcdserverpb.Lease/LeaseTimeToLive", request).await
    }

    /// Watches all keys, starting at `revision`.
    pub async fn changes(&self, revision: u64) -> Result<Revisions, Error> {
        // A linearizable read fails over until it reaches a member that has a quorum. The watch then uses the
        // same member.
        self.revision().await?;
        let create = pb::WatchCreateRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            start_revision: revision as i64,
            ..Default::default()
        };
        let request = pb::watch_request::RequestUnion::CreateRequest(create);
        // Keep the request stream open, because closing it would cancel the watch.
        let requests =
            stream::iter([pb::WatchRequest { request_union: Some(request) }]).chain(stream::pending());
        let mut grpc = self.grpc().await?;
        let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
        let codec = ProstCodec::<pb::WatchRequest, pb::WatchResponse>::default();
        let mut request = Request::new(requests);
        // This makes the member cancel the watch if it loses its leader.
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        let watch = grpc.streaming(request, path, codec).await;
        let responses = watch.map_err(|status| self.failed(&status))?.into_inner();
        let endpoints = self.endpoints.clone();
        let revisions =
            responses.map_err(move |status| failed(&endpoints, &status)).and_then(move |response| {
                future::ready(match response.canceled {
                    false => Ok(stream::iter(by_revision(response.events).into_iter().map(Ok))),
                    true => Err(cancelled(&response, revision)),
                })
            });
        Ok(revisions.try_flatten().boxed())
    }

    /// Sends a read-only request, retrying on the next endpoint after a failure.
    async fn call<Q, A>(&self, path: &'static str, request: Q) -> Result<A, Error>
    where
        Q: Message + Clone + Send + Sync + 'static,
        A: Message + Default + Send + Sync + 'static,
    {
        let mut attempts_left = ROUNDS * self.channels.len();
        loop {
            let used = self.current.get();
            attempts_left -= 1;
            match self.attempt(path, request.clone()).await {
                Err(Error::Connection { .. }) if attempts_left > 0 => {
                    self.current.set((used + 1) % self.channels.len());
                    sleep(RETRY_PAUSE).await;
                }
                answer => return answer,
            }
        }
    }

    async fn attempt<Q, A>(&self, path: &'static str, request: Q) -> Result<A, Error>
    where
        Q: Message + Send + Sync + 'static,
        A: Message + Default + Send + Sync + 'static,
    {
        let mut request = Request::new(request);
        request.set_timeout(TIMEOUT);
        let path = PathAndQuery::from_static(path);
        let answer = self.grpc().await?.unary(request, path, ProstCodec::<Q, A>::default()).await;
        answer.map(tonic::Response::into_inner).map_err(|status| self.failed(&status))
    }

    async fn grpc(&self) -> Result<Grpc<Channel>, Error> {
        let mut grpc =
            Grpc::new(self.channels[self.current.get()].clone()).max_decoding_message_size(ANSWER_BYTES_MAX);
        let ready = grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()));
        ready.map_err(|status| self.failed(&status))?;
        Ok(grpc)
    }

    fn failed(&self, status: &Status) -> Error {
        failed(&self.endpoints, status)
    }
}

fn failed(endpoints: &str, status: &Status) -> Error {
    match status.code() {
        Code::OutOfRange => Error::Invalid(format!(
            "etcd has compacted revisions not yet copied ({}): delete the imported keys and start over",
            status.message()
        )),
        _ => Error::Connection {
            endpoint: format!("etcd at {endpoints}"),
            why: status.message().to_owned(),
            maybe_committed: false,
        },
    }
}

fn cancelled(response: &pb::WatchResponse, requested: u64) -> Error {
    match response.compact_revision {
        0 => Error::NotReady(format!("etcd cancelled the watch: {}", response.cancel_reason)),
        compacted => Error::Compacted { requested, compacted: compacted as u64 },
    }
}

/// Groups events by revision. If a revision changes a key several times, only the last change is kept.
fn by_revision(events: Vec<mvccpb::Event>) -> Vec<(u64, Vec<Change>)> {
    let mut revisions: BTreeMap<u64, BTreeMap<Bytes, Change>> = BTreeMap::new();
    for event in events {
        let is_delete = event.r#type() == mvccpb::event::EventType::Delete;
        let kv = event.kv.unwrap_or_default();
        let (revision, key) = (kv.mod_revision as u64, kv.key.clone());
        let change = if is_delete { Change::Delete(kv.key) } else { Change::Put(pair(kv)) };
        revisions.entry(revision).or_default().insert(key, change);
    }
    let changes = |changes: BTreeMap<Bytes, Change>| changes.into_values().collect();
    revisions.into_iter().map(|(revision, of_keys)| (revision, changes(of_keys))).collect()
}

fn pair(kv: mvccpb::KeyValue) -> KeyValue {
    let [create_revision, mod_revision, version, lease] =
        [kv.create_revision, kv.mod_revision, kv.version, kv.lease].map(|number| number as u64);
    KeyValue { key: kv.key, value: kv.value, create_revision, mod_revision, version, lease }
}
