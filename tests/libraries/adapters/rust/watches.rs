//! The commands that follow keys.

use std::time::Duration;

use futures::StreamExt;
use quorate::{KeyRange, WatchUpdate};
use serde_json::Value;

use crate::{Outcome, Request, Session};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub async fn watch(session: &Session, request: &Request) -> Outcome {
    let keys = KeyRange::prefix(request.key.clone());
    let mut updates = session.client.watch(keys).from_revision(request.revision).await?;
    request.emit("started");

    while let Some(update) = updates.next().await {
        if let WatchUpdate::Events { events, .. } = update? {
            for event in events {
                request.emit(event.kv.key_text()?);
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
