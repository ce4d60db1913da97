//! Tests the client's retries and errors against scripted members on real sockets.

mod addresses;
mod login;
mod once;
mod overload;
mod pipeline;
mod srv;
mod timelines;

use std::{
    collections::VecDeque,
    io,
    net::{SocketAddr, TcpListener as StdListener, TcpStream as StdStream},
};

use futures::{
    future::{BoxFuture, ready},
    stream,
};
use quorate_common::{
    env::{BoxIo, Listener, Net, SystemClock, Tcp},
    pb::convert::to_status,
};
use quorate_types::{
    CallOptions, Evidence, Header, KeyRange, Level, Mechanism, MemberRole, Put, Range, RangeAnswer,
    RangeResult, Scan, SessionSeq, Waited, WriteAnswer, error::LeaderHint,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};
use tonic::{Request, Response, Status, transport::Server};

use super::*;
use crate::{
    api::KvApi,
    pb::v1::{
        self,
        auth_server::AuthServer,
        kv_server::{Kv, KvServer},
        session_server::{Session, SessionServer},
    },
};

/// Lets tokio's clock advance only while the runtime is idle. The members share the client's thread, so a slow or
/// busy machine makes no deadline pass.
fn use_idle_time() {
    tokio::time::pause();
    tokio::spawn(async {
        // A paused clock jumps to the next timer whenever the runtime is idle. This timer keeps the jumps short,
        // and the real sleep gives sockets and other threads as much time as the clock shows.
        let mut ticks = tokio::time::interval(Duration::from_millis(1));
        loop {
            ticks.tick().await;
            std::thread::sleep(ticks.period());
        }
    });
}

/// What a scripted member does with a call.
enum Act {
    Answer,
    Fail(Error),
    /// Never answers.
    Hang,
}

/// A request that a scripted member received.
#[derive(Clone, Debug, Default)]
struct Received {
    request_id: String,
    timeout: String,
    level: i32,
    session: Option<v1::SessionSeq>,
}

/// A member that follows a script. Once the script runs out, it answers every request.
#[derive(Clone)]
struct Member {
    id: u64,
    script: Arc<Mutex<VecDeque<Act>>>,
    received: Arc<Mutex<Vec<Received>>>,
    /// The number of requests for the member list. The member does not implement that call.
    probes: Arc<Mutex<usize>>,
    logins: login::Logins,
    /// If set, calls wait until this member of a timeline has a leader.
    fake: Option<timelines::FakeMember>,
}

impl Member {
    fn new(id: u64, script: impl IntoIterator<Item = Act>) -> Member {
        Member {
            id,
            script: Arc::new(Mutex::new(script.into_iter().collect())),
            received: Arc::default(),
            probes: Arc::default(),
            logins: Default::default(),
            fake: None,
        }
    }

    /// Starts a member and returns it with its address.
    async fn start(id: u64, script: impl IntoIterator<Item = Act>) -> (Member, String) {
        let member = Member::new(id, script);
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        let incoming = tokio_stream::wrappers::TcpListenerStream::new(listener);
        let probes = member.probes.clone();
        let mut server = Server::builder().trace_fn(move |request| {
            *probes.lock() += usize::from(request.uri().path().ends_with("/Members"));
            tracing::Span::none()
        });
        let server = server.add_service(KvServer::new(member.clone()));
        let server = server.add_service(SessionServer::new(LostAnswers));
        let server = server.add_service(AuthServer::new(member.logins.clone()));
        tokio::spawn(server.serve_with_incoming(incoming));
        (member, address)
    }

    fn received(&self) -> Vec<Received> {
        self.received.lock().clone()
    }

    async fn act<M>(
        &self,
        request: &Request<M>,
        level: i32,
        session: Option<v1::SessionSeq>,
    ) -> Result<Header, Status> {
        let text = |name: &str| {
            let value = request.metadata().get(name).and_then(|value| value.to_str().ok());
            value.unwrap_or_default().to_owned()
        };
        let (request_id, timeout) = (text("x-request-id"), text("grpc-timeout"));
        if let Some(fake) = &self.fake {
            fake.serve(&timeout).await.map_err(|error| to_status(&error, ""))?;
        }
        self.received.lock().push(Received { request_id, timeout, level, session });
        let revision = self.fake.as_ref().map_or(0, timelines::FakeMember::revision);
        let act = self.script.lock().pop_front();
        match act {
            Some(Act::Fail(error)) => Err(to_status(&error, "")),
            Some(Act::Hang) => {
                sleep(Duration::from_secs(600)).await;
                Err(Status::internal("the scripted hang ended"))
            }
            Some(Act::Answer) | None => {
                Ok(Header { member_id: self.id, term: 1, revision, ..Header::default() })
            }
        }
    }
}

fn evidence(served_by: u64, level: Level) -> Evidence {
    Evidence {
        level_asked: level,
        level_served: level,
        mechanism: Mechanism::Local,
        served_by,
        role: MemberRole::Follower,
        leader_id: None,
        read_index: None,
        staleness_bound: None,
        leader_contact_age: Some(Duration::ZERO),
        waited: Waited::default(),
    }
}

#[tonic::async_trait]
impl Kv for Member {
    type ScanStream = stream::Empty<Result<v1::ScanResponse, Status>>;
    type PipelineStream = pipeline::Responses;

    async fn range(&self, request: Request<v1::RangeRequest>) -> Result<Response<v1::RangeResponse>, Status> {
        let level = request.get_ref().consistency.as_ref().map_or(0, |consistency| consistency.level);
        let header = self.act(&request, level, None).await?;
        let level = match v1::Level::try_from(level) {
            Ok(v1::Level::Eventual) => Level::Eventual,
            Ok(v1::Level::Lease) => Level::Lease,
            _ => Level::Linearizable,
        };
        let evidence = evidence(self.id, level);
        Ok(Response::new(RangeAnswer { header, result: RangeResult::default(), evidence }.into()))
    }

    async fn put(&self, request: Request<v1::PutRequest>) -> Result<Response<v1::PutResponse>, Status> {
        let session =
            request.get_ref().write_options.as_ref().and_then(|write_options| write_options.session);
        let header = self.act(&request, 0, session).await?;
        Ok(Response::new(WriteAnswer { header, result: None, write: Default::default() }.into()))
    }

    async fn scan(&self, _: Request<v1::ScanRequest>) -> Result<Response<Self::ScanStream>, Status> {
        Ok(Response::new(stream::empty()))
    }

    async fn delete(&self, _: Request<v1::DeleteRequest>) -> Result<Response<v1::DeleteResponse>, Status> {
        Err(Status::unimplemented("not scripted"))
    }

    async fn txn(&self, _: Request<v1::TxnRequest>) -> Result<Response<v1::TxnResponse>, Status> {
        Err(Status::unimplemented("not scripted"))
    }

    async fn compact(
        &self,
        request: Request<v1::CompactRequest>,
    ) -> Result<Response<v1::CompactResponse>, Status> {
        let session =
            request.get_ref().write_options.as_ref().and_then(|write_options| write_options.session);
        let header = self.act(&request, 0, session).await?;
        Ok(Response::new(WriteAnswer { header, result: (), write: Default::default() }.into()))
    }

    async fn pipeline(
        &self,
        request: Request<tonic::Streaming<v1::PipelineRequest>>,
    ) -> Result<Response<Self::PipelineStream>, Status> {
        Ok(Response::new(pipeline::serve(self.clone(), request)))
    }
}

/// A session service whose answers are lost.
struct LostAnswers;

#[tonic::async_trait]
impl Session for LostAnswers {
    type KeepAliveStream = stream::Empty<Result<v1::LeaseKeepAliveResponse, Status>>;

    async fn open(
        &self,
        _: Request<v1::SessionOpenRequest>,
    ) -> Result<Response<v1::SessionOpenResponse>, Status> {
        Err(Status::unavailable("lost"))
    }

    async fn keep_alive(
        &self,
        _: Request<tonic::Streaming<v1::LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::KeepAliveStream>, Status> {
        Ok(Response::new(stream::empty()))
    }

    async fn close(
        &self,
        _: Request<v1::SessionCloseRequest>,
    ) -> Result<Response<v1::SessionCloseResponse>, Status> {
        Err(Status::unavailable("lost"))
    }
}

/// An address that nothing is listening on. It stays bound, so that no concurrent test gets it.
fn closed_port() -> String {
    static BOUND: Mutex<Vec<(StdStream, StdStream)>> = Mutex::new(Vec::new());
    // An open connection keeps the port occupied after its listener is closed.
    let (listener, address) = frozen();
    let stream = StdStream::connect(&address).expect("a connection");
    let (accepted, _) = listener.accept().expect("a connection");
    BOUND.lock().push((stream, accepted));
    address
}

/// A marker included in each request so that [`dropping_proxy`] can recognize it.
const MARK: &[u8] = b"the request has arrived";

/// A proxy in front of a member. It drops the connection as soon as a request with [`MARK`] arrives.
async fn dropping_proxy() -> String {
    let (_, member) = Member::start(9, []).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address: SocketAddr = listener.local_addr().expect("an address");
    tokio::spawn(async move {
        loop {
            let (connection, _) = listener.accept().await.expect("a connection");
            let upstream = TcpStream::connect(&member).await.expect("the member");
            tokio::spawn(forward_until_mark(connection, upstream));
        }
    });
    address.to_string()
}

async fn forward_until_mark(mut client: TcpStream, mut member: TcpStream) {
    let (mut bytes, mut asked, mut answered) = (Vec::new(), [0; 4096], [0; 4096]);
    while !bytes.windows(MARK.len()).any(|window| window == MARK) {
        tokio::select! {
            read = client.read(&mut asked) => match read {
                Ok(0) | Err(_) => return,
                Ok(read) => {
                    bytes.extend_from_slice(&asked[..read]);
                    member.write_all(&asked[..read]).await.expect("the member reads");
                }
            },
            read = member.read(&mut answered) => {
                let read = read.expect("the member answers");
                client.write_all(&answered[..read]).await.expect("the client reads");
            }
        }
    }
}

/// A frozen member: the kernel accepts connections for it, but it never answers.
fn frozen() -> (StdListener, String) {
    let listener = StdListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    (listener, address)
}

/// A client that tries the endpoints in this order.
fn client(endpoints: &[&str]) -> Client {
    let client = ClientBuilder::new(endpoints.iter().copied()).sessions(false);
    let client = client.build().expect("a client");
    *client.view() = ClusterView::new(endpoints.iter().map(|endpoint| (*endpoint).to_owned()).collect(), 0);
    client
}

fn put() -> Put {
    Put { key: "k".into(), value: MARK.into(), ..Put::default() }
}

fn range() -> Range {
    Range::new(KeyRange::key(MARK))
}

fn within(millis: u64) -> CallOptions {
    let timeout = Some(Duration::from_millis(millis));
    CallOptions { timeout, request_id: Some("the-id".into()), ..CallOptions::default() }
}

#[tokio::test]
async fn a_client_leaves_a_stopping_member_and_its_own_error_is_retryable() {
    use_idle_time();
    for (end, text) in
        [(Error::ShuttingDown, "is shutting down"), (Error::Stopped("its disk".into()), "its disk")]
    {
        let (_, stopping) = Member::start(1, (0..100).map(|_| Act::Fail(end.clone()))).await;
        let error = client(&[&stopping]).put_with(put(), within(500)).await.expect_err("no member serves");
        assert!(error.retryable() && error.to_string().contains(text), "{error:?}");

        let (_, serving) = Member::start(2, []).await;
        client(&[&stopping, &serving]).put_with(put(), within(5000)).await.expect("written");
    }
}

#[tokio::test]
async fn a_write_that_was_not_sent_is_retried_on_another_member() {
    use_idle_time();
    let (member, address) = Member::start(1, []).await;
    let client = client(&[&closed_port(), &address]);
    client.put_with(put(), within(5000)).await.expect("written");
    assert_eq!(member.received().len(), 1);
}

#[tokio::test]
async fn a_server_without_pipelines_is_reported_as_a_wrong_port() {
    use_idle_time();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let incoming = tokio_stream::wrappers::TcpListenerStream::new(listener);
    tokio::spawn(
        Server::builder().add_service(SessionServer::new(LostAnswers)).serve_with_incoming(incoming),
    );

    let error = client(&[&address]).put_with(put(), within(5000)).await.expect_err("not served");
    assert!(error.to_string().contains("is it a peer port"), "{error}");
}

#[tokio::test]
async fn a_write_whose_answer_is_lost_is_not_retried() {
    use_idle_time();
    let (member, address) = Member::start(1, []).await;
    let client = client(&[&dropping_proxy().await, &address]);
    let error = client.put_with(put(), within(5000)).await.expect_err("lost");
    assert!(matches!(error, Error::Connection { maybe_committed: true, .. }), "{error:?}");
    assert_eq!(member.received().len(), 0, "no other member was asked");
}

#[tokio::test]
async fn a_compaction_is_sent_and_retried_without_a_session() {
    use_idle_time();
    let unknown = Act::Fail(Error::UnknownOutcome("the leader changed".into()));
    let (member, address) = Member::start(1, [unknown]).await;
    let client = ClientBuilder::new([address]).sessions(true).build().expect("a client");
    client.compact(5, within(5000)).await.expect("compacted");
    let sessions: Vec<_> = member.received().iter().map(|received| received.session).collect();
    assert_eq!(sessions, [None, None]);
}

/// Options with a sequence number in a session.
fn numbered(millis: u64) -> CallOptions {
    CallOptions { session: Some(SessionSeq { id: 7, seq: 3, ack_below: 2 }), ..within(millis) }
}

#[tokio::test]
async fn a_write_with_a_session_is_retried_with_the_same_sequence_number() {
    use_idle_time();
    let (member, address) = Member::start(1, []).await;
    let client = client(&[&dropping_proxy().await, &address]);
    client.put_with(put(), numbered(5000)).await.expect("written");
    let sequence_numbers: Vec<_> = member.received().iter().map(|received| received.session).collect();
    let number = v1::SessionSeq { session_id: 7, seq: 3, ack_below: 2 };
    assert_eq!(sequence_numbers, [Some(number)]);
}

#[tokio::test]
async fn a_write_with_a_session_is_retried_until_a_definite_answer() {
    use_idle_time();
    let unknown = || Act::Fail(Error::UnknownOutcome("the leader changed".into()));
    let lost = Error::LockLost { owner_key: "k".into(), token: 3, current_token: 5 };
    let (member, address) = Member::start(1, [unknown(), unknown()]).await;
    client(&[&address]).put_with(put(), numbered(5000)).await.expect("written");
    assert_eq!(member.received().len(), 3);
    let (_, address) = Member::start(1, [unknown(), Act::Fail(lost.clone())]).await;
    assert_eq!(
        client(&[&address]).put_with(put(), numbered(5000)).await,
        Err(lost),
        "a final refusal overrides an earlier unknown outcome"
    );
}

#[tokio::test]
async fn a_refusal_by_one_member_does_not_hide_an_unknown_outcome() {
    use_idle_time();
    let unknown = || Error::UnknownOutcome("the leader changed".into());
    let too_large = Error::TooLarge { what: "limits.value_bytes_max".into(), limit: 1, actual: 2 };
    for refusal in [Error::Invalid("the key is empty".into()), too_large] {
        let (_, address) = Member::start(1, [Act::Fail(unknown()), Act::Fail(refusal.clone())]).await;
        let answer = client(&[&address]).put_with(put(), numbered(5000)).await;
        assert_eq!(answer, Err(unknown()), "only one member refused: {refusal}");
        let (_, address) = Member::start(1, [Act::Fail(refusal.clone())]).await;
        assert_eq!(client(&[&address]).put_with(put(), numbered(5000)).await, Err(refusal));
    }
}

#[tokio::test]
async fn a_write_is_not_sent_if_its_session_cannot_be_opened() {
    use_idle_time();
    let (member, address) = Member::start(1, []).await;
    let client = ClientBuilder::new([address]).retry_budget(0).build().expect("a client");
    let error = client.put_with(put(), within(5000)).await.expect_err("no session");
    assert!(!error.maybe_committed(), "the write was not sent: {error:?}");
    assert_eq!(member.received().len(), 0);
}

#[tokio::test]
async fn a_session_that_expires_during_a_write_leaves_its_outcome_unknown() {
    use_idle_time();
    let unknown = || Error::UnknownOutcome("the leader changed".into());
    let ended = || Act::Fail(Error::SessionExpired(7));
    let (_, address) = Member::start(1, [Act::Fail(unknown()), ended()]).await;
    assert_eq!(client(&[&address]).put_with(put(), numbered(5000)).await, Err(unknown()));
    let (_, address) = Member::start(1, [ended()]).await;
    let error = client(&[&address]).put_with(put(), numbered(5000)).await;
    assert_eq!(error, Err(Error::SessionExpired(7)), "nothing was applied");
}

#[tokio::test]
async fn a_write_is_not_sent_to_a_frozen_member() {
    use_idle_time();
    let (member, address) = Member::start(1, []).await;
    let (_listener, frozen) = frozen();
    client(&[&frozen, &address]).put_with(put(), within(1000)).await.expect("written to the other member");
    assert_eq!(member.received().len(), 1);
    let error = client(&[&frozen]).put_with(put(), within(300)).await.expect_err("no other member");
    assert!(matches!(error, Error::Connection { maybe_committed: false, .. }), "{error:?}");
}

/// A network that resolves every name, such as `two:1`, to these two addresses.
struct TwoAddresses([String; 2]);

impl Net for TwoAddresses {
    fn resolve(&self, _: String) -> BoxFuture<'static, io::Result<Vec<String>>> {
        Box::pin(ready(Ok(self.0.to_vec())))
    }

    fn dial(&self, addr: String) -> BoxFuture<'static, io::Result<BoxIo>> {
        Tcp.dial(addr)
    }

    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Listener>> {
        Tcp.listen(addr)
    }
}

#[tokio::test]
async fn the_second_resolved_address_is_used_if_the_first_is_unresponsive() {
    use_idle_time();
    let (_, answers) = Member::start(1, []).await;
    let (_listener, silent) = frozen();
    let client = || {
        let net = Arc::new(TwoAddresses([silent.clone(), answers.clone()]));
        let env = Env::new(Arc::new(SystemClock), net, Arc::new(|| 0));
        ClientBuilder::new(["two:1"]).sessions(false).env(env).build().expect("a client")
    };
    client().put_with(put(), within(3000)).await.expect("written");
    client().range_with(range(), Level::Linearizable.into(), within(3000)).await.expect("read");
}

#[tokio::test]
async fn a_definite_error_is_preferred_to_connection_errors() {
    use_idle_time();
    let refusals = || std::iter::repeat_with(|| Act::Fail(Error::NoQuorum)).take(100);
    let (_, address) = Member::start(1, refusals()).await;
    let client = client(&[&closed_port(), &address, &closed_port()]);
    assert_eq!(client.put_with(put(), within(400)).await, Err(Error::NoQuorum), "NoQuorum takes precedence");
}

#[tokio::test]
async fn a_lost_read_is_retried_at_the_same_level() {
    use_idle_time();
    let (member, address) = Member::start(1, []).await;
    let client = client(&[&dropping_proxy().await, &address]);
    client.range_with(range(), Level::Linearizable.into(), within(5000)).await.expect("read");
    let levels: Vec<_> = member.received().iter().map(|received| received.level).collect();
    assert_eq!(levels, [i32::from(v1::Level::Linearizable)]);
}

#[tokio::test]
async fn a_write_with_unknown_outcome_is_not_retried() {
    use_idle_time();
    let unknown = || Error::UnknownOutcome("the leader changed".into());
    let (member, address) = Member::start(1, [Act::Fail(unknown())]).await;
    let error = client(&[&address]).put_with(put(), within(5000)).await.expect_err("unknown");
    assert_eq!(error, unknown());
    assert_eq!(member.received().len(), 1);
}

#[tokio::test]
async fn a_redirect_to_the_leader_keeps_the_request_id() {
    use_idle_time();
    let (leader, leader_address) = Member::start(2, []).await;
    let hint = LeaderHint { id: 2, client_addr: leader_address.clone() };
    let refusal = Error::NotLeader { leader: Some(hint) };
    let (follower, follower_address) = Member::start(1, [Act::Fail(refusal)]).await;
    let client = client(&[&follower_address, &closed_port(), &leader_address]);
    client.put_with(put(), within(5000)).await.expect("written");
    client.put_with(put(), CallOptions::default()).await.expect("written");
    assert_eq!(follower.received().len(), 1, "the second write went to the leader immediately");
    let received = leader.received();
    assert_eq!((received.len(), received[0].request_id.as_str()), (2, "the-id"));
    assert_eq!(follower.received()[0].request_id, "the-id");
    assert_eq!(received[1].request_id.len(), 16, "a fresh id is generated");
}

#[tokio::test]
async fn a_write_waits_for_a_leader() {
    use_idle_time();
    let script = || [Act::Fail(Error::NoLeader), Act::Fail(Error::NoQuorum), Act::Answer];
    let (member, address) = Member::start(1, script()).await;
    client(&[&address]).put_with(put(), within(5000)).await.expect("written");
    assert_eq!(member.received().len(), 3);

    let (_, address) = Member::start(1, script()).await;
    let never = ClientBuilder::new([address]).sessions(false).retry_budget(0).build().expect("a client");
    assert_eq!(never.put_with(put(), within(5000)).await, Err(Error::NoLeader));
}

#[tokio::test]
async fn each_member_that_is_too_stale_is_asked_once() {
    use_idle_time();
    let stale = || Error::TooStale { have: None, want: Duration::from_millis(5) };
    let (first, first_address) = Member::start(1, [Act::Fail(stale())]).await;
    let (second, second_address) = Member::start(2, [Act::Fail(stale())]).await;
    let client = client(&[&first_address, &closed_port(), &second_address]);
    let answer = client.range_with(range(), Level::Linearizable.into(), within(5000)).await;
    assert_eq!(answer, Err(stale()));
    assert_eq!((first.received().len(), second.received().len()), (1, 1), "each was asked once");
}

#[tokio::test]
async fn one_deadline_covers_all_attempts_and_is_sent_to_members() {
    use_idle_time();
    let script = [Act::Fail(Error::NoLeader), Act::Hang];
    let (member, address) = Member::start(1, script).await;
    let client = client(&[&address]);
    let call = client.put_with(put(), within(300));
    let error = timeout(Duration::from_secs(5), call).await.expect("no hang").expect_err("late");
    assert!(matches!(error, Error::Deadline { maybe_committed: true, .. }), "{error:?}");
    let micros = |text: &str| text.trim_end_matches('u').parse::<u64>().expect("microseconds");
    let sent: Vec<_> = member.received().iter().map(|received| micros(&received.timeout)).collect();
    assert!(sent[1] < sent[0] && sent[0] <= 300_000, "{sent:?}");
}

#[tokio::test]
async fn a_read_fails_over_from_a_hung_member() {
    use_idle_time();
    let (_, hangs) = Member::start(1, [Act::Hang]).await;
    let (_, answers) = Member::start(2, []).await;
    let client = client(&[&hangs, &answers]);
    let answer = client.range_with(range(), Level::Linearizable.into(), within(1000)).await.expect("read");
    assert_eq!(answer.header.member_id, 2);
}

#[tokio::test]
async fn unreachable_members_are_reported_within_the_deadline() {
    use_idle_time();
    let dead = [closed_port(), closed_port()];
    let client = client(&[&dead[0], &dead[1]]);
    let call = client.range_with(range(), Level::Eventual.into(), within(300));
    let error = timeout(Duration::from_secs(5), call).await.expect("no hang").expect_err("no member");
    assert!(matches!(error, Error::Connection { maybe_committed: false, .. }), "{error:?}");
    let text = error.to_string();
    assert!(dead.iter().all(|address| text.contains(address)), "each endpoint is named: {text}");
    assert_eq!(text.matches("refused").count(), 1, "the reason is named once: {text}");
}

#[tokio::test]
async fn an_empty_scan_stream_is_a_protocol_error() {
    use_idle_time();
    let (_, address) = Member::start(1, []).await;
    let scan = Scan { keys: KeyRange::all(), revision: 0, keys_only: false };
    let answer = client(&[&address]).scan(scan, Level::Eventual.into(), within(1000)).await;
    assert!(matches!(answer.map(|answer| answer.header), Err(Error::Protocol(_))));
}

#[tokio::test]
async fn invalid_request_ids_are_refused_locally() {
    for (id, reason) in
        [("", "invalid"), ("a b", "invalid"), ("é", "invalid"), (&"x".repeat(65), "too_large")]
    {
        let options = CallOptions { request_id: Some(id.to_owned()), ..CallOptions::default() };
        let error = client(&["127.0.0.1:1"]).put_with(put(), options).await.expect_err(id);
        assert_eq!(error.reason(), reason, "{id:?}");
    }
}

#[test]
fn endpoints_are_validated_and_deduplicated() {
    for bad in ["", "host", "host:", ":1", "host:99999", "https://host:1", "ho st:1", "host:1/path"] {
        assert!(matches!(Client::connect([bad]), Err(Error::Invalid(_))), "{bad:?}");
    }
    assert!(Client::connect(Vec::<String>::new()).is_err());
    let many: Vec<_> = (1..=65).map(|port| format!("host:{port}")).collect();
    assert!(matches!(Client::connect(many), Err(Error::TooLarge { limit: 64, actual: 65, .. })));
    let client = Client::connect(["a:1", "b:1", "a:1", "[::1]:2"]).expect("a client");
    assert_eq!(client.endpoints(), ["a:1", "b:1", "[::1]:2"]);
}
