//! What each command does in an outage. A command without a row fails the test.

use std::collections::BTreeSet;

use clap::{Command, CommandFactory};
use quorate::cli::Cli;

use self::Conduct::*;

/// What a command does while its cluster cannot serve.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Conduct {
    /// Exits with 3.
    Fails,
    /// Exits with 3 if it reaches no member, but needs no quorum.
    NeedsMember,
    /// Exits with 1 if it reaches no member, but needs no quorum.
    Probes,
    /// Exits with 1 if no operation has succeeded, or with 3 if it could not begin.
    Measures,
    /// Exits with 3 if it reaches no member. Without a quorum it may go on for minutes, so that cell is not run.
    GoesOn,
    /// Waits, and succeeds once the outage is over.
    Waits,
    /// Keeps running, and shows the outage on its page.
    Serves,
    /// Accepts `QUORATE_ENDPOINTS`, but has no use for it, and looks nothing up.
    Ignores,
    /// Reaches a member through its data directory, and exits with 3.
    UsesFiles,
}

/// The command lines. They run in a directory with the files `backup`, `export`, `password` and `txn`. `ETCD` stands for
/// a working cluster, and `UNIQUE` for a name that no other cell uses.
pub const ROWS: &[(&str, Conduct)] = &[
    ("get k", Fails),
    ("get k --user root --password-file password", Fails),
    ("get k --route 1", Fails),
    ("get k --consistency eventual", NeedsMember),
    ("put k v", Fails),
    ("put k v --ttl 1m", Fails),
    ("del k", Fails),
    ("txn", Fails),
    ("scan k", Fails),
    ("watch k", GoesOn),
    ("compact 1", Fails),
    ("export", Fails),
    ("load export", Fails),
    ("history k", Fails),
    ("undo 2", Fails),
    ("import --from-etcd ETCD", Fails),
    ("backup save saved", Fails),
    ("backup inspect backup", Ignores),
    // Leases, locks and elections.
    ("lease grant", Fails),
    ("lease revoke 7", Fails),
    ("lease keep-alive 7", Fails),
    ("lease ttl 7", Fails),
    ("lease list", Fails),
    ("lease owners", Fails),
    ("lock job -- true", Fails),
    ("lock job --wait 0s -- true", Fails),
    ("lock job --wait 1s -- true", Fails),
    ("lock job --wait 1s --busy-exit-code 0 -- true", Fails),
    ("lock job --once-per 1d --wait 1s -- true", Fails),
    ("lock UNIQUE --ttl 1m --wait 5m -- true", Waits),
    ("lock UNIQUE --ttl 1m --once-per 1year -- true", Waits),
    ("lock inspect job", Fails),
    ("locks", Fails),
    ("elect scheduler me -- true", Fails),
    ("elect UNIQUE me --ttl 1m --wait 5m -- true", Waits),
    ("elect UNIQUE me --ttl 1m --http 127.0.0.1:0 -- true", Waits),
    ("observe scheduler", Fails),
    // Members.
    ("health", Fails),
    ("health --local", Probes),
    ("status", NeedsMember),
    ("hash", NeedsMember),
    ("members", NeedsMember),
    ("member list", NeedsMember),
    ("member add 127.0.0.1:1", Fails),
    ("member replace 1 127.0.0.1:1", Fails),
    ("member promote 1", Fails),
    ("member demote 1", Fails),
    ("member remove 1", Fails),
    ("member update 1 127.0.0.1:1", Fails),
    ("transfer-leader", Fails),
    ("upgrade", Fails),
    // Users and roles.
    ("user add ann --no-password", Fails),
    ("user passwd ann --new-password-file password", Fails),
    ("user delete ann", Fails),
    ("user get ann", Fails),
    ("user list", Fails),
    ("user grant ann reader", Fails),
    ("user revoke ann reader", Fails),
    ("role add reader", Fails),
    ("role delete reader", Fails),
    ("role get reader", Fails),
    ("role list", Fails),
    ("role grant reader read k", Fails),
    ("role revoke reader k", Fails),
    ("auth enable", Fails),
    ("auth disable", Fails),
    ("auth status", Fails),
    ("auth login --user root --password-file password", Fails),
    ("auth rotate-key", Fails),
    ("reset-root --data-dir DATA", UsesFiles),
    // Tools.
    ("console --listen 127.0.0.1:0", Serves),
    ("bench put --duration 100ms --warmup 0s --clients 1 --connections 1", Measures),
    ("bench get --clients 1 --connections 1", Fails),
    ("bench get --plain --route 9 --endpoints 127.0.0.1:2,ENDPOINTS", Fails),
    ("bench put --etcd ETCD --duration 1s --warmup 0s --clients 1 --connections 1", Ignores),
    ("contrast", Fails),
    ("torture --endpoints ENDPOINTS --out UNIQUE", GoesOn),
];

/// The commands that call no cluster, or only one that they have started. Their subcommands need no rows.
const WITHOUT_CLUSTER: [&str; 14] = [
    "serve",
    "cluster",
    "playground",
    "restore",
    "recover",
    "set-aside",
    "cert",
    "check",
    "completion",
    "manual",
    "noop-server",
    "run-locked",
    "guard-locked",
    "run-health-check",
];

/// Returns the command lines with one of these conducts.
pub fn rows(conducts: &[Conduct]) -> impl Iterator<Item = (&'static str, Conduct)> {
    ROWS.iter().copied().filter(|(_, conduct)| conducts.contains(conduct))
}

/// Lists `command` and its subcommands, if they can be run.
fn runnable(command: &Command, name: &str) -> Vec<String> {
    let below =
        command.get_subcommands().flat_map(|sub| runnable(sub, &format!("{name} {}", sub.get_name())));
    below.chain((!command.is_subcommand_required_set()).then(|| name.to_owned())).collect()
}

/// Returns the command that the parser finds in a line, such as `lease grant`.
fn command_of(line: &str) -> String {
    let parsed = Cli::command().try_get_matches_from(["quorate"].into_iter().chain(line.split(' ')));
    let parsed = parsed.unwrap_or_else(|error| panic!("{line}: {error}"));
    let levels = std::iter::successors(parsed.subcommand(), |(_, matches)| matches.subcommand());
    levels.map(|(name, _)| name).collect::<Vec<_>>().join(" ")
}

#[test_tag::tag(slow)]
#[test]
fn every_command_has_a_row() {
    let parser = Cli::command();
    let calling = parser.get_subcommands().filter(|command| !WITHOUT_CLUSTER.contains(&command.get_name()));
    let covered: BTreeSet<_> = ROWS.iter().map(|(line, _)| command_of(line)).collect();

    let mut missing: Vec<_> = calling.flat_map(|command| runnable(command, command.get_name())).collect();
    missing.retain(|command| !covered.contains(command));
    assert!(missing.is_empty(), "add {missing:?} to the table in {}", file!());
}
