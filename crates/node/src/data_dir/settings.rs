//! Checks a member's settings before it starts, and reads the founding members from them.

use std::collections::BTreeMap;

use quorate_config::{Config, MemberAddr};
use quorate_raft::types::Peer;
use quorate_telemetry::warn;
use quorate_types::{Error, NodeId, input::Address};

/// Validates the configuration, and returns it with each address as `host:port`.
pub fn admit(config: Config) -> Result<Config, Error> {
    config.validate()?;
    Ok(config.with_plain_addresses())
}

/// Warns if the other members would be told an address that leads each of them to itself.
pub(super) fn warn_about_unspecified_address(config: &Config) {
    let (peer, has_peers) = (config.advertised().peer, config.members.len() > 1 || !config.join.is_empty());
    if has_peers && Address::parse(&peer).is_ok_and(|address| address.is_unspecified()) {
        warn!(
            peer,
            "other machines cannot reach this address: advertise this machine's own, and put this one into listen_peer"
        );
    }
}

/// Returns whether this member bootstraps the cluster. The founder is the founding member with the
/// lowest id.
pub fn is_founder(config: &Config) -> bool {
    config.join.is_empty() && config.members.keys().next() == Some(&config.id)
}

/// Returns the configured founding members and their addresses.
pub fn founding_members(config: &Config) -> BTreeMap<NodeId, Peer> {
    let peer = |addr: &MemberAddr| Peer {
        peer_addr: addr.peer.clone(),
        client_addr: addr.client.clone(),
        ..Peer::default()
    };
    config.members.iter().map(|(id, addr)| (*id, peer(addr))).collect()
}
