//! Sends a call to one of etcd's members, and decides what its failure means.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::Stream;
use http::uri::PathAndQuery;
use prost::Message;
use quorate_client::TlsFiles;
use quorate_etcd_proto::etcdserverpb::ResponseHeader;
use quorate_types::{Error, Header, NodeId, WriteAnswer, WriteEvidence, input::Address};
use tokio::time::timeout;
use tonic::{
    Request, Status, Streaming,
    client::Grpc,
    metadata::MetadataValue,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

use crate::torture::{CALL_TIMEOUT, net};

/// The largest answer that is accepted.
const ANSWER_BYTES_MAX: usize = 512 << 20;

/// How many unread bytes a member can send on a stream of a congested client.
const CONGESTED_WINDOW_BYTES: u32 = 16 << 10;

/// How many watches share a stream of a congested client.
const CONGESTED_WATCHES: i64 = 16;

/// A client that never repeats a call. It uses one member until a call fails, and then the next.
///
/// etcd's member ids are hashes. This client numbers the members from 1, in the order of their endpoints.
#[derive(Clone)]
pub struct EtcdClient {
    members: Arc<[(String, Channel)]>,
    current: Arc<AtomicUsize>,
    is_pinned: bool,
    /// How many equal watches are opened on a stream. Only the last one is reported.
    pub(super) watches_per_stream: i64,
}

/// One call to one member.
pub(super) struct Call<'a> {
    client: &'a EtcdClient,
    pub member: NodeId,
    pub limit: Duration,
    /// Whether the call may have an effect, although it fails.
    is_write: bool,
}

impl EtcdClient {
    /// Creates a client that begins with the endpoint `first`, modulo their number.
    pub fn new(endpoints: &[String], tls: Option<TlsFiles>, first: usize) -> Result<EtcdClient, Error> {
        let has_tls = tls.is_some();
        let net = net(tls)?;

        let member = |endpoint: &String| {
            let address = Address::parse(endpoint)?;
            address.check_scheme(has_tls, "--tls-ca")?;
            Ok((address.to_string(), net.clone().channel(&address.to_string())?))
        };
        let members = endpoints.iter().map(member).collect::<Result<_, String>>().map_err(Error::Invalid)?;

        Ok(EtcdClient {
            members,
            current: Arc::new(AtomicUsize::new(first)),
            is_pinned: false,
            watches_per_stream: 1,
        })
    }

    /// Makes the client stay with its first member, even while that has no leader.
    pub fn pinned(self) -> EtcdClient {
        EtcdClient { is_pinned: true, ..self }
    }

    /// Makes a slow reader of a watch hold up its member's queues, although the events are few and small. The
    /// connections get small buffers and no TLS, and several watches compete for each stream.
    pub fn congested(self) -> Result<EtcdClient, Error> {
        let member = |(address, _): &(String, Channel)| {
            let endpoint = Endpoint::from_shared(format!("http://{address}"));
            let endpoint = endpoint.map_err(|error| Error::Invalid(format!("{address}: {error}")))?;
            Ok((address.clone(), endpoint.initial_stream_window_size(CONGESTED_WINDOW_BYTES).connect_lazy()))
        };
        let members = self.members.iter().map(member).collect::<Result<_, Error>>()?;
        Ok(EtcdClient { members, watches_per_stream: CONGESTED_WATCHES, ..self })
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = NodeId> {
        1..=self.members.len() as NodeId
    }

    pub(super) fn read(&self) -> Call<'_> {
        self.read_at((self.current.load(Ordering::Relaxed) % self.members.len()) as NodeId + 1)
    }

    pub(super) fn read_at(&self, member: NodeId) -> Call<'_> {
        Call { client: self, member, limit: CALL_TIMEOUT, is_write: false }
    }

    pub(super) fn write(&self) -> Call<'_> {
        Call { is_write: true, ..self.read() }
    }
}

impl Call<'_> {
    pub fn within(self, limit: Duration) -> Self {
        Call { limit, ..self }
    }

    pub async fn unary<Q, A>(&self, method: &'static str, request: Q) -> Result<A, Error>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let method = PathAndQuery::from_static(method);
        let call =
            async { self.grpc().await?.unary(Request::new(request), method, ProstCodec::default()).await };
        Ok(self.finish(call).await?.into_inner())
    }

    /// Opens a stream, and returns its first response and the rest. A member without a leader ends the stream,
    /// unless the client is pinned.
    pub async fn stream<Q, A>(
        &self,
        method: &'static str,
        requests: impl Stream<Item = Q> + Send + 'static,
    ) -> Result<(A, Streaming<A>), Error>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let method = PathAndQuery::from_static(method);
        let mut request = Request::new(requests);
        if !self.client.is_pinned {
            request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        }

        let call = async {
            let mut rest =
                self.grpc().await?.streaming(request, method, ProstCodec::default()).await?.into_inner();
            let first = rest.message().await?.ok_or_else(|| Status::unavailable("the stream has ended"))?;
            Ok((first, rest))
        };
        self.finish(call).await
    }

    async fn grpc(&self) -> Result<Grpc<Channel>, Status> {
        let mut grpc = Grpc::new(self.target().1.clone()).max_decoding_message_size(ANSWER_BYTES_MAX);
        grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(grpc)
    }

    fn target(&self) -> &(String, Channel) {
        &self.client.members[self.member as usize - 1]
    }

    /// Waits for the answer. etcd's errors do not say whether a write was proposed, so the outcome of every failed
    /// write is unknown.
    async fn finish<T>(&self, call: impl Future<Output = Result<T, Status>>) -> Result<T, Error> {
        let endpoint = self.target().0.clone();
        let maybe_committed = self.is_write;

        let error = match timeout(self.limit, call).await {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(status)) => {
                Error::Connection { endpoint, why: status.message().to_owned(), maybe_committed }
            }
            Err(_) => Error::Deadline { waiting_for: format!("etcd at {endpoint}"), maybe_committed },
        };

        // Members are numbered from 1 and positions from 0, so this moves the client to the next member.
        if !self.client.is_pinned {
            self.client.current.store(self.member as usize, Ordering::Relaxed);
        }
        Err(error)
    }

    pub fn header(&self, header: Option<ResponseHeader>) -> Header {
        header_of(self.member, header)
    }

    pub fn answer<T>(&self, header: Option<ResponseHeader>, result: T) -> WriteAnswer<T> {
        WriteAnswer { header: self.header(header), result, write: WriteEvidence::default() }
    }
}

pub(super) fn header_of(member_id: NodeId, header: Option<ResponseHeader>) -> Header {
    let ResponseHeader { cluster_id, revision, raft_term, .. } = header.unwrap_or_default();
    Header { cluster_id, member_id, term: raft_term, revision: revision as u64, ..Header::default() }
}

#[cfg(test)]
mod tests {
    use quorate_types::{KeyRange, Level, Put};

    use super::*;
    use crate::torture::cluster::ports;

    #[tokio::test]
    async fn a_failed_write_has_an_unknown_outcome_and_the_next_call_goes_to_another_member() {
        let endpoints = [ports::free_addr().unwrap(), ports::free_addr().unwrap()];
        let client = EtcdClient::new(&endpoints, None, 0).unwrap();
        assert!(client.put(Put::default()).await.unwrap_err().maybe_committed());
        assert_eq!(client.read().member, 2);
        assert!(!client.range(&KeyRange::all(), Level::Eventual.into()).await.unwrap_err().maybe_committed());
    }
}
