//! Runs the commands of a program with `-o json`, and collects the fields that they print.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
};

use serde_json::Value;

use super::Names;
use crate::{
    compatibility::release::ROOT,
    support::{cli, cluster::Cluster},
};

/// Commands that keep running. Only their first line is read.
const STREAMS: &[&[&str]] = &[
    &["lock", "jobs", "--permits", "2", "--value", "v", "--ttl", "1m"],
    &["elect", "chief", "me", "--ttl", "1m"],
    &["observe", "chief"],
    &["watch", "k", "--from-revision", "3", "--prev-kv"],
];

/// Commands that run first, and write the data for the others.
const FIRST: &[&[&str]] = &[
    &["lease", "grant", "--id", "7", "--ttl", "1h"],
    &["put", "k", "v", "--lease", "7"],
    &["put", "k", "w", "--lease", "7", "--prev-kv"],
    &["get", "k"],
    &["get", "k", "--revision", "999999"],
    &["scan"],
    &["lease", "ttl", "7", "--keys"],
    &["lease", "keep-alive", "7", "--once"],
    &["lease", "list"],
    &["txn", "if exists(k); then get k; then put k x prev"],
    &["txn", "then del k prev"],
    &["put", "k", "v"],
    &["del", "k", "--prev-kv"],
    &["lease", "revoke", "7"],
    &["history", "k"],
    &["undo", "7", "--dry-run"],
];

/// Commands that run while the [`STREAMS`] hold their locks.
const LAST: &[&[&str]] = &[
    &["lock", "inspect", "jobs"],
    &["lock", "daily", "--once-per", "1d", "--", "true"],
    &["lock", "inspect", "daily"],
    &["locks"],
    &["health"],
    &["load", "keys.jsonl"],
    &["export", "loaded/"],
    &["compact", "3"],
    &["members"],
    &["member", "list"],
    &["hash"],
    &["status", "--stages"],
    &["upgrade"],
    &["backup", "save", "backup"],
    &["backup", "inspect", "backup"],
    &["restore", "backup", "--data-dir", "restored"],
    &["recover", "--data-dir", "restored", "--yes"],
    &["check", "history.jsonl"],
    &["bench", "put", "--duration", "500ms", "--warmup", "0s", "--clients", "1", "--connections", "1"],
    &["bench", "lock", "--duration", "500ms", "--warmup", "0s", "--clients", "1", "--connections", "1"],
    &["contrast", "--duration", "300ms"],
    &["role", "add", "app"],
    &["role", "grant", "app", "readwrite", "app/", "--prefix"],
    &["role", "get", "app"],
    &["role", "list"],
    &["user", "add", "ann", "--no-password", "--role", "app"],
    &["user", "get", "ann"],
    &["user", "list"],
    &["user", "delete", "ann"],
    &["auth", "status"],
    &["transfer-leader"],
];

/// Commands that run with authentication, after the others. All users have the same password.
const WITH_USERS: &[&[&str]] = &[
    &["user", "add", "root", "--role", "root", "--new-password-file", "password"],
    &["user", "add", "bob", "--role", "app", "--new-password-file", "password"],
    &["auth", "enable"],
    &["auth", "login", "--user", "root"],
    &["auth", "rotate-key", "--user", "root"],
    &["lease", "grant", "--id", "8", "--ttl", "1h", "--user", "root"],
    &["lease", "grant", "--id", "9", "--ttl", "1h", "--user", "bob"],
    &["put", "app/k", "v", "--lease", "9", "--user", "bob"],
    &["user", "delete", "bob", "--user", "root"],
    &["lease", "list", "--user", "root"],
    &["lease", "owners", "--user", "root"],
    &["lease", "revoke", "--orphaned", "--user", "root"],
    &["auth", "disable", "--user", "root"],
];

/// Commands that run under `quorate cluster run`.
const LOCAL_CLUSTER: &[&[&str]] =
    &[&["cluster", "status"], &["cluster", "isolate", "1"], &["cluster", "heal"]];

/// Kills its process when it is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

pub fn names(program: &Path, cluster: &Cluster) -> Names {
    let dir = tempfile::tempdir().unwrap();
    let history = Path::new(ROOT).join("tools/check/tests/histories/stale-read.jsonl");
    fs::copy(history, dir.path().join("history.jsonl")).unwrap();
    fs::write(dir.path().join("password"), "the password").unwrap();
    fs::write(dir.path().join("keys.jsonl"), r#"{"key":"loaded/k","value":"v"}"#).unwrap();
    let command = |arguments: &[&str]| {
        let mut command = cli::isolated(Command::new(program));
        command.current_dir(&dir).env("QUORATE_ENDPOINTS", cluster.endpoints().join(","));
        if arguments.contains(&"--user") {
            command.args(["--password-file", "password"]);
        }
        let end = arguments.iter().position(|word| *word == "--").unwrap_or(arguments.len());
        command.args(&arguments[..end]).args(["-o", "json"]).args(&arguments[end..]);
        command
    };
    let help = super::help::names(program);
    let exists = |arguments: &&&[&str]| help.contains(&format!("command quorate {}", arguments[0]));
    let run = |arguments: &&[&str]| fields(arguments, &cli::finish(command(arguments)).stdout);
    let mut names: Names = FIRST.iter().filter(exists).flat_map(run).collect();
    let mut running = Vec::new();
    for arguments in STREAMS {
        let mut process = Running(command(arguments).stdout(Stdio::piped()).spawn().unwrap());
        let (watchdog, mut line) = (cli::Watchdog::over(process.0.id()).named(arguments), String::new());
        BufReader::new(process.0.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        drop(watchdog);
        names.extend(fields(arguments, &line));
        running.push(process);
    }
    names.extend(LAST.iter().filter(exists).flat_map(run));
    drop(running);
    names.extend(WITH_USERS.iter().filter(exists).flat_map(run));
    if help.contains("command quorate cluster run") {
        names.extend(local_cluster_names(program));
    }
    names
}

fn local_cluster_names(program: &Path) -> Names {
    let script: String =
        LOCAL_CLUSTER.iter().map(|words| format!("\"$0\" {} -o json\n", words.join(" "))).collect();
    let mut run = cli::isolated(Command::new(program));
    run.args(["cluster", "run", "--", "sh", "-ec", &script]).arg(program);
    let output = cli::finish(run).expect(0).stdout;
    LOCAL_CLUSTER.iter().zip(output.lines()).flat_map(|(arguments, line)| fields(arguments, line)).collect()
}

/// Returns the path of every field in the output of a command, which has one value per line.
fn fields(arguments: &[&str], output: &str) -> Names {
    let has_subcommands = ["lease", "member", "backup", "user", "role", "auth", "cluster"]
        .contains(&arguments[0])
        || arguments.contains(&"inspect");
    let command = arguments[..1 + usize::from(has_subcommands)].join(" ");
    let mut names = Names::new();
    for value in serde_json::Deserializer::from_str(output).into_iter() {
        add_paths(&value.expect(output), &format!("json {command}: "), &mut names);
    }
    names
}

fn add_paths(value: &Value, path: &str, names: &mut Names) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| add_paths(item, &format!("{path}[]"), names)),
        Value::Object(fields) => fields.iter().for_each(|(name, field)| {
            let path = format!("{path}.{name}");
            add_paths(field, &path, names);
            names.insert(path);
        }),
        _ => {}
    }
}
