//! The names that etcd and etcdctl have for Quorate's options and commands.

/// Options of `etcd`, each with the option of `quorate serve` that takes its place.
const SERVER_OPTIONS: [(&str, &str); 22] = [
    ("name", "id"),
    ("data-dir", "data-dir"),
    ("config-file", "config"),
    ("initial-cluster", "member"),
    ("initial-cluster-state", "join"),
    ("listen-client-urls", "listen-client"),
    ("listen-peer-urls", "listen-peer"),
    ("listen-metrics-urls", "listen-probes"),
    ("advertise-client-urls", "advertise-client"),
    ("initial-advertise-peer-urls", "advertise-peer"),
    ("cert-file", "tls-cert"),
    ("key-file", "tls-key"),
    ("trusted-ca-file", "tls-client-ca"),
    ("client-cert-auth", "tls-client-ca"),
    ("peer-cert-file", "peer-tls-cert"),
    ("peer-key-file", "peer-tls-key"),
    ("peer-trusted-ca-file", "peer-tls-ca"),
    ("heartbeat-interval", "heartbeat"),
    ("election-timeout", "election-timeout-max"),
    ("auto-compaction-retention", "history-kept"),
    ("max-request-bytes", "request-bytes-max"),
    ("max-txn-ops", "txn-ops-max"),
];

/// Options of `etcdctl`, each with the option of Quorate's client commands that takes its place.
const CLIENT_OPTIONS: [(&str, &str); 11] = [
    ("endpoints", "endpoints"),
    ("cacert", "tls-ca"),
    ("cert", "tls-cert"),
    ("key", "tls-key"),
    ("user", "user"),
    ("password", "password-file"),
    ("command-timeout", "timeout"),
    ("dial-timeout", "timeout"),
    ("write-out", "output"),
    ("w", "output"),
    ("rev", "revision"),
];

/// Commands of `etcdctl`, each with what to run instead.
const COMMANDS: [(&str, &str); 5] = [
    ("snapshot", "`quorate backup` or `quorate restore`"),
    ("endpoint", "`quorate health`, `quorate status` or `quorate hash`"),
    ("move-leader", "`quorate transfer-leader`"),
    ("compaction", "`quorate compact`"),
    ("make-mirror", "`quorate import`"),
];

/// Returns the option of `serve` for one of `etcd`, given as an option, a key or the end of a variable.
pub fn server_option(name: &str) -> Option<&'static str> {
    look_up(&SERVER_OPTIONS, name)
}

/// Returns the client option for one of `etcdctl`, given as an option or the end of a variable.
pub fn client_option(name: &str) -> Option<&'static str> {
    look_up(&CLIENT_OPTIONS, name)
}

/// Says what to run instead of a command of `etcdctl`.
pub fn command(name: &str) -> Option<&'static str> {
    look_up(&COMMANDS, name)
}

fn look_up(table: &[(&str, &'static str)], name: &str) -> Option<&'static str> {
    let name = name.trim_start_matches('-').to_ascii_lowercase().replace('_', "-");
    table.iter().find(|(theirs, _)| *theirs == name).map(|(_, ours)| *ours)
}
