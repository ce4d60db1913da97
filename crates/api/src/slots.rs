//! What a call needs from its connection: a slot on the client port, and room to stay open.

use std::sync::LazyLock;

use bytes::Bytes;
use quorate_client::api::KvApi;
use quorate_common::log_limit::LogLimit;
use quorate_node::Node;
use quorate_transport::LongLived;
use quorate_types::{Error, KeyRange, Level, Range};

use crate::{
    charges::{OBSERVER_BYTES, PIPELINE_BYTES, WAITER_BYTES, WATCH_STREAM_BYTES},
    context::RpcContext,
};

/// Fails if the call would make its client depend on a connection that has no slot. Protects the slot of a connection
/// that renews a lease. Also fails if a long-lived call would take the room of short ones.
pub fn claim(path: &str, call: &RpcContext) -> Result<(), Error> {
    let connection = call.memory().connection();
    match path.rsplit_once('/') {
        Some((_, "KeepAlive" | "LeaseKeepAlive")) => connection.record_renewal(),
        Some((_, "Watch" | "Observe" | "Grant" | "LeaseGrant" | "Acquire" | "Lock" | "Campaign"))
        | Some(("/quorate.v1.LeasedKv", _)) => connection.claim_slot()?,
        _ => {}
    }

    let Some((kind, bytes)) = long_lived(path) else { return Ok(()) };
    call.memory().claim(kind).inspect_err(log_refusal)?;
    call.memory().take_room(bytes);
    Ok(())
}

/// Fails if only the reserve for waiters had room for the call, and `entry` would make the lock's `queue` longer. The
/// reserve is for a call that finds the lock free, or that returns to its entry after another member has failed.
pub async fn admit_waiter(
    node: &Node,
    call: &RpcContext,
    entry: &Bytes,
    queue: KeyRange,
) -> Result<(), Error> {
    let Err(refusal) = call.memory().check_new_waiter() else { return Ok(()) };

    // Boxed so that it does not inflate the future of every waiter.
    let has_keys = |keys| Box::pin(has_keys(node, call, keys));
    if has_keys(KeyRange::key(entry.clone())).await? || !has_keys(queue).await? {
        return Ok(());
    }

    log_refusal(&refusal);
    Err(refusal)
}

/// Reads this member's own state, so that a refusal costs the leader nothing.
async fn has_keys(node: &Node, call: &RpcContext, keys: KeyRange) -> Result<bool, Error> {
    let range = Range { count_only: true, ..Range::new(keys) };
    let answer = node.range_with(range, Level::Eventual.into(), call.part_options()).await?;
    Ok(answer.result.count > 0)
}

/// etcd's error does not name the limit, and some libraries retry without reporting it.
fn log_refusal(error: &Error) {
    static LOG: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);
    if LOG.allows() {
        quorate_telemetry::warn!(%error, "clients have too many watch streams or waiters: raise the limit");
    }
}

/// Returns the kind of a call that can stay open, and the room that it takes.
fn long_lived(path: &str) -> Option<(LongLived, usize)> {
    match path.rsplit_once('/')?.1 {
        "Watch" => Some((LongLived::Watch, WATCH_STREAM_BYTES)),
        "Observe" => Some((LongLived::Watch, OBSERVER_BYTES)),
        "Acquire" | "Lock" | "Campaign" => Some((LongLived::Waiter, WAITER_BYTES)),
        "KeepAlive" | "LeaseKeepAlive" => Some((LongLived::Requests, 0)),
        "Pipeline" => Some((LongLived::Requests, PIPELINE_BYTES)),
        _ => None,
    }
}
