//! The commands for locks and elections.

use std::{
    future::pending,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures::StreamExt;
use quorate::{LockGuard, LockMode, recipes::Recipes};
use serde_json::{Value, json};

use crate::{Outcome, Request, Session};

const STEP: Duration = Duration::from_millis(50);

pub async fn lock(session: &Session, request: &Request) -> Outcome {
    let mut call = session.client.lock(request.key.clone()).ttl(request.ttl().expect("a lock has a TTL"));
    if let Some(timeout) = request.timeout() {
        call = call.wait(timeout);
    }
    if request.shared {
        call = call.mode(LockMode::Shared);
    }
    if let Some(permits) = request.permits {
        call = call.mode(LockMode::Permits(permits));
    }

    let lock = call.await?;
    let token = lock.token();
    session.locks.borrow_mut().insert(request.id, lock);
    Ok(token.into())
}

pub async fn unlock(session: &Session, request: &Request) -> Outcome {
    let lock = request.lock.and_then(|lock| session.locks.borrow_mut().remove(&lock));
    lock.expect("the lock was taken").release().await?;
    Ok(Value::Null)
}

pub fn is_held(session: &Session, request: &Request) -> bool {
    request.lock.is_some_and(|lock| session.locks.borrow().get(&lock).is_some_and(LockGuard::is_held))
}

pub async fn work(session: &Session, request: &Request) -> Outcome {
    let mut last_step = None;
    loop {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        if !is_held(session, request) {
            return Ok(last_step.into());
        }

        if last_step.replace(now.as_secs_f64()).is_none() {
            request.emit("started");
        }
        tokio::time::sleep(STEP).await;
    }
}

pub async fn lead(session: &Session, request: &Request) -> Outcome {
    let election = session.client.elect(request.key.clone()).ttl(request.ttl().expect("a term has a TTL"));
    election
        .run(async |tenure| {
            request.emit(tenure.token());
            pending().await
        })
        .await
}

pub async fn observe(session: &Session, request: &Request) -> Outcome {
    let mut changes = session.client.observe(request.key.clone(), 0).await?;

    while let Some(change) = changes.next().await {
        match change?.leader {
            Some(leader) => request.emit(json!([leader.create_revision, leader.text()?])),
            None => request.emit(Value::Null),
        }
    }
    Ok(Value::Null)
}
