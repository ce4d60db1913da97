//! A server without a store: it implements the same service over the same transport as a real member, and
//! returns answers of the same size. Measuring it shows the overhead of gRPC, which bounds the performance of
//! any server for this API.

use std::{
    env,
    io::{self, BufRead, BufReader},
    net::SocketAddr,
    process::{Child, Command, Stdio},
    time::Duration,
};

use bytes::Bytes;
use futures::{
    StreamExt,
    stream::{self, BoxStream, Empty},
};
use quorate_client::pb::v1::{
    self, cluster_server::ClusterServer, kv_server::KvServer, pipeline_answer::Answer, pipeline_call as call,
};
use quorate_common::{
    env::{Net, Tcp},
    pb::convert,
};
use quorate_types::{Evidence, KeyRange, Level, Mechanism, MemberRole, Waited};
use tonic::{Request, Response, Status, Streaming, transport::Server};

use super::BenchError;

/// Runs the server until standard input is closed. Calls `on_listening` with its address.
///
/// # Errors
/// Fails if no port is free, or the listener fails.
pub async fn serve_noop(value_bytes: usize, on_listening: impl FnOnce(SocketAddr)) -> Result<(), BenchError> {
    let listening = Tcp.listen("127.0.0.1:0".to_owned()).await.map_err(BenchError::io("cannot listen"))?;
    on_listening(listening.addr);
    let input_ended = async {
        let _ = tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink()).await;
    };
    let noop = Noop { value: Bytes::from(vec![b'n'; value_bytes]) };
    let serving = Server::builder()
        .add_service(KvServer::new(noop.clone()))
        .add_service(ClusterServer::new(noop))
        .serve_with_incoming(listening.incoming);
    tokio::select! {
        served = serving => served.map_err(|error| BenchError::io("cannot serve")(io::Error::other(error))),
        () = input_ended => Ok(()),
    }
}

/// The no-op server, running in a child process, so that its CPU time can be measured separately.
/// Dropping it kills the process.
pub struct NoopServer {
    process: Child,
    address: String,
}

impl NoopServer {
    /// Starts `quorate noop-server` and waits until it is listening.
    ///
    /// # Errors
    /// Fails if the process cannot be started or exits before it starts listening.
    pub fn start(value_bytes: usize) -> Result<NoopServer, BenchError> {
        let program = env::current_exe().map_err(BenchError::io("cannot find the current executable"))?;
        let started = Command::new(program)
            .args(["noop-server", &value_bytes.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn();
        let process = started.map_err(BenchError::io("cannot start the no-op server"))?;
        let mut server = NoopServer { process, address: String::new() };
        if let Some(output) = server.process.stdout.take() {
            let mut line = String::new();
            let read = BufReader::new(output).read_line(&mut line);
            read.map_err(BenchError::io("cannot read the address of the no-op server"))?;
            server.address = line.trim().to_owned();
        }
        match server.address.parse::<SocketAddr>() {
            Ok(_) => Ok(server),
            Err(_) => Err(BenchError::Invalid("the no-op server exited before listening".into())),
        }
    }

    /// The address, `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.process.id()
    }
}

impl Drop for NoopServer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[derive(Clone)]
struct Noop {
    value: Bytes,
}

/// The id of the only member.
const MEMBER: u64 = 1;

impl Noop {
    fn header() -> Option<v1::Header> {
        Some(v1::Header {
            cluster_id: 1,
            member_id: MEMBER,
            term: 1,
            revision: 1_000_000,
            applied_index: 1_000_000,
            request_id: "0123456789abcdef".into(),
        })
    }

    fn write_evidence() -> Option<v1::WriteEvidence> {
        Some(v1::WriteEvidence { log_index: 1_000_000, log_term: 1, deduplicated: false })
    }

    fn evidence(level: Level) -> v1::Evidence {
        let evidence = Evidence {
            level_asked: level,
            level_served: level,
            mechanism: Mechanism::Local,
            served_by: MEMBER,
            role: MemberRole::Leader,
            leader_id: Some(MEMBER),
            read_index: Some(1_000_000),
            staleness_bound: Some(Duration::from_millis(1)),
            leader_contact_age: Some(Duration::from_millis(1)),
            waited: Waited::default(),
        };
        evidence.into()
    }

    fn unsupported<T>() -> Result<T, Status> {
        Err(Status::unimplemented("the no-op server does not support this call"))
    }

    fn range_answer(&self, request: v1::RangeRequest) -> Result<v1::RangeResponse, Status> {
        let invalid = |error: quorate_types::Error| Status::invalid_argument(error.to_string());
        let consistency = convert::consistency(request.consistency).map_err(invalid)?;
        let keys = request.query.and_then(|query| query.keys).unwrap_or_default();
        let kv = v1::KeyValue {
            key: KeyRange::try_from(keys).map_err(invalid)?.start,
            value: self.value.clone(),
            create_revision: 1_000_000,
            mod_revision: 1_000_000,
            version: 1,
            lease: 0,
        };
        Ok(v1::RangeResponse {
            header: Noop::header(),
            kvs: vec![kv],
            count: 1,
            more: false,
            evidence: Some(Noop::evidence(consistency.level)),
        })
    }

    fn put_answer() -> v1::PutResponse {
        v1::PutResponse { header: Noop::header(), prev_kv: None, write: Noop::write_evidence() }
    }

    fn txn_answer(request: v1::TxnRequest) -> v1::TxnResponse {
        let ops = request.txn.unwrap_or_default().then_ops.len();
        let put = v1::op_result::Result::Put(v1::PutResult { prev_kv: None });
        let result = v1::OpResult { result: Some(put) };
        let result = Some(v1::TxnResult { succeeded: true, results: vec![result; ops] });
        v1::TxnResponse { header: Noop::header(), result, write: Noop::write_evidence() }
    }

    fn answer(&self, call: v1::PipelineCall) -> Result<v1::PipelineAnswer, Status> {
        let answer = match call.request {
            Some(call::Request::Range(request)) => Answer::Range(self.range_answer(request)?),
            Some(call::Request::Put(_)) => Answer::Put(Noop::put_answer()),
            Some(call::Request::Txn(request)) => Answer::Txn(Noop::txn_answer(request)),
            Some(call::Request::Delete(_)) | None => Noop::unsupported()?,
        };
        Ok(v1::PipelineAnswer { id: call.id, answer: Some(answer) })
    }
}

#[tonic::async_trait]
impl v1::kv_server::Kv for Noop {
    type ScanStream = Empty<Result<v1::ScanResponse, Status>>;
    type PipelineStream = BoxStream<'static, Result<v1::PipelineResponse, Status>>;

    async fn range(&self, request: Request<v1::RangeRequest>) -> Result<Response<v1::RangeResponse>, Status> {
        Ok(Response::new(self.range_answer(request.into_inner())?))
    }

    async fn scan(&self, _: Request<v1::ScanRequest>) -> Result<Response<Self::ScanStream>, Status> {
        Ok(Response::new(stream::empty()))
    }

    async fn put(&self, _: Request<v1::PutRequest>) -> Result<Response<v1::PutResponse>, Status> {
        Ok(Response::new(Noop::put_answer()))
    }

    async fn delete(&self, _: Request<v1::DeleteRequest>) -> Result<Response<v1::DeleteResponse>, Status> {
        Noop::unsupported()
    }

    async fn txn(&self, request: Request<v1::TxnRequest>) -> Result<Response<v1::TxnResponse>, Status> {
        Ok(Response::new(Noop::txn_answer(request.into_inner())))
    }

    async fn pipeline(
        &self,
        request: Request<Streaming<v1::PipelineRequest>>,
    ) -> Result<Response<Self::PipelineStream>, Status> {
        let noop = self.clone();
        let answers = request.into_inner().map(move |message| {
            let answers =
                message?.calls.into_iter().map(|call| noop.answer(call)).collect::<Result<_, _>>()?;
            Ok(v1::PipelineResponse { answers })
        });
        Ok(Response::new(answers.boxed()))
    }

    async fn compact(&self, _: Request<v1::CompactRequest>) -> Result<Response<v1::CompactResponse>, Status> {
        Noop::unsupported()
    }
}

#[tonic::async_trait]
impl v1::cluster_server::Cluster for Noop {
    async fn members(&self, _: Request<v1::MembersRequest>) -> Result<Response<v1::MembersResponse>, Status> {
        let member = v1::Member { id: MEMBER, voter: true, is_leader: true, ..v1::Member::default() };
        Ok(Response::new(v1::MembersResponse { header: Noop::header(), members: vec![member] }))
    }

    async fn change_members(
        &self,
        _: Request<v1::ChangeMembersRequest>,
    ) -> Result<Response<v1::ChangeMembersResponse>, Status> {
        Noop::unsupported()
    }

    async fn status(&self, _: Request<v1::StatusRequest>) -> Result<Response<v1::StatusResponse>, Status> {
        let role = v1::MemberRole::RoleLeader.into();
        let header = Noop::header();
        let status = v1::StatusResponse { header, id: MEMBER, role, leader_id: MEMBER, ..Default::default() };
        Ok(Response::new(status))
    }
}
