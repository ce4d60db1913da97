//! Scenarios in which the first attempt of a write reaches the leader long after its hedge.

use std::{pin::pin, sync::Arc};

use quorate_client::{Client, ClientBuilder};
use quorate_types::{KeyRange, Level, Route, mutant::Mutant};
use tokio::time::{sleep, timeout};

use super::{Scenario, Stage};
use crate::{
    nemesis::CLIENTS,
    world::{client_addr, ms},
};

pub fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new("a_put_is_overtaken_by_its_hedge", 3, |s| Box::pin(late_put(s)))
            .with_real_keepalive()
            .catches(Mutant::HedgedWithoutSession, "exactly once: "),
        Scenario::new("a_request_for_a_lock_arrives_after_its_release", 3, |s| Box::pin(late_lock(s)))
            .with_real_keepalive(),
    ]
}

fn client(stage: &Stage, sessions: bool) -> Client {
    let builder = ClientBuilder::new([1, 2, 3].map(client_addr)).env(stage.world().client_env());
    builder.sessions(sessions).build().expect("endpoints are valid")
}

/// Delays the messages between the clients and the leader while `calls` begin. Returns whether they ended meanwhile.
async fn without_leader(stage: &Stage, client: &Client, calls: impl Future) -> bool {
    let id = stage.leader(None).await;
    let leader = stage.member(id).name();
    let mut calls = pin!(calls);
    turmoil::hold(leader.as_str(), CLIENTS);

    // While this get waits on the same stream, an attempt that its hedge has overtaken is not cancelled.
    let bystander = client.get("k").route(Route::Member(id)).into_future();
    let (_, has_ended) = tokio::join!(bystander, async {
        let has_ended = timeout(ms(1500), &mut calls).await.is_ok();
        turmoil::release(leader.as_str(), CLIENTS);
        has_ended
    });

    if !has_ended {
        calls.await;
    }
    sleep(ms(300)).await;
    has_ended
}

async fn late_put(stage: Arc<Stage>) {
    stage.leader(None).await;
    for sessions in [true, false] {
        let client = client(&stage, sessions);
        for _ in 0..10 {
            stage.put_until_acked(&client, "k").await;
            stage.read(&client, Level::Linearizable, 1).await;
        }

        // Only a put that returns a value shares its stream with gets.
        let has_ended = without_leader(&stage, &client, stage.put_asking(&client, "k", 0, true)).await;
        assert!(has_ended || !sessions, "hedges: a put has waited for a silent leader");
    }
}

async fn late_lock(stage: Arc<Stage>) {
    stage.leader(None).await;
    let client = client(&stage, true);
    let lock_and_release = async || client.lock("job").await.unwrap().release().await.unwrap();
    for _ in 0..10 {
        lock_and_release().await;
        client.get("k").await.unwrap();
    }

    assert!(
        without_leader(&stage, &client, lock_and_release()).await,
        "hedges: a lock has waited for a silent leader"
    );
    let queue = client.range(KeyRange::prefix("job")).await.unwrap().result.kvs;
    assert!(queue.is_empty(), "hedges: a late copy has taken the lock again");
}
