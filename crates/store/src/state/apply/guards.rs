//! Checks the fencing guards of a command.

use bytes::Bytes;
use quorate_types::{Guard, LockKey, Revision, mutant::Mutant};

use super::batch::ApplyBatch;
use crate::state::{Caller, Need, Rejection, Rules, auth::rules, format::block::RecordMeta};

/// The maximum number of keys scanned to find the current holder of a lost lock. The scan takes about 100 µs.
/// The limit affects the answer, so it must be the same on all members.
const QUEUE_KEYS_MAX: usize = 1024;

/// A guard holds if its key exists, its create revision equals the fencing token, and its lease is live.
pub(crate) fn check(batch: &ApplyBatch, guards: &[Guard], caller: &Caller) -> Result<(), Rejection> {
    for Guard { owner_key, fencing_token } in guards.iter().filter(|_| !Mutant::GuardIgnored.is_on()) {
        let found = batch.find(owner_key).filter(|found| is_live(batch, &found.meta));
        let create = found.map(|found| found.meta.create);
        if create != Some(*fencing_token) {
            let current_token = current_token(batch, owner_key)
                .filter(|_| may_read_queue(batch, caller, owner_key))
                .or(create)
                .unwrap_or(0);
            let owner_key = owner_key.clone();
            return Err(Rejection::LockLost { owner_key, token: *fencing_token, current_token });
        }
    }
    Ok(())
}

/// Whether the caller may learn about the other entries in the queue that `key` belongs to.
fn may_read_queue(batch: &ApplyBatch, caller: &Caller, key: &Bytes) -> bool {
    LockKey::name_in(key)
        .is_none_or(|name| rules::check(batch, caller, Need::Read(&LockKey::queue(&name))).is_ok())
}

/// Whether a key's lease, if it has one, can still hold a lock.
fn is_live(batch: &ApplyBatch, meta: &RecordMeta) -> bool {
    let ignores_leases = batch.rules < Rules::V3 || Mutant::RevocationAnsweredEarly.is_on();
    ignores_leases || meta.lease == 0 || batch.leases.is_live(meta.lease)
}

/// Returns the fencing token of a lock's current holder, which is the create revision of the oldest entry in
/// the queue that `key` belongs to. The token is 0 if there is no holder. To keep refusals cheap, it is also
/// 0 if the queue's range has more than [`QUEUE_KEYS_MAX`] keys. Returns `None` if `key` is not known to
/// belong to a lock.
fn current_token(batch: &ApplyBatch, key: &Bytes) -> Option<Revision> {
    let native = LockKey::decode(key).map(|key| key.name);
    if batch.rules < Rules::V3 {
        let name = native?;
        let found = batch.find_up_to(&LockKey::native_queue(&name), QUEUE_KEYS_MAX).unwrap_or_default();
        let entries =
            found.iter().filter(|(key, _)| LockKey::decode(key).is_some_and(|key| key.name == name));
        return Some(entries.map(|(_, meta)| meta.create).min().unwrap_or(0));
    }
    let name = LockKey::name_in(key)?;
    let found = batch.find_up_to(&LockKey::queue(&name), QUEUE_KEYS_MAX).unwrap_or_default();
    let is_entry = |(key, meta): &(Bytes, RecordMeta)| {
        LockKey::of_possible_entry(&meta.to_pair(key.clone(), Bytes::new()))
            .is_some_and(|key| key.name == name)
    };
    let oldest = found.into_iter().filter(is_entry).map(|(_, meta)| meta).min_by_key(|meta| meta.create);
    let holder = oldest.filter(|meta| is_live(batch, meta));
    holder.map(|meta| meta.create).or(native.map(|_| 0))
}
