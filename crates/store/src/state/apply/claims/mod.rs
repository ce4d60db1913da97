//! Claims: which calls rely on an entry in a lock's queue.
//!
//! A member that waits for a lock on behalf of a client must take the entry out of the queue if the call
//! fails. But the client may have retried on another member, which finds the same entry, and the first member
//! may be dead. So each call claims the entry in the replicated state, and the entry is deleted when its last
//! claim is withdrawn. A call that succeeds never withdraws its claim.
//!
//! An entry without claims belongs to the client alone, and stays until the client deletes it. That is the case
//! if the client wrote the key itself, or has been granted the lock twice.
//!
//! Claims are not keys, so that they use no revisions: etcd's clients see the same revisions as on etcd.

use bytes::Bytes;
use quorate_types::{NodeId, Txn, mutant::Mutant};
use rpds::RedBlackTreeMapSync;

use super::{Abort, Execution};
use crate::state::{
    Outcome, Rejection,
    format::codec::{Input, Malformed, put_varint},
    leases::op::LeaseOp,
};

/// The maximum number of calls that wait on one entry at the same time. A further call is refused.
const CLAIMS_MAX: usize = 64;

/// The memory of a claimed entry, apart from its key and its claimants.
const ENTRY_BYTES: usize = 104;

/// A call, and the entry that it relies on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockCall {
    pub key: Bytes,
    pub claimant: Claimant,
}

/// A call that a member serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claimant {
    pub member: NodeId,
    /// Tells the call from all others of the member, including those before a restart.
    pub number: u64,
    /// Whether the call may have told its client that it holds the lock. Only the call itself withdraws
    /// such a claim.
    pub is_granted: bool,
}

/// Runs a transaction that creates the entry or checks it, and then claims the entry. A grant is claimed only
/// if the transaction succeeds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub call: LockCall,
    pub txn: Txn,
}

impl Claimant {
    fn is_same_call(&self, other: &Claimant) -> bool {
        (self.member, self.number) == (other.member, other.number)
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.member);
        put_varint(out, self.number);
        out.push(u8::from(self.is_granted));
    }

    pub(crate) fn decode(input: &mut Input) -> Result<Claimant, Malformed> {
        Ok(Claimant { member: input.varint()?, number: input.varint()?, is_granted: input.flag()? })
    }
}

/// The claims on each entry. Only keys that exist have claims.
#[derive(Clone, Default)]
pub(crate) struct Claims {
    by_key: RedBlackTreeMapSync<Box<[u8]>, Box<[Claimant]>>,
    bytes: u64,
}

impl Claims {
    fn on(&self, key: &[u8]) -> &[Claimant] {
        self.by_key.get(key).map_or(&[], |claimants| claimants)
    }

    /// Returns the estimated memory of all claims.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn set(&mut self, key: &[u8], claimants: &[Claimant]) {
        self.bytes = self.bytes - entry_bytes(key, self.on(key)) + entry_bytes(key, claimants);

        if claimants.is_empty() {
            self.by_key.remove_mut(key);
        } else {
            self.by_key.insert_mut(key.into(), claimants.into());
        }
    }

    pub fn waiting(&self) -> impl Iterator<Item = LockCall> {
        self.by_key.iter().flat_map(|(key, claimants)| {
            let waiting = claimants.iter().filter(|claimant| !claimant.is_granted);
            waiting.map(|claimant| LockCall { key: Bytes::copy_from_slice(key), claimant: *claimant })
        })
    }

    /// Returns the operations that build these claims.
    pub fn ops(&self) -> impl Iterator<Item = LeaseOp> {
        let entries = self.by_key.iter();
        entries
            .map(|(key, all)| LeaseOp::Claims { key: Bytes::copy_from_slice(key), claimants: all.to_vec() })
    }
}

/// Estimates the memory of the claims on one entry.
fn entry_bytes(key: &[u8], claimants: &[Claimant]) -> u64 {
    if claimants.is_empty() { 0 } else { (ENTRY_BYTES + key.len() + size_of_val(claimants)) as u64 }
}

impl Execution<'_> {
    pub(crate) fn claim(&mut self, claim: &Claim) -> Result<Outcome, Abort> {
        let LockCall { key, claimant } = &claim.call;
        let mut claimants = self.batch.leases.claims.on(key).to_vec();
        let belongs_to_client = claimants.is_empty() && self.batch.find(key).is_some();
        let result = self.txn(&claim.txn)?;
        if belongs_to_client || self.batch.find(key).is_none() {
            return Ok(Outcome::Txn(result));
        }
        let own = Claimant { is_granted: claimant.is_granted && result.succeeded, ..*claimant };
        // A delayed command of the same call must not take back its grant.
        claimants.retain(|other| !other.is_same_call(&own) || (other.is_granted && !own.is_granted));
        if own.is_granted && claimants.iter().any(|other| other.is_granted) {
            claimants.clear();
        } else if claimants.len() >= CLAIMS_MAX {
            let what = "calls that wait for one lock with one lease".to_owned();
            return Err(Rejection::TooMany { what, limit: CLAIMS_MAX as u64 }.into());
        } else if !claimants.iter().any(|other| other.is_same_call(&own)) {
            claimants.push(own);
        }
        self.set_claims(key, claimants);
        Ok(Outcome::Txn(result))
    }

    /// Withdraws the claims of failed calls, and deletes the entries that no other call relies on. A granted
    /// claim is withdrawn only if the command says that the call may have been granted.
    pub(crate) fn withdraw(&mut self, calls: &[LockCall]) -> Outcome {
        for LockCall { key, claimant } in calls {
            let is_withdrawn =
                |other: &Claimant| other.is_same_call(claimant) && (claimant.is_granted || !other.is_granted);
            let mut claimants = self.batch.leases.claims.on(key).to_vec();
            let Some(position) = claimants.iter().position(is_withdrawn) else { continue };
            claimants.remove(position);
            if claimants.is_empty() || Mutant::LateCleanupRemovesRetry.is_on() {
                self.remove(key.clone());
            } else {
                self.set_claims(key, claimants);
            }
        }
        Outcome::Marker
    }

    pub(crate) fn is_claimed(&self, key: &[u8]) -> bool {
        !self.batch.leases.claims.on(key).is_empty()
    }

    /// Drops the claims on a key that is written or deleted.
    pub(crate) fn drop_claims(&mut self, key: &Bytes) {
        self.set_claims(key, Vec::new());
    }

    fn set_claims(&mut self, key: &Bytes, claimants: Vec<Claimant>) {
        if self.batch.leases.claims.on(key) != claimants {
            self.batch.push_lease_op(LeaseOp::Claims { key: key.clone(), claimants });
        }
    }
}

#[cfg(test)]
mod tests;
