//! Versions of the log format: which operations the log can contain, and by which [`Rules`] they are applied.
//!
//! During an upgrade, two versions run side by side. The membership stores a log format for each member, and
//! the lowest one is the cluster's. It does not change until `quorate upgrade` raises it. Until then, all
//! members apply the old rules, and operations that need a newer format are rejected, so members can still be
//! downgraded.
//!
//! [`Rules`]: quorate_store::state::Rules

use quorate_store::state::{AuthUpdate, EtcdOp, EtcdTxn, Operation};
use quorate_types::{Op, Txn};

use super::types::Peer;

/// The newest log format that this version reads. Increase it when an operation is added or a rule changes.
///
/// The previous release reads this format too, and two places rely on that. A release that increases it must handle
/// founding members that run the previous release, and a leader of that release, which reports an upgrade as done.
pub const LOG_FORMAT: u32 = 4;

/// The first log format in which the signing key can be replaced, and a user's locks end with the user.
pub const ROTATION_FORMAT: u32 = 4;

/// The first log format that records the countdowns of leases and the claims on locks.
pub const CLAIMS_FORMAT: u32 = 3;

/// The first log format whose data older versions must be made to refuse. They do not check the log format, and
/// would apply the entries by their own rules.
pub const FENCED_FORMAT: u32 = 3;

/// The most compares and operations that all versions can decode in a transaction, beside its guards.
const SHORT_TXN_PARTS_MAX: usize = (32 << 10) - 32;

/// The first log format whose versions all replicate longer transactions.
const LONG_TXN_FORMAT: u32 = 4;

/// Returns the log format of a cluster with these members.
pub fn of_cluster<'a>(members: impl IntoIterator<Item = &'a Peer>) -> u32 {
    // The first release did not record a format.
    members.into_iter().map(|peer| peer.format).min().unwrap_or(0).max(1)
}

/// Returns the first log format that supports `operation`.
pub fn first_format(operation: &Operation) -> u32 {
    match operation {
        Operation::Txn(txn) if parts(txn) > SHORT_TXN_PARTS_MAX => LONG_TXN_FORMAT,
        Operation::EtcdTxn(txn) if etcd_parts(txn) > SHORT_TXN_PARTS_MAX => LONG_TXN_FORMAT,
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

fn parts(txn: &Txn) -> usize {
    let of = |op: &Op| if let Op::Txn(nested) = op { 1 + parts(nested) } else { 1 };
    txn.compares.len() + txn.then_ops.iter().chain(&txn.else_ops).map(of).sum::<usize>()
}

fn etcd_parts(txn: &EtcdTxn) -> usize {
    let of = |op: &EtcdOp| if let EtcdOp::Txn(nested) = op { 1 + etcd_parts(nested) } else { 1 };
    txn.compares.len() + txn.ops().map(of).sum::<usize>()
}

#[test]
fn a_long_transaction_needs_members_that_can_all_decode_it() {
    for (count, formats) in [(SHORT_TXN_PARTS_MAX - 1, [1, 2]), (SHORT_TXN_PARTS_MAX, [4, 4])] {
        let nested = Txn { then_ops: vec![Op::get("k"); count], ..Txn::default() };
        let native = Operation::Txn(Txn { else_ops: vec![Op::Txn(nested)], ..Txn::default() });
        let nested = EtcdTxn { else_ops: vec![EtcdOp::Txn(EtcdTxn::default()); count], ..EtcdTxn::default() };
        let etcd = Operation::EtcdTxn(EtcdTxn::only(EtcdOp::Txn(nested)));
        assert_eq!([&native, &etcd].map(first_format), formats);
    }
}
