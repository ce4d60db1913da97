//! Decides whether the peer port may be open (docs/adr/0038-private-member.md).
//!
//! Members do not log in to each other. Without TLS, any process that reaches the port can join the cluster, and then
//! receives all keys. That must not be a way around the login or the certificate that a member requires of its clients.

use std::{fmt::Display, net::SocketAddr};

use quorate_config::Config;
use quorate_types::{Error, Refusal};

use crate::listeners;

/// What the peer port's protection depends on, apart from the settings.
#[derive(Clone, Copy, Debug)]
pub struct Facts {
    pub requires_login: bool,
    /// Whether the member has no peers, and expects none.
    pub is_sole: bool,
    /// The address to which the port is bound, or would be.
    pub address: SocketAddr,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Open,
    /// The member needs no port, and serves without one.
    Closed,
    /// The member needs its port, but other machines could use it to get the keys. The member must not run.
    Exposed,
}

pub fn judge(config: &Config, facts: Facts) -> Verdict {
    let needs_credentials = facts.requires_login || requires_certificate(config);

    if !needs_credentials || is_protected(config) {
        Verdict::Open
    } else if facts.is_sole {
        Verdict::Closed
    } else if facts.address.ip().to_canonical().is_loopback() {
        Verdict::Open
    } else {
        Verdict::Exposed
    }
}

pub fn requires_certificate(config: &Config) -> bool {
    !config.tls_client_ca.as_os_str().is_empty()
}

/// Whether only members can use the port.
pub fn is_protected(config: &Config) -> bool {
    config.peer_tls().is_some() || config.peer_network_trusted
}

/// Whether the setting `peers` names another address. Such a member expects peers, whatever its log says.
pub fn lists_peers(config: &Config) -> bool {
    let own = config.advertised().peer;
    config.peers.iter().any(|address| *address != own)
}

/// Whether a member without data is sole. Later, its log takes the place of `members` and `join`.
pub fn starts_alone(config: &Config) -> bool {
    // A replica's `join` is a copy of its `peers`.
    let joins = !config.join.is_empty() && config.peers.is_empty();
    config.members.len() <= 1 && !joins && !lists_peers(config)
}

/// Fails if a member that has no data yet could not run. This may block to look up a name.
pub fn check_new_member(config: &Config, requires_login: bool) -> Result<(), String> {
    let is_sole = starts_alone(config);

    // An address that cannot be resolved cannot be bound either, and the start reports that.
    for address in listeners::peer_addresses(config) {
        if judge(config, Facts { requires_login, is_sole, address }) == Verdict::Exposed {
            return Err(explain("this member", address));
        }
    }
    Ok(())
}

/// Describes an unprotected port, and both remedies.
pub fn explain(member: impl Display, address: impl Display) -> String {
    format!(
        "{member} uses {address} for peers without TLS, so anyone who reaches that port could read and write all keys \
         without the login or certificate that clients need. Set peer_tls_cert, peer_tls_key and peer_tls_ca on all members, \
         and restart them together. Or, if only members can reach the peer ports, set peer_network_trusted. Only that setting \
         can be applied one member at a time (docs/security.md#protect-the-peer-port)"
    )
}

/// Returns the error for a request that would leave a port unprotected.
pub fn refusal(member: u64, address: impl Display) -> Error {
    Refusal::PeerPortOpen.because(explain(format_args!("member {member}"), address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_that_bypasses_credentials_is_closed_or_refused() {
        use Verdict::*;

        let plain = Config::standalone("data");
        let with_certificates = Config { tls_client_ca: "ca.pem".into(), ..plain.clone() };
        let verdicts = |config: &Config, requires_login| {
            let places = [(true, "127.0.0.1:1"), (true, "[::]:1"), (false, "[::1]:1"), (false, "0.0.0.0:1")];
            places.map(|(is_sole, address)| {
                judge(config, Facts { requires_login, is_sole, address: address.parse().unwrap() })
            })
        };

        assert_eq!(verdicts(&plain, false), [Open; 4]);
        for (config, requires_login) in [(plain, true), (with_certificates, false)] {
            assert_eq!(verdicts(&config, requires_login), [Closed, Closed, Open, Exposed]);

            let trusted = Config { peer_network_trusted: true, ..config.clone() };
            let with_tls = Config { peer_tls_cert: "member.pem".into(), ..config };
            assert_eq!([trusted, with_tls].map(|config| verdicts(&config, requires_login)), [[Open; 4]; 2]);
        }
    }
}
