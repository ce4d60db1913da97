//! Scenarios with locks: a session that ends while waiting for a lock, and a release that arrives late.

use std::{sync::Arc, time::Duration};

use quorate_client::{
    Client,
    api::LeaseApi,
    recipes::{LockOptions, Recipes, lock},
};
use quorate_types::{
    Acquire, CallOptions, Error, Grant, Held, LeaseId, LockMode, LockProgress, mutant::Mutant,
};

use super::{Scenario, Stage};
use crate::{
    workload::Token,
    world::{ms, now},
};

const NAME: &str = "lock";

/// Session TTL, long enough to outlast every script.
const TTL: Duration = Duration::from_secs(30);

pub fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new("a_session_that_ends_in_the_queue", 3, |s| {
            Box::pin(async move { report_error(&s, ends_in_the_queue(&s).await) })
        })
        .catches(Mutant::LockToDeadSession, "locks: "),
        Scenario::new("a_release_that_comes_late", 3, |s| {
            Box::pin(async move { report_error(&s, late_release(&s).await) })
        })
        .catches(Mutant::UnlockWithoutToken, "mutual exclusion: "),
    ]
}

/// Reports a script error as a violation. The script must inject no fault that can fail the call.
pub fn report_error(stage: &Stage, done: Result<(), Error>) {
    if let Err(error) = done {
        stage.world().trace.violation(format!("liveness: the script failed: {error}"));
    }
}

/// Waits until the cluster is ready, and returns a client.
pub async fn client(stage: &Stage) -> Client {
    stage.leader(None).await;
    let client = stage.client_for(&[1, 2, 3], Duration::from_secs(3));
    stage.put_until_acked(&client, "k").await;
    client
}

pub async fn session(client: &Client) -> Result<LeaseId, Error> {
    let grant = Grant { id: 0, ttl: TTL, session: false };
    Ok(client.grant(grant, CallOptions::default()).await?.result.id)
}

fn request(session: LeaseId) -> Acquire {
    Acquire { name: NAME.into(), session, mode: LockMode::Exclusive, value: "".into() }
}

/// Acquires the lock, which the caller expects to be free.
async fn take(client: &Client, session: LeaseId) -> Result<Held, Error> {
    let mut acquiring = lock::acquire(client, request(session), CallOptions::default()).await?;
    loop {
        if let LockProgress::Granted(held) = acquiring.next().await? {
            return Ok(held);
        }
    }
}

/// A waiter's session is revoked, and then the holder releases the lock.
async fn ends_in_the_queue(stage: &Stage) -> Result<(), Error> {
    let client = client(stage).await;
    let holder = client.lock(NAME).ttl(TTL).await?;
    let session = session(&client).await?;
    let mut waiting = lock::acquire(&client, request(session), CallOptions::default()).await?;
    // The first progress report shows that the session is queued.
    waiting.next().await?;
    client.revoke(session, CallOptions::default()).await?;
    let waits = tokio::spawn(async move { tokio::time::timeout(ms(10_000), waiting.next()).await });
    tokio::time::sleep(ms(100)).await;
    holder.release().await?;
    if let Ok(Ok(Ok(LockProgress::Granted(held)))) = waits.await {
        stage.world().trace.violation(format!(
            "locks: token {} was granted to session {session}, which had ended",
            held.fencing_token
        ));
    }
    Ok(())
}

/// A session releases a lock and acquires it again. Then the first release arrives a second time,
/// and another client tries to take the lock.
async fn late_release(stage: &Arc<Stage>) -> Result<(), Error> {
    let client = client(stage).await;
    let sent = now();
    let session = session(&client).await?;
    let first = take(&client, session).await?;
    lock::release(&client, first.guard(), CallOptions::default()).await?;
    let second = take(&client, session).await?;
    let granted = now();
    let late = lock::release(&client, first.guard(), CallOptions::default()).await;
    stage.world().trace.event("script", format!("releases the lock again: {late:?}"));
    let other = client.try_lock(LockOptions { ttl: TTL, ..LockOptions::new(NAME) }).await?;
    let token = |client, token, granted, held_until| Token {
        name: NAME.to_owned(),
        token,
        client,
        granted,
        held_until,
    };
    let mut history = stage.clients.history();
    history.tokens.push(token(1, second.fencing_token, granted, Some(sent + TTL / 2)));
    history.tokens.extend(other.map(|other| token(2, other.token(), now(), None)));
    Ok(())
}
