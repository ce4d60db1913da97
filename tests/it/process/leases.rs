//! Leases on real processes: they expire neither early nor late while leaders fail, and mass expiry
//! does not delay writes. Set `QUORATE_LEASES=100000` for a long run of the mass expiry test.

use std::{
    io::{BufRead, BufReader},
    process::{Child, Stdio},
    time::{Duration, Instant},
};

use quorate_client::{
    Client,
    api::{KvApi, LeaseApi},
    recipes::LockOptions,
};
use quorate_types::{CallOptions, Grant, KeyRange, Level, Range};
use rand::RngExt;
use rustix::process::Signal;
use tokio::task::JoinSet;

use crate::support::locks::WithOptions;
use crate::support::{
    SOON, cli,
    cluster::{Cluster, Spec, signal},
    eventually,
    load::connect,
    setting,
};

const TTL: Duration = Duration::from_secs(2);

/// How late a lease may expire under a stable leader. This covers the interval between the leader's expiry
/// checks, plus the time to commit the expiry.
const LATE_MAX: Duration = Duration::from_secs(1);
const ELECTION_MAX: Duration = Duration::from_secs(3);

fn patient() -> CallOptions {
    CallOptions { timeout: Some(SOON), ..CallOptions::default() }
}

async fn leased_key(client: &Client, key: &str, ttl: Duration) -> u64 {
    let granted = client.grant(Grant { id: 0, ttl, session: false }, patient()).await.expect("a lease");
    let lease = granted.result.id;
    let put = client.put(key.to_owned(), "here").lease(lease).timeout(SOON);
    put.await.expect("a key with a lease");
    lease
}

async fn exists(client: &Client, key: &str) -> bool {
    client.get(key.to_owned()).timeout(SOON).await.expect("a read").kv.is_some()
}

/// Keeps a lease alive for a while, then lets it expire. Panics if its key disappears too early or
/// too late.
async fn keep_alive_then_expire(client: Client, number: u64) {
    let key = format!("leased/{number}");
    let lease = leased_key(&client, &key, TTL).await;
    let life = Duration::from_millis(rand::rng().random_range(0..8_000));
    let (born, mut acknowledged_from, mut tried_until) = (Instant::now(), None, Instant::now());
    while born.elapsed() < life {
        let sent = Instant::now();
        let kept = client.keep_alive(lease, patient()).await;
        tried_until = Instant::now();
        match kept {
            Ok(_) => acknowledged_from = Some(sent),
            // The lease may have expired if an election took longer than its time to live.
            Err(_) => break,
        }
        tokio::time::sleep(TTL / 8).await;
    }
    let mut seen = Instant::now();
    loop {
        let asked = Instant::now();
        if !exists(&client, &key).await {
            break;
        }
        seen = asked;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let gone = Instant::now();
    if let Some(from) = acknowledged_from {
        assert!(gone >= from + TTL, "lease {number} expired {:?} after its keep-alive", gone - from);
    }
    // The test kills one leader, and its successor resets the lease to its full TTL. Allow for one election
    // and a second TTL.
    let due = tried_until + TTL + TTL + LATE_MAX + ELECTION_MAX;
    assert!(seen <= due, "lease {number} lived {:?} after its last keep-alive", seen - tried_until);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn leases_expire_neither_early_nor_late_when_the_leader_is_killed() {
    let mut cluster = Cluster::start(Spec::default().with_pool()).await;
    let client = connect(&cluster);
    let mut lives = JoinSet::new();
    (0..40).for_each(|number| drop(lives.spawn(keep_alive_then_expire(client.clone(), number))));
    tokio::time::sleep(Duration::from_secs(3)).await;
    let leader = cluster.leader().await;
    cluster.kill(leader);
    while let Some(life) = lives.join_next().await {
        life.expect("the lease expires on time");
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_leader_does_not_expire_leases_that_were_kept_alive() {
    let cluster = Cluster::three().await;
    let client = connect(&cluster);
    let lease = leased_key(&client, "kept", TTL).await;
    let old = cluster.leader().await;
    cluster.pause(old);
    let paused = Instant::now();
    let (mut resumed, mut kept) = (false, 0);
    // Wait until the TTL has passed on the paused leader's clock, then resume that leader and give it time to
    // attempt an expiry.
    while paused.elapsed() < TTL * 6 {
        if !resumed && paused.elapsed() > TTL * 3 {
            cluster.resume(old);
            resumed = true;
        }
        // The paused leader does not answer, so a short timeout lets the next attempt try another
        // member. Leases do not expire while there is no leader.
        let soon = CallOptions { timeout: Some(TTL / 4), ..CallOptions::default() };
        kept += u32::from(client.keep_alive(lease, soon).await.is_ok());
        tokio::time::sleep(TTL / 8).await;
    }
    assert!(kept > 5 && exists(&client, "kept").await, "the lease was not kept alive ({kept} renewals)");
    client.revoke(lease, patient()).await.expect("the lease is alive");
    assert!(!exists(&client, "kept").await);
}

/// The client makes no other calls, so only its keep-alives can find the new leader.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_lock_survives_the_isolation_of_the_leader() {
    let cluster = Cluster::start(Spec { proxied: true, ..Spec::default() }).await;
    let ttl = Duration::from_secs(6);
    let options = LockOptions { ttl, ..LockOptions::new("kept") };
    let guard = connect(&cluster).lock_with(options).await.expect("the lock");
    let old = cluster.leader().await;
    cluster.network().isolate(old);
    let cut = Instant::now();
    while cut.elapsed() < ttl * 2 {
        assert!(guard.is_held(), "the lock was lost {:?} after the leader was isolated", cut.elapsed());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    guard.release().await.expect("the lock is held");
}

/// A running `quorate lease keep-alive`. Dropping it kills the process.
struct KeepAlive {
    child: Child,
    lines: BufReader<std::process::ChildStdout>,
}

impl KeepAlive {
    fn start(endpoints: &str, lease: &str) -> KeepAlive {
        let mut command = cli::command();
        command.args(["--endpoints", endpoints, "--timeout", "1h", "lease", "keep-alive", lease]);
        let mut child =
            command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("the program starts");
        let lines = BufReader::new(child.stdout.take().expect("its output"));
        KeepAlive { child, lines }
    }

    /// Reads the next line. Returns whether it reports a renewal.
    fn renews(&mut self) -> bool {
        let mut line = String::new();
        self.lines.read_line(&mut line).expect("a line or EOF");
        line.contains("renewed for")
    }
}

impl Drop for KeepAlive {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn lease_keep_alive_survives_an_outage_and_stops_on_a_signal() {
    let mut cluster = Cluster::three().await;
    let lease = cluster.cli(&["lease", "grant", "--ttl", "3s"]).expect(0).stdout.trim().to_owned();
    let mut keep_alive = KeepAlive::start(&cluster.endpoints().join(","), &lease);
    assert!(keep_alive.renews());

    // The outage is longer than the time to live. Without a quorum the lease cannot expire, and the
    // next leader resets it to its full TTL.
    let leader = cluster.leader().await;
    let gone = [leader, leader % 3 + 1];
    gone.iter().for_each(|id| cluster.kill(*id));
    tokio::time::sleep(Duration::from_secs(7)).await;
    cluster.launch_all(&[]);
    cluster.wait_all_ready().await;
    // Read several renewals, because the first few may have been printed before the outage.
    for _ in 0..4 {
        assert!(keep_alive.renews(), "the command stopped renewing the lease");
    }
    cluster.cli(&["lease", "ttl", &lease]).expect(0);

    // A signal must also stop the command while it waits for an answer that never comes.
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let waiting = KeepAlive::start(&silent.local_addr().expect("an address").to_string(), &lease);
    let _connection = tokio::time::timeout(SOON, silent.accept()).await.expect("the command connects");
    for mut command in [waiting, keep_alive] {
        signal(command.child.id(), Signal::INT);
        let exited = async || command.child.try_wait().expect("a child").ok_or("it is running".to_owned());
        assert_eq!(eventually("the command exits", SOON, exited).await.code(), Some(0));
    }
}

/// Runs sequential puts until at least 200 have completed and `busy` returns false. Returns their latencies,
/// sorted.
async fn put_latencies(client: &Client, mut busy: impl AsyncFnMut() -> bool) -> Vec<Duration> {
    let mut latencies = Vec::new();
    while latencies.len() < 200 || busy().await {
        let began = Instant::now();
        client.put("beside", vec![b'v'; 256]).timeout(SOON).await.expect("a put");
        latencies.push(began.elapsed());
    }
    latencies.sort();
    latencies
}

fn p99(latencies: &[Duration]) -> Duration {
    latencies[latencies.len() * 99 / 100]
}

async fn count(client: &Client) -> u64 {
    let range = Range { count_only: true, ..Range::new(KeyRange::prefix("storm/")) };
    client.range_with(range, Level::Linearizable.into(), patient()).await.expect("a count").result.count
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn mass_lease_expiry_does_not_delay_writes() {
    let leases: u64 = setting("QUORATE_LEASES", 1_500);
    let ttl = Duration::from_secs(5) + Duration::from_millis(leases);
    let cluster = Cluster::three().await;
    let client = connect(&cluster);
    let quiet = put_latencies(&client, async || false).await;
    let granting = Instant::now();
    let mut grants = JoinSet::new();
    for worker in 0..64 {
        let client = client.clone();
        grants.spawn(async move {
            for number in (worker..leases).step_by(64) {
                leased_key(&client, &format!("storm/{number}"), ttl).await;
            }
        });
    }
    while let Some(granted) = grants.join_next().await {
        granted.expect("leases are granted");
    }
    println!("granted {leases} leases with one key each in {:?}", granting.elapsed());
    eventually("the first lease expires", ttl + SOON, async || {
        if count(&client).await < leases { Ok(()) } else { Err("no lease has expired".to_owned()) }
    })
    .await;
    let began = Instant::now();
    let storm = put_latencies(&client, async || count(&client).await > 0).await;
    let (quiet, storm, took) = (p99(&quiet), p99(&storm), began.elapsed());
    println!("all leases expired within {took:?}; put p99: {quiet:?} before, {storm:?} during expiry");
    assert!(
        storm < quiet * 2 + Duration::from_millis(100),
        "put p99: {quiet:?} before, {storm:?} during expiry"
    );
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_registration_with_a_timeout_outlasts_a_slow_start() -> Result<(), quorate::Error> {
    let mut cluster = Cluster::prepare(Spec::default()).await;
    let client = quorate::Client::builder(cluster.endpoints()).timeout(Duration::from_secs(1)).build()?;
    cluster.launch(1, &[]);

    // One member is no quorum. The others start only after a call with the usual timeout has failed.
    let patient = client.register("patient", "1").timeout(SOON).into_future();
    let start = async {
        assert!(client.register("hasty", "1").await.is_err());
        cluster.launch(2, &[]);
        cluster.launch(3, &[]);
    };

    assert!(tokio::join!(patient, start).0?.is_registered());
    Ok(())
}
