//! Network addresses.

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr},
};

use super::unquote;

/// A host and a port. It is displayed as `host:port`, the form that is stored and dialled.
///
/// ```
/// use quorate_types::input::Address;
///
/// let address = Address::parse(" https://db1:7401/ ")?;
/// assert_eq!(address.to_string(), "db1:7401");
/// assert_eq!(address.wants_tls(), Some(true));
/// # Ok::<(), String>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    host: String,
    port: u16,
    wants_tls: Option<bool>,
}

impl Address {
    /// Parses `host:port` or `[IPv6]:port`, with or without `http://` or `https://` and a final slash.
    ///
    /// # Errors
    /// Fails with a message that quotes the text.
    pub fn parse(text: &str) -> Result<Address, String> {
        Address::read(text, None)
    }

    /// Parses an address to listen on. It may also be `:port`, which means all IPv4 interfaces.
    ///
    /// # Errors
    /// Fails with a message that quotes the text.
    pub fn parse_listener(text: &str) -> Result<Address, String> {
        Address::read(text, Some("0.0.0.0"))
    }

    /// Parses each address of a list: see [`Address::split_list`].
    ///
    /// # Errors
    /// Fails with a message that quotes the first invalid address.
    pub fn parse_list(text: &str) -> Result<Vec<Address>, String> {
        Address::split_list(text).map(Address::parse).collect()
    }

    /// Splits a list at commas, semicolons and white space, and leaves out empty entries.
    pub fn split_list(text: &str) -> impl Iterator<Item = &str> {
        let is_separator = |c: char| c == ',' || c == ';' || c.is_whitespace();
        unquote(text).split(is_separator).filter(|entry| !entry.is_empty())
    }

    /// Returns `text` as `host:port`, or unchanged if it is not an address. This is for addresses that were
    /// stored, or sent by a member, and so cannot be refused.
    pub fn tidy(text: &str) -> String {
        Address::parse(text).map_or_else(|_| text.to_owned(), |address| address.to_string())
    }

    /// The host name or IP address, without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Whether the host is `0.0.0.0` or `::`, at which no other machine can reach this one.
    pub fn is_unspecified(&self) -> bool {
        self.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
    }

    /// True for `https://`, false for `http://`, and `None` if there was no scheme.
    pub fn wants_tls(&self) -> Option<bool> {
        self.wants_tls
    }

    /// Checks the scheme against the TLS settings. `settings` names those that turn TLS on.
    ///
    /// # Errors
    /// Fails for `https://` without TLS, and for `http://` with it.
    pub fn check_scheme(&self, has_tls: bool, settings: &str) -> Result<(), String> {
        match (self.wants_tls, has_tls) {
            (Some(true), false) => Err(format!(
                "https://{self} asks for TLS, which is off: set {settings}, or write {self} for plain text"
            )),
            (Some(false), true) => Err(format!(
                "http://{self} asks for plain text, but TLS is on ({settings}): write https://{self} or {self}"
            )),
            _ => Ok(()),
        }
    }

    fn read(text: &str, default_host: Option<&str>) -> Result<Address, String> {
        let text = unquote(text);
        let address = split_scheme(text).and_then(|(wants_tls, rest)| {
            let (host, port) = split_port(authority(rest)?)?;
            let host = if host.is_empty() { default_host.ok_or("it has no host")? } else { host };
            Ok(Address { host: checked_host(host)?.to_owned(), port, wants_tls })
        });
        address.map_err(|why| format!("{text:?} is not an address of the form host:port: {why}"))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

fn split_scheme(text: &str) -> Result<(Option<bool>, &str), String> {
    if Address::split_list(text).nth(1).is_some() {
        return Err("give one address here, without spaces or commas".into());
    }
    let Some((scheme, rest)) = text.split_once("://") else { return Ok((None, text)) };
    match &*scheme.to_ascii_lowercase() {
        "http" => Ok((Some(false), rest)),
        "https" => Ok((Some(true), rest)),
        "unix" | "unixs" => Err("Unix sockets are not supported".into()),
        _ => Err(format!("leave out {scheme}://, or use http:// or https://")),
    }
}

/// Removes a final slash, and refuses the other parts of a URL.
fn authority(text: &str) -> Result<&str, String> {
    let text = text.trim_end_matches('/');
    if let Some(at) = text.find(['/', '?', '#']) {
        return Err(format!("leave out {:?}", &text[at..]));
    }
    if text.contains('@') {
        return Err("an address has no users or passwords; leave out the part up to @".into());
    }
    if text.contains('=') {
        return Err("leave out the part up to =".into());
    }
    if text.is_empty() { Err("it is empty".into()) } else { Ok(text) }
}

fn split_port(text: &str) -> Result<(&str, u16), String> {
    const NO_PORT: &str = "it has no port (the usual ones are 7401 for clients and 7501 for peers)";
    match text.rsplit_once(':') {
        None if text.parse::<u16>().is_ok() => Err(format!("it has no host, as in 127.0.0.1:{text}")),
        None | Some((_, "")) => Err(NO_PORT.into()),
        Some(_) if text.ends_with(']') => Err(NO_PORT.into()),
        Some((host, port)) => match port.parse() {
            Ok(port) => Ok((host, port)),
            Err(_) => Err(format!("the port {port:?} is not a number up to 65535")),
        },
    }
}

/// Returns the host without brackets.
fn checked_host(host: &str) -> Result<&str, String> {
    if host.contains([':', '[', ']']) {
        let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
        let without_zone = bare.split_once('%').map_or(bare, |(ip, _)| ip);
        return match without_zone.parse::<Ipv6Addr>() {
            Ok(_) => Ok(bare),
            Err(_) => Err("give one port, and put an IPv6 address in brackets, as in [::1]:7401".into()),
        };
    }
    if host.contains(['$', '%', '{']) {
        return Err("it contains a variable that was not expanded".into());
    }
    if let Some(odd) = host.chars().find(|c| !c.is_ascii_alphanumeric() && !"-._~".contains(*c)) {
        return Err(format!("a host name cannot contain {odd:?}"));
    }
    Ok(host)
}
