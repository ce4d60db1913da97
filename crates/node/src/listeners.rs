//! Chooses the listen addresses, and finds those that other machines cannot reach, or can reach without TLS.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs},
};

use quorate_common::env::{Env, Listener, Net, Tcp};
use quorate_config::Config;
use quorate_telemetry::warn;

/// The listen address for a port that the system chooses.
pub const ANY_PORT: &str = "127.0.0.1:0";

fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}

/// The address on which this member listens for peers: `listen_peer`, or else the advertised one.
pub fn peer_listener(config: &Config) -> String {
    if config.listen_peer.is_empty() { config.advertised().peer } else { config.listen_peer.clone() }
}

/// The addresses to which the peer port could be bound. This may block to look up a name.
pub fn peer_addresses(config: &Config) -> impl Iterator<Item = SocketAddr> + use<> {
    peer_listener(config).to_socket_addrs().into_iter().flatten()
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

/// Returns an address at which other machines could act as a member, because this member uses it for peers beyond
/// loopback, without TLS, and on a network that is not declared trusted. `peer_addrs` are those of the other members.
///
/// Every name but `localhost` counts as beyond loopback, because it can lead elsewhere tomorrow.
pub fn open_peer_port(config: &Config, peer_addrs: impl IntoIterator<Item = String>) -> Option<String> {
    if config.peer_tls().is_some() || config.peer_network_trusted {
        return None;
    }

    let own = [peer_listener(config), config.advertised().peer];
    let mut addresses = own.into_iter().chain(config.peer_dial.values().cloned()).chain(peer_addrs);
    addresses.find(|address| !is_loopback(address))
}

/// Logs which ports other machines can reach without TLS. `peer_port` is `None` if that port is closed.
pub fn warn_about_plaintext(config: &Config, peer_port: Option<SocketAddr>) {
    let peer_port = peer_port.map(|address| address.to_string()).unwrap_or_default();
    let ports = [
        ("clients", &client_listener(config), config.client_tls().is_some()),
        ("peers", &peer_port, config.peer_tls().is_some() || config.peer_network_trusted),
    ];
    let open =
        ports.iter().filter(|(_, address, is_safe)| !is_safe && !address.is_empty() && !is_loopback(address));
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the open port of a member that uses `address` in each possible way, and loopback otherwise.
    fn in_each_place(config: &Config, address: &str) -> [Option<String>; 4] {
        let (config, address) = (|| config.clone(), || address.to_owned());
        let listen_peer = "127.0.0.1:7501".to_owned();
        [
            open_peer_port(&Config { listen_peer: address(), ..config() }, []),
            open_peer_port(&Config { advertise_peer: address(), listen_peer, ..config() }, []),
            open_peer_port(&Config { peer_dial: [(2, address())].into(), ..config() }, []),
            open_peer_port(&config(), [address()]),
        ]
    }

    #[test]
    fn a_peer_port_is_open_beyond_loopback_without_tls_or_trust() {
        let plain = Config::standalone("data");
        let trusted = Config { peer_network_trusted: true, ..plain.clone() };
        let with_peer_tls = Config { peer_tls_cert: "member.pem".into(), ..plain.clone() };
        let with_client_tls = Config { tls_cert: "member.pem".into(), ..plain.clone() };

        for address in
            ["0.0.0.0:1", "[::]:1", "192.0.2.1:1", "[2001:db8::1]:1", "db1:1", "localhost.example:1"]
        {
            let open = [address; 4].map(|address| Some(address.to_owned()));
            assert_eq!(in_each_place(&plain, address), open);
            assert_eq!(in_each_place(&with_client_tls, address), open);
            assert_eq!(in_each_place(&trusted, address), [const { None }; 4]);
            assert_eq!(in_each_place(&with_peer_tls, address), [const { None }; 4]);
        }
        for address in ["127.0.0.1:1", "127.8.9.10:1", "[::1]:1", "[::ffff:127.0.0.1]:1", "localhost:1"] {
            assert_eq!(in_each_place(&plain, address), [const { None }; 4]);
        }
    }
}
