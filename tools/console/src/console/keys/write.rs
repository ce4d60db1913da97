//! Edits. Each is a compare-and-set, so that none overwrites a version which its author has not seen.

use axum::{Json, extract::State, http::StatusCode};
use quorate_client::Client;
use quorate_types::{Compare, Op, Put, Revision, json::Number};
use serde::Deserialize;

use crate::{
    escaped::Escaped,
    server::{Exact, Problem},
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Edit {
    key: Escaped,
    /// The revision of the version that the author saw, or 0 for a new key.
    mod_revision: Number,
    change: Change,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Change {
    /// The lease is that of the version that the author saw, which the key keeps.
    Put {
        value: Escaped,
        lease: Number,
    },
    Delete,
}

/// Answers with the revision of the write.
pub(super) async fn write(
    State(client): State<Client>,
    Json(edit): Json<Edit>,
) -> Result<Exact<Revision>, Problem> {
    let Edit { key: Escaped(key), mod_revision: Number(seen), change } = edit;
    let op = match change {
        Change::Put { value, lease } => {
            Op::Put(Put { key: key.clone(), value: value.0, lease: lease.0, ..Put::default() })
        }
        Change::Delete => Op::delete(key.clone()),
    };
    let answer = client.txn().when(Compare::mod_revision(key, seen)).then(op).await?;
    if !answer.result.succeeded {
        let why = if seen == 0 { "the key already exists" } else { "the key has changed since you read it" };
        return Err(Problem::new(StatusCode::CONFLICT, why));
    }
    Ok(Exact(answer.header.revision))
}
