//! What a cluster keeps from one start to the next. The file `settings` has one line of `NAME=value` for each.

use std::{ops::RangeInclusive, str::FromStr, time::Duration};

use quorate_commands::launcher::{Addrs, HOST, ports};
use quorate_types::{NodeId, input::unquote};

use super::args::SettingsArgs;

/// The base ports that need no privileges, and leave room for the ports of all nodes.
const BASE_PORTS: RangeInclusive<u16> = 1024..=65400;
/// The distance between a node's client port and its peer port.
const PEER_OFFSET: u16 = 100;
pub(super) const NODES_MAX: u16 = 5;
/// The longest round trip at which members with the default timeouts keep a leader.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Settings {
    pub nodes: u16,
    pub base_port: u16,
    pub log_store: &'static str,
    pub tls: bool,
    /// The only setting that a later start may change.
    pub round_trip: Duration,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { nodes: 3, base_port: 7400, log_store: "wal", tls: false, round_trip: Duration::ZERO }
    }
}

impl Settings {
    /// Returns these settings, overridden by the options that were given.
    pub fn with(self, given: &SettingsArgs) -> Settings {
        Settings {
            nodes: given.nodes.unwrap_or(self.nodes),
            base_port: given.base_port.unwrap_or(self.base_port),
            log_store: given.log_store.unwrap_or(self.log_store),
            tls: given.tls.unwrap_or(self.tls),
            round_trip: given.round_trip.unwrap_or(self.round_trip),
        }
    }

    /// Returns the options that create this cluster instead of `other`.
    pub fn options_unlike(self, other: Settings) -> String {
        let pairs = self.fixed_options().into_iter().zip(other.fixed_options());
        let different: Vec<_> = pairs.filter(|(own, other)| own != other).map(|(own, _)| own).collect();
        different.join(" ")
    }

    fn fixed_options(self) -> [String; 4] {
        [
            format!("--nodes {}", self.nodes),
            format!("--base-port {}", self.base_port),
            format!("--log-store {}", self.log_store),
            format!("--tls={}", self.tls),
        ]
    }

    pub fn ids(self) -> RangeInclusive<NodeId> {
        1..=self.nodes.into()
    }

    pub fn addrs(self, id: NodeId) -> Addrs {
        let addr = |offset: u16| format!("{HOST}:{}", u64::from(self.base_port + offset) + id);
        Addrs::new(addr(PEER_OFFSET), addr(0))
    }

    pub fn endpoints(self) -> Vec<String> {
        self.ids().map(|id| self.addrs(id).client).collect()
    }

    /// Returns the contents of the file.
    pub fn encode(self) -> String {
        let Settings { nodes, base_port, log_store, tls, round_trip } = self;
        let fixed =
            format!("NODES={nodes}\nBASE_PORT={base_port}\nLOG_STORE={log_store}\nTLS={}\n", yes_or_no(tls));
        match round_trip {
            Duration::ZERO => fixed,
            _ => format!("{fixed}ROUND_TRIP={}\n", humantime::format_duration(round_trip)),
        }
    }
}

impl FromStr for Settings {
    type Err = String;

    fn from_str(file: &str) -> Result<Settings, String> {
        Ok(Settings {
            nodes: field(file, "NODES", parse_nodes)?,
            base_port: field(file, "BASE_PORT", parse_base_port)?,
            log_store: field(file, "LOG_STORE", parse_log_store)?,
            // The first release did not write this line.
            tls: value(file, "TLS").is_some() && field(file, "TLS", parse_yes_or_no)?,
            round_trip: value(file, "ROUND_TRIP")
                .map_or(Ok(Duration::ZERO), |_| field(file, "ROUND_TRIP", parse_round_trip))?,
        })
    }
}

/// Returns a base port that no other `run` gets while this process lives.
pub(super) fn free_base_port() -> Option<u16> {
    ports::free_base(&(1..=NODES_MAX).flat_map(|id| [id, PEER_OFFSET + id]).collect::<Vec<_>>())
}

fn field<T>(file: &str, name: &str, parse: fn(&str) -> Result<T, String>) -> Result<T, String> {
    let value = value(file, name).ok_or_else(|| format!("{name} is missing"))?;
    parse(value).map_err(|why| format!("{name} is {value}: {why}"))
}

fn value<'a>(file: &'a str, name: &str) -> Option<&'a str> {
    let mut pairs = file.lines().filter_map(|line| line.split('#').next()?.split_once('='));
    pairs.find(|(key, _)| key.trim() == name).map(|(_, value)| unquote(value))
}

fn parse_yes_or_no(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "yes" => Ok(true),
        "no" => Ok(false),
        _ => Err("it must be yes or no".into()),
    }
}

fn yes_or_no(answer: bool) -> &'static str {
    if answer { "yes" } else { "no" }
}

pub(super) fn parse_nodes(text: &str) -> Result<u16, String> {
    text.parse().ok().filter(|nodes| matches!(nodes, 3 | 5)).ok_or_else(|| "it must be 3 or 5".into())
}

pub(super) fn parse_base_port(text: &str) -> Result<u16, String> {
    let why = || format!("it must be a number between {} and {}", BASE_PORTS.start(), BASE_PORTS.end());
    text.parse().ok().filter(|port| BASE_PORTS.contains(port)).ok_or_else(why)
}

pub(super) fn parse_log_store(text: &str) -> Result<&'static str, String> {
    ["wal", "sled"].into_iter().find(|known| *known == text).ok_or_else(|| "it must be wal or sled".into())
}

pub(super) fn parse_round_trip(text: &str) -> Result<Duration, String> {
    let why = || {
        format!("it must be at most {}ms, or the members cannot keep a leader", ROUND_TRIP_MAX.as_millis())
    };
    Some(quorate_commands::duration(text)?).filter(|time| *time <= ROUND_TRIP_MAX).ok_or_else(why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edited_file_keeps_its_meaning() {
        let edited = "# mine\nNODES=5 \n BASE_PORT = 8000 # free\nLOG_STORE=\"sled\"\t\nTLS=yes  \nROUND_TRIP = 40ms\n";
        let round_trip = Duration::from_millis(40);
        assert_eq!(
            edited.parse(),
            Ok(Settings { nodes: 5, base_port: 8000, log_store: "sled", tls: true, round_trip })
        );
        assert!(edited.replace("yes", "on").parse::<Settings>().is_err_and(|why| why.contains("yes or no")));
    }
}
