//! The commands that read and delete ranges of keys.

use futures::TryStreamExt;
use quorate::{KeyRange, KeyValue};
use serde_json::json;

use crate::{Outcome, Request, Session};

pub async fn list(session: &Session, request: &Request) -> Outcome {
    let mut range = timed!(session.client.range(keys(request)), request).limit(request.limit);
    if request.descending {
        range = range.descending();
    }
    if request.keys_only {
        range = range.keys_only();
    }

    let answer = range.await?;
    answer.result.kvs.iter().map(key_and_value).collect()
}

pub async fn stream(session: &Session, request: &Request) -> Outcome {
    let stream = timed!(session.client.range(keys(request)), request).stream().await?;
    let pairs: Vec<KeyValue> = stream.try_collect().await?;
    pairs.iter().map(key_and_value).collect()
}

pub async fn count(session: &Session, request: &Request) -> Outcome {
    let count = timed!(session.client.range(keys(request)), request).count().await?;
    Ok(count.into())
}

pub async fn delete(session: &Session, request: &Request) -> Outcome {
    let answer = timed!(session.client.delete(keys(request)), request).await?;
    Ok(answer.result.deleted.into())
}

pub fn key_and_value(pair: &KeyValue) -> Outcome {
    let (key, value) = (pair.key_text()?, pair.text()?);
    Ok(json!([key, value]))
}

fn keys(request: &Request) -> KeyRange {
    match &request.end {
        Some(end) => KeyRange::interval(request.key.clone(), Some(end.clone().into())),
        None => KeyRange::prefix(request.key.clone()),
    }
}
