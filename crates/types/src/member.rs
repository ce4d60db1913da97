//! Cluster membership changes.

use crate::NodeId;

/// A member to add to a cluster.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::{MemberChange, NewMember};
///
/// // Member 2 leaves as soon as the new member has caught up.
/// let change = MemberChange::Add(NewMember {
///     peer_addr: "10.0.0.4:7501".into(),
///     client_addr: "10.0.0.4:7401".into(),
///     replaces: 2,
///     ..NewMember::default()
/// });
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewMember {
    /// The `host:port` address that peers use to reach the member.
    pub peer_addr: String,
    /// The `host:port` address that clients use to reach the member. Empty if it does not serve clients.
    pub client_addr: String,
    /// Whether the member remains a non-voting read replica. Otherwise it is promoted to voter once it has
    /// caught up.
    pub is_replica: bool,
    /// The member to remove at the moment the new one becomes a voter, or 0 for none.
    pub replaces: NodeId,
}

/// A membership change or a leadership transfer.
///
/// ```
/// # use quorate_types as quorate;
/// use quorate::MemberChange;
///
/// // These changes make read replica 4 a voter in place of member 3.
/// let changes = [MemberChange::Promote(4), MemberChange::Demote(3)];
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a member, which then has to be started with `--join`. The cluster assigns its id.
    Add(NewMember),
    /// Promotes a read replica to voter.
    Promote(NodeId),
    /// Demotes a voter to read replica.
    Demote(NodeId),
    /// Removes a member. It stops, and its id is never reused.
    Remove(NodeId),
    /// Changes a member's addresses.
    Update {
        /// The member to update.
        id: NodeId,
        /// The new peer address.
        peer_addr: String,
        /// The new client address.
        client_addr: String,
    },
    /// Transfers leadership to a voter. 0 lets the leader choose one, preferably one that has caught up.
    Lead(NodeId),
    /// Finalizes an upgrade, after which the log can contain entries that older versions cannot read. All
    /// members must be running this version.
    Upgrade,
}
