//! `quorate elect --http`.

use std::net::TcpListener;

use quorate::{CallOptions, LeaseApi};
use rustix::process::Signal;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use super::{
    candidate::{Candidate, NAME, one_member, queue_of},
    command::is_running,
};
use crate::support::{SOON, cluster::signal, eventually, load::connect};

/// A lease that outlasts every test.
const LONG: [&str; 2] = ["--ttl", "10m"];

/// A service that records its process id each time it starts.
const SERVICE: [&str; 4] = ["--", "sh", "-c", "echo $$ >> starts; exec sleep 600"];

/// Sends a request as HAProxy does, over HTTP/1.0 and without headers.
async fn send(candidate: &Candidate, method: &str) -> TcpStream {
    let mut connection = TcpStream::connect(candidate.address().await).await.expect("a connection");
    connection.write_all(format!("{method} / HTTP/1.0\r\n\r\n").as_bytes()).await.expect("a request");
    connection
}

async fn status(mut connection: TcpStream) -> u16 {
    let mut answer = String::new();
    timeout(SOON, connection.read_to_string(&mut answer)).await.expect("in time").expect("an answer");
    answer.split(' ').nth(1).and_then(|code| code.parse().ok()).expect("a status line")
}

/// Asks the candidates in turn until one leads with a token above `earlier`, and then for a few more rounds.
/// Returns its index and token.
///
/// If two candidates answered 200 at the same time, the one with the smaller token would answer after the other.
async fn next_leader(candidates: &[Candidate], earlier: u64) -> (usize, u64) {
    let (mut newest, mut confirmations) = (earlier, 0);
    eventually("a new leader", SOON, async || {
        for (index, candidate) in candidates.iter().enumerate() {
            let Some(token) = candidate.token().await else { continue };
            assert!(token >= newest, "token {token} was answered after token {newest}");
            newest = token;
            confirmations += usize::from(token > earlier);
            if confirmations == 5 {
                return Ok((index, token));
            }
        }
        Err("there is none".to_owned())
    })
    .await
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn only_the_leader_answers_200_and_a_signal_hands_over() {
    let cluster = one_member().await;
    let mut leader = Candidate::with_http(&cluster, &LONG);
    let first = leader.leads_after(0).await;
    let standby = Candidate::with_http(&cluster, &LONG);
    assert_eq!(queue_of(&cluster, 2).await[0].create_revision, first);
    for method in ["GET", "HEAD", "OPTIONS"] {
        assert_eq!(status(send(&leader, method).await).await, 200, "{method}");
        assert_eq!(status(send(&standby, method).await).await, 503, "{method}");
    }
    assert_eq!(status(send(&leader, "POST").await).await, 405);

    let mut last = Candidate::with_http(&cluster, &LONG);
    queue_of(&cluster, 3).await;
    for candidate in [&mut last, &mut leader] {
        candidate.signal(Signal::TERM);
        candidate.exits_with(0).await;
    }
    standby.leads_after(first).await;
    queue_of(&cluster, 1).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn two_never_answer_200_while_leaders_are_killed_and_paused() {
    let cluster = one_member().await;
    let mut candidates: Vec<_> = (0..3).map(|_| Candidate::with_http(&cluster, &["--ttl", "3s"])).collect();
    let (leader, token) = next_leader(&candidates, 0).await;
    drop(candidates.remove(leader));
    let (leader, token) = next_leader(&candidates, token).await;

    let paused = candidates.remove(leader);
    paused.signal(Signal::STOP);
    let (_, token) = next_leader(&candidates, token).await;
    // The kernel accepts these requests. They are the first thing that the process sees when it resumes.
    let mut queued = Vec::new();
    for _ in 0..20 {
        queued.push(send(&paused, "OPTIONS").await);
    }
    // Without the cluster, only its own clock can tell the process that it has lost.
    cluster.pause(1);
    paused.signal(Signal::CONT);
    for connection in queued {
        assert_eq!(status(connection).await, 503);
    }
    cluster.resume(1);
    drop(candidates);
    paused.leads_after(token).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_leader_stops_answering_200_before_it_resigns() {
    let cluster = one_member().await;
    let slow =
        "trap 'until [ -e done ]; do sleep 0.05; done; exit 5' TERM; echo > up; while :; do sleep 0.05; done";
    let mut leader = Candidate::with_http(&cluster, &[&LONG[..], &["--", "sh", "-c", slow]].concat());
    let token = leader.leads_after(0).await;
    leader.lines("up", 1).await;
    leader.signal(Signal::TERM);
    leader.stands_by().await;
    assert_eq!(queue_of(&cluster, 1).await[0].create_revision, token);
    leader.create("done");
    leader.exits_with(5).await;

    // The resignation cannot succeed while the only member is paused.
    let mut leader = Candidate::with_http(&cluster, &[&LONG[..], &["--timeout", "1m"]].concat());
    leader.leads_after(token).await;
    cluster.pause(1);
    leader.signal(Signal::TERM);
    leader.stands_by().await;
    cluster.resume(1);
    leader.exits_with(0).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn the_command_is_restarted_after_each_loss_until_it_exits_by_itself() {
    let cluster = one_member().await;
    let client = connect(&cluster);
    let mut leader = Candidate::with_http(&cluster, &[&LONG[..], &SERVICE].concat());
    leader.lines("starts", 1).await;
    let entry = queue_of(&cluster, 1).await.remove(0);
    client.revoke(entry.lease, CallOptions::default()).await.expect("the lease exists");
    leader.lines("starts", 2).await;
    let entry = queue_of(&cluster, 1).await.remove(0);
    client.delete(entry.key).await.expect("a deletion");

    let pids: Vec<u32> =
        leader.lines("starts", 3).await.iter().map(|pid| pid.parse().expect("a pid")).collect();
    assert_eq!(pids.iter().map(|pid| is_running(*pid)).collect::<Vec<_>>(), [false, false, true]);
    leader.leads_after(entry.create_revision).await;
    signal(pids[2], Signal::KILL);
    leader.exits_with(137).await;
    queue_of(&cluster, 0).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_command_that_the_watchdog_ended_during_a_pause_is_restarted() {
    let cluster = one_member().await;
    let leader = Candidate::with_http(&cluster, &[&["--ttl", "3s"], &SERVICE[..]].concat());
    let token = leader.leads_after(0).await;
    leader.lines("starts", 1).await;
    leader.signal(Signal::STOP);
    queue_of(&cluster, 0).await;
    let starts = leader.lines("starts", 1).await.len();
    leader.signal(Signal::CONT);
    leader.leads_after(token).await;
    leader.lines("starts", starts + 1).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_candidate_outlasts_an_outage_of_the_cluster() {
    let mut cluster = one_member().await;
    let candidate = Candidate::with_http(&cluster, &["--ttl", "2s", "--timeout", "1s"]);
    let token = candidate.leads_after(0).await;
    cluster.kill(1);
    candidate.stands_by().await;
    candidate.says("trying again").await;
    cluster.launch(1, &[]);
    candidate.leads_after(token).await;
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn silent_and_slow_clients_do_not_block_the_endpoint() {
    let cluster = one_member().await;
    let leader = Candidate::with_http(&cluster, &LONG);
    leader.leads_after(0).await;
    let (address, mut idle) = (leader.address().await, Vec::new());
    // More than the endpoint keeps open.
    for start in ["", "GET / HT"].repeat(100) {
        let mut connection = TcpStream::connect(&address).await.expect("a connection");
        connection.write_all(start.as_bytes()).await.expect("a write");
        idle.push(connection);
    }
    assert_eq!(status(send(&leader, "GET").await).await, 200);
    let closed = timeout(SOON, idle[0].read(&mut [0])).await;
    assert!(matches!(closed, Ok(Ok(0))), "the oldest connection is still open: {closed:?}");
    // It was closed to make room: a timeout would close the newest connection too.
    let mut newest = idle.pop().expect("a connection");
    newest.write_all(b"TP/1.0\r\n\r\n").await.expect("the rest of the request");
    assert_eq!(status(newest).await, 200);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn errors_that_cannot_heal_end_the_candidate() {
    let cluster = one_member().await;
    let revision = async || connect(&cluster).get("any").await.expect("a read").header.revision;
    let (taken, before) = (TcpListener::bind("127.0.0.1:0").expect("a port"), revision().await);
    for address in [&taken.local_addr().expect("an address").to_string(), "8008"] {
        let done = cluster.cli(&["elect", NAME, "value", "--http", address]).expect(2);
        assert!(done.stderr.contains(&format!("cannot listen on {address}")), "{done:?}");
    }
    assert_eq!(revision().await, before, "it has campaigned");
    Candidate::with_http(&cluster, &["--ttl", "1ms"]).exits_with(2).await;
}
