//! Encoding of the claims on locks.

use quorate_store::state::{Claim, Claimant, LockCall};

use super::super::CodecError;
use crate::wire as pb;

impl From<LockCall> for pb::LockCall {
    fn from(LockCall { key, claimant }: LockCall) -> Self {
        let Claimant { member: member_id, number, is_granted } = claimant;
        pb::LockCall { key, member_id, number, is_granted }
    }
}

impl From<pb::LockCall> for LockCall {
    fn from(pb::LockCall { key, member_id: member, number, is_granted }: pb::LockCall) -> Self {
        LockCall { key, claimant: Claimant { member, number, is_granted } }
    }
}

impl From<Claim> for pb::Claim {
    fn from(claim: Claim) -> Self {
        pb::Claim { call: Some(claim.call.into()), txn: Some(claim.txn.into()) }
    }
}

impl TryFrom<pb::Claim> for Claim {
    type Error = CodecError;

    fn try_from(claim: pb::Claim) -> Result<Self, CodecError> {
        let call = claim.call.ok_or(CodecError::Missing("Claim.call"))?.into();
        Ok(Claim { call, txn: claim.txn.ok_or(CodecError::Missing("Claim.txn"))?.try_into()? })
    }
}
