//! Conversions of membership changes.

use quorate_types::{Error, MemberChange, NewMember, same_fields};

use super::required;
use crate::pb::v1::{self, change_members_request::Change};

same_fields!(NewMember, v1::NewMember { peer_addr, client_addr, is_replica, replaces });

impl From<MemberChange> for Change {
    fn from(change: MemberChange) -> Self {
        match change {
            MemberChange::Add(member) => Change::Add(member.into()),
            MemberChange::Promote(id) => Change::Promote(id),
            MemberChange::Demote(id) => Change::Demote(id),
            MemberChange::Remove(id) => Change::Remove(id),
            MemberChange::Update { id, peer_addr, client_addr } => {
                Change::Update(v1::NewAddresses { id, peer_addr, client_addr })
            }
            MemberChange::Lead(id) => Change::Lead(id),
            MemberChange::Upgrade => Change::Upgrade(v1::Upgrade {}),
        }
    }
}

impl From<Change> for MemberChange {
    fn from(change: Change) -> Self {
        match change {
            Change::Add(member) => MemberChange::Add(member.into()),
            Change::Promote(id) => MemberChange::Promote(id),
            Change::Demote(id) => MemberChange::Demote(id),
            Change::Remove(id) => MemberChange::Remove(id),
            Change::Update(v1::NewAddresses { id, peer_addr, client_addr }) => {
                MemberChange::Update { id, peer_addr, client_addr }
            }
            Change::Lead(id) => MemberChange::Lead(id),
            Change::Upgrade(v1::Upgrade {}) => MemberChange::Upgrade,
        }
    }
}

/// Converts a membership change request.
///
/// # Errors
/// `Invalid` if the request contains no change.
pub fn member_change(change: Option<Change>) -> Result<MemberChange, Error> {
    required("change", change).map(Into::into)
}
