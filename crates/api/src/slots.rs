//! What a call needs from its connection: a slot on the client port, and room to stay open.

use std::sync::LazyLock;

use quorate_common::log_limit::LogLimit;
use quorate_transport::LongLived;
use quorate_types::Error;

use crate::context::RpcContext;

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
    long_lived(path).map_or(Ok(()), |kind| claim_room(kind, call))
}

fn claim_room(kind: LongLived, call: &RpcContext) -> Result<(), Error> {
    static LOG: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);
    let claimed = call.memory().claim(kind);
    // etcd's error does not name the limit, and some libraries retry without reporting it.
    if let Err(error) = &claimed
        && LOG.allows()
    {
        quorate_telemetry::warn!(%error, "a client has too many streams: raise the limit, or watch prefixes");
    }
    claimed
}

fn long_lived(path: &str) -> Option<LongLived> {
    match path.rsplit_once('/')?.1 {
        "Watch" | "Observe" => Some(LongLived::Watch),
        "Acquire" | "Lock" | "Campaign" => Some(LongLived::Waiter),
        "KeepAlive" | "LeaseKeepAlive" | "Pipeline" => Some(LongLived::Requests),
        _ => None,
    }
}
