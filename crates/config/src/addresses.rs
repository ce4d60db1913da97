//! Checks and tidies the addresses among a member's settings.

use std::collections::BTreeSet;

use quorate_types::input::Address;

use crate::Config;

/// The port of a member that an address leads to.
#[derive(Clone, Copy)]
pub enum Port {
    /// The port for other members.
    Peer,
    /// The port for clients.
    Client,
}

/// Parses the value of a `listen_*` setting. etcd takes a list there, so the error for a list says what to write instead.
pub(crate) fn parse_listener(text: &str) -> Result<Address, String> {
    Address::parse_listener(text).map_err(|why| {
        let listed: Vec<_> = Address::split_list(text).flat_map(Address::parse_listener).collect();
        match &listed[..] {
            [first, _, ..] => {
                format!("{why}. To listen on all addresses of this machine, write 0.0.0.0:{}", first.port())
            }
            _ => why,
        }
    })
}

#[doc(hidden)]
impl Config {
    /// Checks the form and the scheme of each address.
    pub(crate) fn check_addresses(&self) -> Result<(), String> {
        let mut addresses = self.addresses().into_iter().filter(|(_, text, _)| !text.is_empty());
        addresses.try_for_each(|(setting, text, port)| {
            let parse = if setting.starts_with("listen_") { parse_listener } else { Address::parse };
            let checked = parse(text).and_then(|address| self.check_scheme(&address, port));
            checked.map_err(|why| format!("{setting}: {why}"))
        })
    }

    /// Fails if the scheme of an address contradicts the TLS settings of its port.
    pub fn check_scheme(&self, address: &Address, port: Port) -> Result<(), String> {
        match port {
            Port::Peer => {
                address.check_scheme(self.peer_tls().is_some(), "peer_tls_cert, peer_tls_key and peer_tls_ca")
            }
            Port::Client => address.check_scheme(self.client_tls().is_some(), "tls_cert and tls_key"),
        }
    }

    /// Lists the addresses, each with the name of its setting.
    fn addresses(&self) -> Vec<(String, &str, Port)> {
        let mut all = vec![
            ("listen_peer".to_owned(), &*self.listen_peer, Port::Peer),
            ("listen_client".to_owned(), &self.listen_client, Port::Client),
            ("advertise_peer".to_owned(), &self.advertise_peer, Port::Peer),
            ("advertise_client".to_owned(), &self.advertise_client, Port::Client),
        ];
        for (id, addr) in &self.members {
            all.push((format!("members.{id}.peer"), &addr.peer, Port::Peer));
            all.push((format!("members.{id}.client"), &addr.client, Port::Client));
        }
        for (id, address) in &self.peer_dial {
            all.push((format!("peer_dial.{id}"), address, Port::Peer));
        }
        let join = self.join.iter().flat_map(|list| Address::split_list(list));
        let join = join.filter(|address| !address.starts_with("srv:"));
        all.extend(join.map(|address| ("join".to_owned(), address, Port::Peer)));
        let peers = self.peers.iter().flat_map(|list| Address::split_list(list));
        all.extend(peers.map(|address| ("peers".to_owned(), address, Port::Peer)));
        all
    }

    /// Rewrites each address as `host:port`, the form that is stored and compared, and sorts `peers`.
    pub fn with_plain_addresses(mut self) -> Config {
        let join = self.join.iter().flat_map(|list| Address::split_list(list));
        self.join = join.map(Address::tidy).collect();
        let peers = self.peers.iter().flat_map(|list| Address::split_list(list));
        self.peers = peers.map(Address::tidy).collect::<BTreeSet<_>>().into_iter().collect();
        let members = self.members.values_mut().flat_map(|addr| [&mut addr.peer, &mut addr.client]);
        let advertised = [&mut self.advertise_peer, &mut self.advertise_client];
        for address in members.chain(advertised).chain(self.peer_dial.values_mut()) {
            *address = Address::tidy(address);
        }
        for address in [&mut self.listen_peer, &mut self.listen_client] {
            if let Ok(parsed) = Address::parse_listener(address) {
                *address = parsed.to_string();
            }
        }
        self
    }
}
