//! `v3electionpb.Election`. The leader is the candidate with the oldest entry in the queue.

use std::collections::VecDeque;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use quorate_client::api::{KvApi, WatchApi, WatchStream};
use quorate_node::Node;
use quorate_types::{
    CallOptions, Error, Header, KeyRange, KeyValue, LeaseId, Op, Put, Txn, TxnResult, Watch, WatchUpdate,
    WriteAnswer,
};
use tonic::{Request, Response};

use super::{
    super::{Messages, Reply},
    Etcd,
    call::{EtcdCall, FENCING_TOKEN},
    error::{ELECTION_LOST, ELECTION_WITHOUT_LEADER, EtcdError, LEADER_MISSING},
    header,
    queue::{self, Entry},
    v3electionpb::{
        self, CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
        ProclaimResponse, ResignRequest, ResignResponse,
    },
};

impl Etcd {
    /// Waits until the candidate is elected, the client's own deadline passes, or the client cancels the
    /// call. As in etcd, the response carries the header of the write that enqueued the candidate.
    async fn run_campaign(
        &self,
        request: CampaignRequest,
        call: &EtcdCall,
    ) -> Result<Response<CampaignResponse>, EtcdError> {
        let CampaignRequest { name, lease, value } = request;
        let node = self.node(call);

        // The steps are boxed, so that a waiter keeps only the state of the current one.
        let options = call.write_options()?;
        let mut entry = Box::pin(Entry::enter(node, &name, lease as u64, value.clone(), options)).await?;
        let leader =
            LeaderKey { name, key: entry.key.clone(), rev: entry.created as i64, lease: entry.lease as i64 };

        // A candidate that campaigns again keeps its place, and gets the new value before it can be elected.
        let has_changed = entry.old_value.as_ref().is_some_and(|old| *old != value);
        if has_changed {
            let is_queued = Box::pin(entry.set_value(value, call.without_session().write_options()?)).await?;
            if !is_queued {
                return Err(ELECTION_LOST);
            }
        }

        call.wait_on(self.node.unless_stuck(Box::pin(entry.wait()))).await?;

        let response = CampaignResponse { header: Some(header(&entry.header)), leader: Some(leader) };
        let mut response = Response::new(response);
        response.metadata_mut().insert(FENCING_TOKEN, entry.created.into());
        Ok(response)
    }

    async fn set_value(
        &self,
        leader: &LeaderKey,
        value: Bytes,
        call: &EtcdCall,
    ) -> Result<Header, EtcdError> {
        let put = Put { key: leader.key.clone(), value, lease: lease_of(leader), prev_kv: false };
        let answer = self.if_leader(leader, Op::Put(put), call).await?;
        if answer.result.succeeded { Ok(answer.header) } else { Err(ELECTION_LOST) }
    }

    /// Runs the operation only if the leader's entry still exists.
    async fn if_leader(
        &self,
        leader: &LeaderKey,
        op: Op,
        call: &EtcdCall,
    ) -> Result<WriteAnswer<TxnResult>, Error> {
        let compares = vec![queue::is_entry(leader.key.clone(), leader.rev as u64)];
        let txn = Txn { compares, then_ops: vec![op], else_ops: Vec::new() };
        self.node(call).txn_with(txn, call.write_options()?).await
    }

    async fn resign(&self, request: ResignRequest, call: &EtcdCall) -> Result<ResignResponse, EtcdError> {
        let leader = request.leader.ok_or(LEADER_MISSING)?;
        let answer = self.if_leader(&leader, Op::delete(leader.key.clone()), call).await?;
        Ok(ResignResponse { header: Some(header(&answer.header)) })
    }

    async fn leader(&self, name: &[u8], call: &EtcdCall) -> Result<LeaderResponse, EtcdError> {
        let (at, leader) = queue::first(&self.node(call), &queue::keys(name), call.options()?).await?;
        let leader = leader.ok_or(ELECTION_WITHOUT_LEADER)?;
        Ok(leader_response(at, leader))
    }
}

/// Returns the lease of a leader. If the client has left it out, it is taken from the key: without its lease,
/// the entry would lead forever, and Quorate's own clients would not recognize it.
fn lease_of(leader: &LeaderKey) -> LeaseId {
    let in_key = || {
        let digits = leader.key.rsplit(|byte| *byte == b'/').next()?;
        LeaseId::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
    };
    if leader.lease == 0 { in_key().unwrap_or(0) } else { leader.lease as LeaseId }
}

fn leader_response(at: Header, leader: KeyValue) -> LeaderResponse {
    LeaderResponse { header: Some(header(&at)), kv: Some(leader.into()) }
}

/// Reports the leader of an election, and every change.
struct Observer {
    node: Node,
    keys: KeyRange,
    /// A watch on the leader's entry, or on all entries while there is no leader. `None` if the leader must
    /// be read first.
    changes: Option<WatchStream>,
    has_leader: bool,
    /// Values that the leader has proclaimed and that have not been reported yet. The queue is refilled only
    /// when it is empty, and with the events of a single revision, so it stays short.
    values: VecDeque<(Header, KeyValue)>,
}

impl Observer {
    /// Waits until a leader is elected or proclaims a new value, and returns the leader's entry.
    async fn next(&mut self) -> Result<(Header, KeyValue), Error> {
        loop {
            if let Some(value) = self.values.pop_front() {
                return Ok(value);
            }

            let Some(changes) = &mut self.changes else {
                if let Some(leader) = self.read().await? {
                    return Ok(leader);
                }
                continue;
            };

            match changes.next().await {
                Some(Ok(WatchUpdate::Events { header, events })) => {
                    let puts = events.iter().take_while(|event| self.has_leader && !event.deleted);
                    self.values.extend(puts.map(|event| (header.clone(), event.kv.clone())));

                    // The first candidate has arrived, or the leader has gone. Either way, the leader must be read again.
                    if !self.has_leader || events.iter().any(|event| event.deleted) {
                        self.changes = None;
                    }
                }
                Some(Ok(_)) => {}
                Some(Err(Error::Compacted { .. })) | None => self.changes = None,
                Some(Err(error)) => return Err(error),
            }
        }
    }

    /// Reads the current leader and starts watching for changes.
    async fn read(&mut self) -> Result<Option<(Header, KeyValue)>, Error> {
        let (header, leader) = queue::first(&self.node, &self.keys, CallOptions::default()).await?;
        self.has_leader = leader.is_some();

        // The watch begins right after the read, so that no change falls between them.
        let keys = leader.as_ref().map_or(self.keys.clone(), |leader| KeyRange::key(leader.key.clone()));
        let watch = Watch { start_revision: header.revision + 1, ..Watch::new(keys) };
        self.changes = Some(self.node.watch_with(watch).await?);
        Ok(leader.map(|leader| (header, leader)))
    }
}

#[tonic::async_trait]
impl v3electionpb::election_server::Election for Etcd {
    type ObserveStream = Messages<LeaderResponse>;

    async fn campaign(&self, request: Request<CampaignRequest>) -> Reply<CampaignResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        let admitted =
            queue::admit(&self.node(&call), &call.context, &request.name, request.lease as u64).await;
        admitted.map_err(|error| call.status(error))?;

        call.respond(self.run_campaign(request, &call).await.map_err(EtcdError::unknown))
    }

    async fn proclaim(&self, request: Request<ProclaimRequest>) -> Reply<ProclaimResponse> {
        let (call, ProclaimRequest { leader, value }) = EtcdCall::begin(request)?;
        let Some(leader) = leader else { return Err(call.status(LEADER_MISSING)) };
        let proclaimed = self.set_value(&leader, value, &call).await.map_err(EtcdError::unknown);
        call.reply(proclaimed.map(|at| ProclaimResponse { header: Some(header(&at)) }))
    }

    async fn leader(&self, request: Request<LeaderRequest>) -> Reply<LeaderResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        call.reply(self.leader(&request.name, &call).await.map_err(EtcdError::unknown))
    }

    async fn observe(&self, request: Request<LeaderRequest>) -> Reply<Self::ObserveStream> {
        let (call, request) = EtcdCall::begin(request)?;
        let node = self.node(&call);
        let keys = queue::keys(&request.name);
        let observer = Observer { node, keys, changes: None, has_leader: false, values: VecDeque::new() };

        let leaders = stream::try_unfold(observer, |mut observer| async {
            let (at, leader) = observer.next().await?;
            Ok(Some((leader_response(at, leader), observer)))
        });
        let leaders = call.context.clone().items("a leader change", leaders.into_stream());
        Ok(Response::new(self.while_led(call, leaders)))
    }

    async fn resign(&self, request: Request<ResignRequest>) -> Reply<ResignResponse> {
        let (call, request) = EtcdCall::begin(request)?;
        let resigned = self.resign(request, &call).await;
        call.reply(resigned.map_err(EtcdError::unknown).map_err(EtcdError::repeatable))
    }
}
