//! Which calls a connection may make while the client port is at its limit.

use quorate_types::Error;

use crate::context::RpcContext;

/// Fails if the call would make its client depend on a connection that has no slot. Protects the slot of a connection
/// that renews a lease.
pub fn claim(path: &str, call: &RpcContext) -> Result<(), Error> {
    let connection = call.memory().connection();
    match path.rsplit_once('/') {
        Some((_, "KeepAlive" | "LeaseKeepAlive")) => connection.record_renewal(),
        Some((_, "Watch" | "Observe" | "Grant" | "LeaseGrant" | "Acquire" | "Lock" | "Campaign"))
        | Some(("/quorate.v1.LeasedKv", _)) => connection.claim_slot()?,
        _ => {}
    }
    Ok(())
}
