//! Chooses the listen addresses, and warns about those that other machines cannot reach, or can reach without TLS.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use quorate_common::env::{Env, Listener, Net, Tcp};
use quorate_config::Config;
use quorate_telemetry::warn;

/// The listen address for a port that the system chooses.
pub const ANY_PORT: &str = "127.0.0.1:0";

fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// The address on which this member listens for peers: `listen_peer`, or else the advertised one.
pub fn peer_listener(config: &Config) -> String {
    if config.listen_peer.is_empty() { config.advertised().peer } else { config.listen_peer.clone() }
}

/// Whether the member has the addresses of `Config::standalone`, which nobody has chosen.
pub fn has_default_addresses(config: &Config) -> bool {
    config.listen_peer.is_empty()
        && config.advertise_peer.is_empty()
        && config.members == Config::standalone("").members
}

/// Opens the peer port. A standalone member can do without, so it takes any if the default one is in use.
pub async fn listen_for_peers(config: &Config, env: &Env) -> io::Result<Listener> {
    match env.net().listen(peer_listener(config)).await {
        Err(error) if has_default_addresses(config) && error.kind() == io::ErrorKind::AddrInUse => {
            warn!(
                "the default peer port is in use, so no other member can reach this one: set advertise_peer to change that"
            );
            env.net().listen(ANY_PORT.to_owned()).await
        }
        listening => listening,
    }
}

fn client_listener(config: &Config) -> String {
    if config.listen_client.is_empty() { config.advertised().client } else { config.listen_client.clone() }
}

/// Logs which ports other machines can reach without TLS.
pub fn warn_about_plaintext(config: &Config) {
    let ports = [
        ("clients", &client_listener(config), config.client_tls().is_some()),
        ("peers", &peer_listener(config), config.peer_tls().is_some()),
    ];
    let open = ports.iter().filter(|(_, address, tls)| !tls && !address.is_empty() && !is_loopback(address));
    let open: Vec<_> = open.map(|(port, ..)| *port).collect();
    if !open.is_empty() {
        warn!(ports = open.join(", "), "listening without TLS: anyone on the network can read and write");
    }
}

/// Logs which ports cannot be reached at the addresses that this member advertises.
pub async fn warn_if_unreachable(config: Config) {
    let own = config.advertised();
    let ports = [
        ("listen_peer", peer_listener(&config), own.peer),
        ("listen_client", client_listener(&config), own.client),
    ];
    for (setting, listener, advertised) in ports {
        let Some(bound) = resolve(&listener).await.first().copied() else { continue };
        let why = if bound.ip().is_loopback() && !is_loopback(&listener) {
            format!("{listener} is the loopback address {} on this machine (see /etc/hosts)", bound.ip())
        } else if bound.ip() == Ipv4Addr::UNSPECIFIED && has_only_ipv6(&advertised).await {
            format!("{listener} accepts only IPv4, but {advertised} has only IPv6")
        } else {
            continue;
        };
        let remedy =
            format!("set {setting} to this machine's address, or to [::]:{} for all of them", bound.port());
        warn!(why, remedy, "other machines cannot reach this member");
    }
}

async fn has_only_ipv6(address: &str) -> bool {
    let resolved = resolve(address).await;
    !resolved.is_empty() && resolved.iter().all(SocketAddr::is_ipv6)
}

async fn resolve(address: &str) -> Vec<SocketAddr> {
    Tcp.resolve(address.to_owned()).await.iter().flatten().filter_map(|found| found.parse().ok()).collect()
}
