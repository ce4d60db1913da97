//! Keys: the tree and the search (`list`), one key with its history (`versions`), and edits (`write`).

mod list;
mod versions;
mod write;

use std::future::ready;

use axum::{
    Router,
    extract::DefaultBodyLimit,
    http::StatusCode,
    routing::{get, post},
};
use quorate_client::Client;
use quorate_types::Level;

use crate::server::{Exact, Problem};

/// The size limit of an edit. Escapes and JSON can make the largest value five times as long.
const EDIT_BYTES_MAX: usize = 16 << 20;

pub(super) fn router(allow_writes: bool) -> Router<Client> {
    let write = if allow_writes { post(write::write) } else { post(refuse_write) };
    Router::new()
        .route("/keys", get(list::list))
        .route("/keys/value", get(versions::value))
        .route("/keys/download", get(versions::download))
        .route("/keys/history", get(versions::history))
        .route("/keys/writable", get(move || ready(Exact(allow_writes))))
        .route("/keys/outcome", post(write::outcome).layer(DefaultBodyLimit::max(EDIT_BYTES_MAX)))
        .route("/keys/write", write.layer(DefaultBodyLimit::max(EDIT_BYTES_MAX)))
}

async fn refuse_write() -> Problem {
    Problem::new(StatusCode::FORBIDDEN, "this console is read-only: start it with --allow-writes")
}

/// Returns the level of a read. The user can accept stale data, which members serve even without a quorum.
fn level(stale: bool) -> Level {
    if stale { Level::Eventual } else { Level::Linearizable }
}
