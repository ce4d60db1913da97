//! Cuts connections after the client has sent a write. Sessions must ensure that each retried write is
//! applied exactly once, even across leader changes and snapshot installations. Each writer repeatedly puts
//! its own key, so the key's version counts the applied writes. The default is about 600 writes. Set
//! `QUORATE_RETRIED_WRITES=10000` for a long run.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use quorate_client::{
    Client, ClientBuilder,
    api::{KvApi, LeaseApi},
};
use quorate_common::env::{BoxIo, Env, Listener, Net, SystemClock, Tcp};
use quorate_types::{CallOptions, Error, Put, SessionSeq};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    task::JoinSet,
    time::Instant,
};

use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    eventually, setting,
};

/// On average, one in this many socket writes cuts the connection. The bytes are delivered, but the
/// response is lost.
const CUT_ONE_IN: u64 = 40;

const WRITERS: u64 = 16;

/// A network that randomly cuts a connection just after a write to its socket.
struct CuttingNet {
    cuts: Arc<AtomicU64>,
}

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

impl Net for CuttingNet {
    fn dial(&self, addr: String) -> BoxFuture<io::Result<BoxIo>> {
        let cuts = self.cuts.clone();
        Box::pin(async move {
            let stream = TcpStream::connect(addr).await?;
            stream.set_nodelay(true)?;
            Ok(BoxIo::new(CuttingStream { stream, broken: AtomicBool::new(false), cuts }))
        })
    }

    fn listen(&self, addr: String) -> BoxFuture<io::Result<Listener>> {
        Tcp.listen(addr)
    }
}

struct CuttingStream {
    stream: TcpStream,
    broken: AtomicBool,
    cuts: Arc<AtomicU64>,
}

impl AsyncWrite for CuttingStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        if matches!(written, Poll::Ready(Ok(_))) && rand::random_ratio(1, CUT_ONE_IN as u32) {
            self.broken.store(true, Ordering::Relaxed);
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl AsyncRead for CuttingStream {
    /// Once the connection is cut, returns an error in place of the next response.
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let broken = self.broken.load(Ordering::Relaxed);
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        if broken && read.is_ready() {
            self.cuts.fetch_add(1, Ordering::Relaxed);
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        read
    }
}

/// Returns a client whose connections are cut at random, and a counter of those cuts.
fn client_with_cuts(cluster: &Cluster, pipeline_above: usize) -> (Client, Arc<AtomicU64>) {
    let cuts = Arc::new(AtomicU64::new(0));
    let net = Arc::new(CuttingNet { cuts: cuts.clone() });
    let env = Env::new(Arc::new(SystemClock), net, Arc::new(rand::random));
    let builder = ClientBuilder::new(cluster.endpoints()).retry_budget(u32::MAX).env(env);
    let client = builder.pipeline_above(pipeline_above).build();
    (client.expect("a client"), cuts)
}

/// Counts of the events that a run must include.
#[derive(Default)]
struct Coverage {
    kills: AtomicU64,
    /// The number of writes that were answered from the session's stored results.
    stored: AtomicU64,
}

impl Coverage {
    fn is_complete(&self) -> bool {
        self.kills.load(Ordering::Relaxed) > 0 && self.stored.load(Ordering::Relaxed) > 0
    }
}

/// Puts `key` at least `times` times, and continues for up to [`SOON`] until the coverage is complete.
/// Returns the key and the number of writes.
async fn write(client: Client, key: String, times: u64, coverage: Arc<Coverage>) -> (String, u64) {
    let (began, mut writes) = (Instant::now(), 0);
    while writes < times || (!coverage.is_complete() && began.elapsed() < SOON) {
        let put = client.put(key.clone(), "x").timeout(Duration::from_secs(60));
        let answer = put.await.expect("a write in a session is retried until it is answered");
        coverage.stored.fetch_add(u64::from(answer.write.deduplicated), Ordering::Relaxed);
        writes += 1;
    }
    (key, writes)
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn writes_whose_connections_are_cut_are_applied_once() {
    count_writes_across_cuts(usize::MAX).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn writes_whose_pipelines_are_cut_are_applied_once() {
    count_writes_across_cuts(0).await;
}

/// Runs all writers and counts the applied writes. The client pipelines its calls when more than
/// `pipeline_above` are in flight.
async fn count_writes_across_cuts(pipeline_above: usize) {
    let each = setting("QUORATE_RETRIED_WRITES", 600) / WRITERS;
    let flags = ["--snapshot-log-bytes", "16384", "--log-entries-kept", "20"];
    let flags = flags.map(str::to_owned).to_vec();
    let mut cluster = Cluster::start(Spec { flags, ..Spec::default() }.with_pool()).await;
    let (client, cuts) = client_with_cuts(&cluster, pipeline_above);
    let coverage = Arc::new(Coverage::default());
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        writers.spawn(write(client.clone(), format!("counter/{writer}"), each, coverage.clone()));
    }
    let mut written: Vec<(String, u64)> = Vec::new();
    let mut next_kill = Instant::now() + Duration::from_secs(1);
    while !writers.is_empty() {
        tokio::select! {
            ended = writers.join_next() => {
                written.push(ended.expect("a writer").expect("a writer does not panic"));
            }
            () = tokio::time::sleep_until(next_kill) => {
                // Keep the old leader down until a new one is elected. The others may purge entries in the
                // meantime, which forces the old leader to catch up from a snapshot.
                let leader = cluster.leader().await;
                cluster.kill(leader);
                coverage.kills.fetch_add(1, Ordering::Relaxed);
                cluster.leader_other_than(leader).await;
                cluster.launch(leader, &[]);
                cluster.wait_ready(leader).await;
                next_kill = Instant::now() + Duration::from_secs(3);
            }
        }
    }
    let cuts = cuts.load(Ordering::Relaxed);
    let (kills, stored) = (coverage.kills.load(Ordering::Relaxed), coverage.stored.load(Ordering::Relaxed));
    let total: u64 = written.iter().map(|(_, writes)| writes).sum();
    println!("{total} writes, {cuts} cuts, {kills} leaders killed, {stored} stored answers");
    assert!(kills > 0, "no leader was killed during the writes");
    assert!(cuts > 0 && stored > 0, "no retry was deduplicated: {cuts} cuts, {stored} stored answers");
    for (key, writes) in written {
        for id in cluster.ids() {
            eventually(&format!("member {id} has applied all writes to {key}"), SOON, async || {
                let node = cluster.node(id);
                let read = node.get(&key, quorate_types::Level::Linearizable).await;
                let version =
                    read.map_err(|error| error.to_string())?.result.kvs.first().map_or(0, |kv| kv.version);
                assert!(version <= writes, "{key} was applied {version} times for {writes} writes");
                if version == writes { Ok(()) } else { Err(format!("{version} of {writes}")) }
            })
            .await;
        }
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_session_is_refused_and_the_client_replaces_a_revoked_one() {
    let cluster = Cluster::three().await;
    let client = crate::support::load::connect(&cluster);
    let lease = client
        .grant(
            quorate_types::Grant { id: 0, ttl: Duration::from_secs(60), session: false },
            CallOptions::default(),
        )
        .await
        .expect("a lease")
        .result
        .id;
    let put = || Put { key: "never".into(), value: "x".into(), ..Put::default() };
    // Neither id names a session: the first is an ordinary lease, and the second never existed.
    for id in [lease, 4711] {
        let session = Some(SessionSeq { id, seq: 1, ack_below: 1 });
        let refused = client.put_with(put(), CallOptions { session, ..CallOptions::default() }).await;
        assert_eq!(refused, Err(Error::SessionExpired(id)));
    }
    // Another client revokes this client's session. The next write must open a new one.
    client.put("never", "x").await.expect("a write in a session");
    let sessions = client.leases(0, 0, CallOptions::default()).await.expect("a list").leases;
    for session in sessions.iter().filter(|lease| lease.session) {
        let revoke = CallOptions { session: None, ..CallOptions::default() };
        let other = ClientBuilder::new(cluster.endpoints()).sessions(false).build().expect("a client");
        other.revoke(session.id, revoke).await.expect("revoked");
    }
    let again = client.put("never", "x").await.expect("a write in a new session");
    assert!(!again.write.deduplicated);
}
