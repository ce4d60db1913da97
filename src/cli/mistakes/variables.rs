//! Finds the environment variables that are meant for Quorate, but do not have the intended effect.

use std::collections::BTreeMap;

use clap::Command;
use quorate_commands::SECRET_VARIABLES;
use quorate_types::input::unquote;

use super::{etcd, nearest, otel};

const PREFIX: &str = "QUORATE_";

/// The beginnings of the variables that `lock`, `elect` and `watch` pass to their commands, and those of tests.
const PASSED_ON: [&str; 9] = [
    "LOCK_KEY",
    "FENCING_TOKEN",
    "HOLDER_",
    "CHECK_",
    "WATCH_EVENT_TYPE",
    "WATCH_KEY",
    "WATCH_VALUE",
    "WATCH_REVISION",
    "TEST_",
];

/// The environment of a command.
pub struct Variables {
    set: BTreeMap<String, String>,
    /// The variables that some command reads.
    known: Vec<Known>,
    is_server: bool,
}

struct Known {
    name: String,
    option: String,
    is_for_clients: bool,
}

impl Variables {
    /// Returns this process's environment. `is_server` is false for a client command.
    pub fn of_process(definition: &Command, is_server: bool) -> Variables {
        let set = std::env::vars_os()
            .map(|(name, value)| (name.display().to_string(), value.display().to_string()));
        Variables { set: set.collect(), known: known(definition), is_server }
    }

    /// Leaves etcdctl's variables out of the warnings.
    pub fn ignore_etcdctl(&mut self) {
        self.set.retain(|name, _| !name.starts_with("ETCDCTL_"));
    }

    /// Returns a warning for each variable that needs one. Values are never shown, because they can be secret.
    pub fn warnings(&self) -> Vec<String> {
        self.set.iter().filter_map(|(name, value)| self.warning(name, value)).collect()
    }

    fn warning(&self, name: &str, value: &str) -> Option<String> {
        if SECRET_VARIABLES.contains(&name) {
            return None;
        }
        if let Some(known) = self.known.iter().find(|known| known.name == name) {
            // Addresses, times and sizes are trimmed, and a number is refused. A path is taken as it is.
            let is_path = ["dir", "to", "cert", "key", "ca", "config", "file"]
                .iter()
                .any(|end| known.option.ends_with(end));
            return (is_path && unquote(value) != value && known.is_for_clients != self.is_server).then(
                || format!("the quotes or the white space around the value of {name} are part of the path"),
            );
        }
        if let Some(rest) = name.strip_prefix(if self.is_server { "ETCD_" } else { "ETCDCTL_" }) {
            let ours = self.counterpart(rest).filter(|ours| !self.set.contains_key(*ours))?;
            return Some(format!("{name} is etcd's variable, and is ignored: Quorate reads {ours}"));
        }
        if let Some(rest) = name.strip_prefix("OTEL_").filter(|_| self.is_server) {
            return otel::why_ignored(rest, value)
                .map(|why| format!("OpenTelemetry's {name} is ignored: {why}"));
        }
        let capitals = name.to_ascii_uppercase();
        let rest = capitals.strip_prefix(PREFIX).filter(|rest| !has_other_reader(rest, value))?;
        Some(match self.suggestion(rest) {
            Some(known) => {
                format!("{name} is not a variable of Quorate, and is ignored: did you mean {known}?")
            }
            None => format!("{name} is not a variable of Quorate, and is ignored: see docs/configuration.md"),
        })
    }

    /// The variables that this kind of command reads.
    fn relevant(&self) -> impl Iterator<Item = &Known> {
        self.known.iter().filter(|known| known.is_for_clients != self.is_server)
    }

    /// Returns the variable that takes the place of one of etcd's, which is given without its prefix.
    fn counterpart(&self, rest: &str) -> Option<&str> {
        let option = if self.is_server { etcd::server_option(rest) } else { etcd::client_option(rest) }?;
        self.relevant().find(|known| known.option == option).map(|known| &*known.name)
    }

    fn suggestion(&self, rest: &str) -> Option<String> {
        let names = || self.relevant().filter_map(|known| known.name.strip_prefix(PREFIX));
        // The name may lack its first word, as in `TLS_CA`.
        let longer = names().find(|name| name.split_once('_').is_some_and(|(_, end)| end == rest));
        let similar = nearest(rest, names()).or(longer).map(|name| format!("{PREFIX}{name}"));
        self.counterpart(rest).map(str::to_owned).or(similar)
    }
}

fn known(command: &Command) -> Vec<Known> {
    let own = command.get_arguments().filter_map(|arg| {
        let (name, option) = (arg.get_env()?.to_str()?.to_owned(), arg.get_long()?.to_owned());
        Some(Known { name, option, is_for_clients: arg.is_global_set() })
    });
    own.chain(command.get_subcommands().flat_map(known)).collect()
}

/// Whether a variable, given without the prefix, is set or read by something else. Kubernetes sets several for
/// each service whose name begins with `quorate`, and scripts name programs in `*BIN`.
fn has_other_reader(rest: &str, value: &str) -> bool {
    let words: Vec<_> = rest.split('_').collect();
    let is_service = words.windows(2).any(|pair| matches!(pair, ["SERVICE", "HOST" | "PORT"]))
        || words.windows(3).any(|three| matches!(three, ["PORT", _, "TCP" | "UDP" | "SCTP"]))
        || rest.ends_with("PORT") && ["tcp://", "udp://", "sctp://"].iter().any(|it| value.starts_with(it));
    is_service || rest.ends_with("BIN") || PASSED_ON.iter().any(|start| rest.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::client_options::definition;

    fn warnings(is_server: bool, set: &[(&str, &str)]) -> String {
        let set = set.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        Variables { set, known: known(&definition()), is_server }.warnings().join("\n")
    }

    #[test]
    fn an_ignored_variable_is_named_with_the_one_that_was_meant() {
        for (is_server, typed, meant) in [
            (true, "QUORATE_TLS_CERT_FILE", "QUORATE_TLS_CERT?"),
            (true, "QUORATE_MEMBER", "QUORATE_MEMBERS?"),
            (true, "quorate_data_dir", "QUORATE_DATA_DIR?"),
            (true, "QUORATE_INITIAL_CLUSTER", "QUORATE_MEMBERS?"),
            (true, "QUORATE_PORT", "docs/configuration.md"),
            (true, "ETCD_LISTEN_CLIENT_URLS", "QUORATE_LISTEN_CLIENT"),
            (false, "QUORATE_ENDPOINT", "QUORATE_ENDPOINTS?"),
            (false, "QUORATE_TLS_CA", "QUORATE_CLIENT_TLS_CA?"),
            (false, "ETCDCTL_ENDPOINTS", "QUORATE_ENDPOINTS"),
        ] {
            let said = warnings(is_server, &[(typed, "secret")]);
            assert!(said.starts_with(typed) && said.ends_with(meant) && !said.contains("secret"), "{said}");
        }
        assert!(warnings(true, &[("QUORATE_DATA_DIR", "/data\r")]).contains("part of the path"));
    }

    #[test]
    fn variables_that_have_a_reader_are_not_warned_about() {
        let set = [
            ("QUORATE_SERVICE_HOST", "10.0.0.1"),
            ("QUORATE_CLIENTS_SERVICE_PORT_CLIENT", "7401"),
            ("QUORATE_PORT", "tcp://10.0.0.1:7401"),
            ("QUORATE_CLIENTS_PORT_7401_TCP_ADDR", "10.0.0.1"),
            ("ETCD_SERVICE_HOST", "10.0.0.2"),
            ("QUORATE_FENCING_TOKEN", "7"),
            ("QUORATE_ID", "1"),
            ("QUORATE_PASSWORD", "secret"),
            ("QUORATE_ENDPOINTS", "a:1"),
            ("ETCDCTL_ENDPOINTS", "a:1"),
        ];
        assert_eq!([warnings(true, &set), warnings(false, &set)], ["", ""]);
    }
}
