//! The commands that follow keys.

use std::time::Duration;

use futures::StreamExt;
use quorate::{KeyRange, WatchUpdate};
use serde_json::Value;

use crate::{Outcome, Request, Session, ranges::key_and_value};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub async fn watch(session: &Session, request: &Request) -> Outcome {
    let keys = KeyRange::prefix(request.key.clone());
    let mut watch = session.client.watch(keys).from_revision(request.revision);
    if request.previous {
        watch = watch.prev_kv();
    }

    let mut updates = watch.await?;
    request.emit("started");
    tokio::time::sleep(Duration::from_secs_f64(request.delay)).await;

    while let Some(update) = updates.next().await {
        if let WatchUpdate::Events { events, .. } = update? {
            for event in events {
                match &event.prev_kv {
                    Some(previous) => request.emit(key_and_value(previous)?),
                    None => request.emit(event.kv.key_text()?),
                }
            }
        }
    }
    Ok(Value::Null)
}

pub async fn mirror(session: &Session, request: &Request) -> Outcome {
    let mirror = session.client.mirror(request.key.clone()).await?;

    let mut reported = None;
    loop {
        let is_in_contact = mirror.is_in_contact();
        if reported.replace(is_in_contact) != Some(is_in_contact) {
            request.emit(is_in_contact);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub async fn snapshots(session: &Session, request: &Request) -> Outcome {
    let mut mirror = session.client.mirror(request.key.clone()).await?;

    let mut snapshot = mirror.snapshot();
    loop {
        request.emit(snapshot.iter().map(key_and_value).collect::<Outcome>()?);
        snapshot = mirror.changed().await?;
    }
}
