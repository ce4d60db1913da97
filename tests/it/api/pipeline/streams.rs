//! Tests ordering, limits, deadlines and shutdown of pipeline streams.

use std::time::Duration;

use quorate_client::pb::v1::{self, pipeline_answer::Answer, pipeline_call::Request};
use quorate_types::{Error, Level};
use tonic::Code;

use super::{Pipe, error, failure, get, one_member, put, read, waiting, written};
use crate::support::{
    NEVER,
    cluster::{Cluster, Spec},
};

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_call_does_not_block_later_calls() {
    let cluster = one_member(&[]).await;
    let node = cluster.node(1);
    let mut pipe = Pipe::open(&node).await;
    let revision = node.put("k", "0").await.expect("written");
    // This read waits for the put that is sent after it.
    pipe.send([(1, get("k", Level::Session { min_revision: revision + 1 }))]).await;
    pipe.send_calls(vec![waiting(2, NEVER)]).await;
    assert_eq!(read(&pipe.call(get("k", Level::Eventual)).await).kvs[0].version, 1);
    pipe.send([(3, put("k", "1"))]).await;
    let mut answers = pipe.answers(2).await;
    assert!(written(&answers[&3]).header.is_some());
    assert_eq!(&*read(&answers.remove(&1).expect("its answer")).kvs[0].value, b"1");
    pipe.send_calls(vec![waiting(4, Duration::from_millis(500))]).await;
    let late = failure(pipe.answers(1).await.remove(&4).expect("its answer"));
    assert_eq!(late, Error::WaitTimeout { have: revision + 1, want: 1 << 40 });
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn each_call_has_its_own_deadline() {
    let cluster = Cluster::start(Spec::stable_leader()).await;
    let leader = cluster.leader().await;
    let node = cluster.node(leader);
    let mut pipe = Pipe::open(&node).await;
    assert!(written(&pipe.call(put("k", "0")).await).header.is_some());
    let others: Vec<_> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    others.iter().for_each(|id| cluster.pause(*id));
    let timed = |id, timeout_ms, request| v1::PipelineCall {
        id,
        timeout_ms,
        request: Some(request),
        ..Default::default()
    };
    let calls = vec![
        timed(1, NEVER.as_millis() as u64, put("k", "1")),
        timed(2, 400, put("k", "2")),
        timed(3, 400, get("k", Level::Linearizable)),
        timed(4, NEVER.as_millis() as u64, get("k", Level::Eventual)),
    ];
    pipe.send_calls(calls).await;
    let mut answers = pipe.answers(3).await;
    assert_eq!(read(&answers[&4]).kvs.len(), 1, "an eventual read needs no quorum");
    let mut late = |id| failure(answers.remove(&id).expect("its answer"));
    let (write, read) = (late(2), late(3));
    assert!(matches!(&write, Error::Deadline { maybe_committed: true, .. }), "{write:?}");
    assert!(!read.maybe_committed() && matches!(read, Error::Deadline { .. } | Error::NoQuorum), "{read:?}");
    others.iter().for_each(|id| cluster.resume(*id));
    assert!(pipe.answers(1).await.contains_key(&1), "the patient call outlasts the others");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn calls_above_the_limit_are_refused_individually() {
    let cluster = one_member(&["--inflight-reads-max", "4"]).await;
    let node = cluster.node(1);
    let mut pipe = Pipe::open(&node).await;
    pipe.send_calls((0..20).map(|id| waiting(id, Duration::from_millis(600))).collect()).await;
    let answers = pipe.answers(20).await;
    let errors: Vec<_> = answers.into_values().map(failure).collect();
    let shed = errors.iter().filter(|error| matches!(error, Error::Overloaded { limit: 4, .. })).count();
    let waited = errors.iter().filter(|error| matches!(error, Error::WaitTimeout { .. })).count();
    assert_eq!((waited, shed), (4, 16), "{errors:?}");
    assert!(written(&pipe.call(put("k", "v")).await).header.is_some(), "the stream must stay usable");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_stream_accepts_more_calls_than_it_executes_at_once() {
    let cluster = one_member(&[]).await;
    let mut pipe = Pipe::open(&cluster.node(1)).await;
    // One message contains more calls than can run at once. The rest start as permits are released.
    pipe.send((0..3000).map(|id| (id, put(&format!("k{id}"), "v")))).await;
    drop(std::mem::replace(&mut pipe.messages, tokio::sync::mpsc::channel(1).0));
    let answers = pipe.answers(3000).await;
    assert!(answers.values().all(|answer| matches!(answer, Answer::Put(_))));
    let (more, status) = pipe.end().await;
    assert!(more.is_empty() && status.is_none(), "the stream must end after the last answer: {status:?}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn large_answers_are_split_into_several_messages() {
    let cluster = one_member(&[]).await;
    let node = cluster.node(1);
    let mut pipe = Pipe::open(&node).await;
    pipe.send([(0, put("large", &"v".repeat(900 << 10)))]).await;
    pipe.answers(1).await;
    pipe.send((0..64).map(|id| (id, get("large", Level::Eventual)))).await;
    let answers = pipe.answers(64).await;
    assert!(answers.values().all(|answer| read(answer).kvs[0].value.len() == 900 << 10));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_id_ends_the_stream_after_the_earlier_answers() {
    let cluster = one_member(&[]).await;
    let node = cluster.node(1);
    let mut pipe = Pipe::open(&node).await;
    let calls = [waiting(7, Duration::from_millis(300)), waiting(7, Duration::from_millis(300))];
    pipe.send_calls(calls.to_vec()).await;
    let (answered, status) = pipe.end().await;
    let status = status.expect("an error");
    assert_eq!((answered, status.code()), (vec![7], Code::InvalidArgument));
    let refused = error(&status);
    assert!(matches!(&refused, Error::Invalid(why) if why.contains("id 7 is in use")), "{refused}");
    // An id can be reused once its call has been answered.
    let mut pipe = Pipe::open(&node).await;
    for value in ["1", "2"] {
        assert!(written(&pipe.call(put("k", value)).await).header.is_some());
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn malformed_calls_and_oversized_messages_are_refused() {
    let cluster = one_member(&[]).await;
    let node = cluster.node(1);
    let mut pipe = Pipe::open(&node).await;
    pipe.send_calls(vec![v1::PipelineCall { id: 5, ..Default::default() }]).await;
    let refused = failure(pipe.answers(1).await.remove(&5).expect("its answer"));
    assert!(matches!(&refused, Error::Invalid(why) if why.contains("request is missing")), "{refused}");
    pipe.send_calls(Vec::new()).await;
    let Request::Put(large) = put("k", &"v".repeat(2 << 20)) else { unreachable!("expected a put") };
    pipe.send([(1, get("k", Level::Eventual)), (2, Request::Put(large))]).await;
    let (answered, status) = pipe.end().await;
    let refused = error(&status.expect("an error"));
    assert!(answered.is_empty(), "no call in an oversized message may start");
    assert!(
        matches!(&refused, Error::TooLarge { what, .. } if what == "limits.request_bytes_max"),
        "{refused}"
    );
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_stops_closes_its_streams_cleanly() {
    let mut cluster = one_member(&["--shutdown-timeout", "1h"]).await;
    let mut pipe = Pipe::open(&cluster.node(1)).await;
    assert!(written(&pipe.call(put("k", "v")).await).header.is_some());
    assert_eq!(cluster.stop(1), Some(0));
    let (answered, status) = pipe.end().await;
    assert!(answered.is_empty() && status.is_none(), "{status:?}");
}
