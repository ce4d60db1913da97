//! Encoding of memberships, for peers, the log and snapshots.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use quorate_types::NodeId;

use super::{
    super::types::{Joined, Membership, Peer},
    CodecError, parse,
};
use crate::{format, wire as pb};

/// Whether the sets of voters begin with an empty one. The versions that do not check the log format refuse an
/// empty set, so they never get past this membership, neither in a log nor in a snapshot.
fn is_fenced<'a>(members: impl IntoIterator<Item = &'a Peer>) -> bool {
    format::of_cluster(members) >= format::FENCED_FORMAT
}

impl From<&Membership> for pb::Membership {
    fn from(membership: &Membership) -> Self {
        let set = |ids: &BTreeSet<NodeId>| pb::VoterSet { ids: ids.iter().copied().collect() };
        let fence = is_fenced(membership.nodes().map(|(_, peer)| peer)).then(pb::VoterSet::default);
        pb::Membership {
            configs: fence.into_iter().chain(membership.get_joint_config().iter().map(set)).collect(),
            nodes: membership.nodes().map(|(id, peer)| node(*id, peer)).collect(),
            highest_id: 0,
        }
    }
}

/// Encodes a membership for the state, with the highest id that the cluster has ever assigned.
pub fn encode_membership(membership: &Membership, highest_id: NodeId) -> Bytes {
    pb::Membership { highest_id, ..membership.into() }.encode_to_vec().into()
}

/// Decodes a membership from the state, along with the highest id that the cluster has ever assigned.
pub fn decode_membership(encoded: Bytes) -> Result<(Membership, NodeId), CodecError> {
    let membership: pb::Membership = parse("Membership", encoded)?;
    let highest_id = membership.highest_id;
    Ok((membership_from_pb(membership)?, highest_id))
}

/// Encodes the addresses of members.
pub fn nodes_to_pb(nodes: &BTreeMap<NodeId, Peer>) -> Vec<pb::Node> {
    nodes.iter().map(|(id, peer)| node(*id, peer)).collect()
}

fn node(id: NodeId, peer: &Peer) -> pb::Node {
    let Peer { peer_addr, client_addr, is_replica, replaces, joined, format } = peer.clone();
    let (join_key, is_expected) = match joined {
        Joined::Founding => (0, false),
        Joined::Expected => (0, true),
        Joined::With(key) => (key, false),
    };
    pb::Node { id, peer_addr, client_addr, is_replica, replaces, join_key, is_expected, format }
}

fn peer(node: pb::Node) -> Peer {
    let pb::Node { peer_addr, client_addr, is_replica, replaces, join_key, is_expected, format, id: _ } =
        node;
    let joined = match (join_key, is_expected) {
        (0, false) => Joined::Founding,
        (0, true) => Joined::Expected,
        (key, _) => Joined::With(key),
    };
    Peer { peer_addr, client_addr, is_replica, replaces, joined, format }
}

/// Decodes a membership. Fails if a voter has no address, or a set of voters is empty.
pub fn membership_from_pb(membership: pb::Membership) -> Result<Membership, CodecError> {
    let nodes = nodes_from_pb(membership.nodes)?;
    let mut configs = membership.configs.into_iter().peekable();
    configs.next_if(|first| first.ids.is_empty() && is_fenced(nodes.values()));
    let configs = configs.map(voters).collect::<Result<Vec<_>, _>>()?;
    Membership::new(configs, nodes).map_err(|error| CodecError::Membership(error.to_string()))
}

/// Decodes the addresses of members. Fails if one is listed twice.
pub fn nodes_from_pb(listed: Vec<pb::Node>) -> Result<BTreeMap<NodeId, Peer>, CodecError> {
    let mut nodes = BTreeMap::new();
    for node in listed {
        let id = node.id;
        if nodes.insert(id, peer(node)).is_some() {
            return Err(CodecError::Membership(format!("node {id} is listed twice")));
        }
    }
    Ok(nodes)
}

fn voters(set: pb::VoterSet) -> Result<BTreeSet<NodeId>, CodecError> {
    let listed = set.ids.len();
    if listed == 0 {
        return Err(CodecError::Membership("a set of voters is empty".into()));
    }
    let ids: BTreeSet<NodeId> = set.ids.into_iter().collect();
    if ids.len() == listed { Ok(ids) } else { Err(CodecError::Membership("a voter is listed twice".into())) }
}
