//! Versions of the log format.
//!
//! During an upgrade, two versions run side by side. The membership stores a log format for each member.
//! That format does not change until `quorate upgrade` raises it. Until then, operations that need a newer
//! format are rejected, so members can still be downgraded.

use quorate_store::state::Operation;

/// The newest log format that this version reads. Increase it when an operation is added.
pub const LOG_FORMAT: u32 = 2;

/// Returns the first log format that supports `operation`.
pub fn first_format(operation: &Operation) -> u32 {
    match operation {
        Operation::Put(_)
        | Operation::Delete(_)
        | Operation::Txn(_)
        | Operation::Compact(_)
        | Operation::Marker
        | Operation::Grant(_)
        | Operation::Revoke(_)
        | Operation::Expire(_) => 1,
        Operation::EtcdTxn(_) | Operation::SetAlarm(_) | Operation::Time { .. } => 2,
    }
}
