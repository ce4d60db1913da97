//! Versions of the log format: which operations the log can contain, and by which [`Rules`] they are applied.
//!
//! During an upgrade, two versions run side by side. The membership stores a log format for each member, and
//! the lowest one is the cluster's. It does not change until `quorate upgrade` raises it. Until then, all
//! members apply the old rules, and operations that need a newer format are rejected, so members can still be
//! downgraded.
//!
//! [`Rules`]: quorate_store::state::Rules

use quorate_store::state::{AuthUpdate, Operation};

use super::types::Peer;

/// The newest log format that this version reads. Increase it when an operation is added or a rule changes.
pub const LOG_FORMAT: u32 = 4;

/// The first log format in which the signing key can be replaced, and a user's locks end with the user.
pub const ROTATION_FORMAT: u32 = 4;

/// The first log format that records the countdowns of leases and the claims on locks.
pub const CLAIMS_FORMAT: u32 = 3;

/// The first log format whose data older versions must be made to refuse. They do not check the log format, and
/// would apply the entries by their own rules.
pub const FENCED_FORMAT: u32 = 3;

/// Returns the log format of a cluster with these members.
pub fn of_cluster<'a>(members: impl IntoIterator<Item = &'a Peer>) -> u32 {
    // The first release did not record a format.
    members.into_iter().map(|peer| peer.format).min().unwrap_or(0).max(1)
}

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
        Operation::Auth(update) if matches!(**update, AuthUpdate::RotateSigningKey(_)) => ROTATION_FORMAT,
        Operation::LeaseProgress(_)
        | Operation::Claim(_)
        | Operation::Withdraw(_)
        | Operation::Import(_)
        | Operation::Auth(_) => 3,
    }
}
