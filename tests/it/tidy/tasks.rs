//! Restricts which files can spawn tasks and threads. If a background task exits unnoticed, the
//! member is broken but still looks healthy.

/// The files that spawn tasks or threads, each with a note on how a panic or early exit is detected.
const SUPERVISED: &[(&str, &str)] = &[
    ("crates/store/src/log/queue/mod.rs", "the log fails, and the node checks it every second"),
    ("crates/store/src/log/wal/mod.rs", "the writer joins the thread"),
    ("crates/store/src/storage/write_buffer/mod.rs", "the next write or flush fails"),
    ("src/api/etcd/queue.rs", "the task logs its failure, and the entry expires with its lease"),
    ("src/api/native/lease.rs", "the call waits for the task"),
    ("src/api/probes/metrics/mod.rs", "the scrape waits for the task"),
    ("src/api/context.rs", "the call waits for the task"),
    ("src/audit/mod.rs", "the thread calls nothing that panics, and a metric counts lost lines"),
    ("src/node/admission/mod.rs", "the read ends with an error"),
    ("src/node/backup/mod.rs", "the backup ends with an error"),
    ("src/node/lifecycle.rs", "the member fails"),
    ("src/node/shutdown.rs", "the shutdown waits for the task"),
    ("src/raft/link/mod.rs", "a probe has a timeout, and calls nothing that panics"),
    ("src/raft/runtime.rs", "the member fails"),
    ("src/raft/service/snapshot.rs", "the leader waits for the task, and tries again"),
    ("src/raft/snapshots/mod.rs", "the scope joins the thread"),
    ("src/server/handle.rs", "the server waits for the listener"),
    ("src/server/mod.rs", "the task only logs"),
    ("src/server/probes.rs", "the probes fail, and the process is restarted"),
    ("src/telemetry/logs/lossy.rs", "the thread calls nothing that panics"),
    ("src/testing/background.rs", "the caller waits for the task or the thread"),
    ("src/transport/connection.rs", "the client sees the end of the call"),
    ("src/transport/mod.rs", "the client sees the end of the connection"),
    ("src/watch/hub.rs", "the watch waits for the task"),
];

/// Source patterns that indicate a spawned task or thread.
const SPAWNS: [&str; 8] = [
    ".spawn(",
    "tokio::spawn(",
    "spawn_blocking(",
    "thread::spawn(",
    "thread::Builder",
    "JoinSet",
    "TaskTracker",
    "TokioRuntime::spawn(",
];

/// Reports a file that spawns tasks but is not in [`SUPERVISED`], or vice versa. Test code is exempt.
pub fn check(path: &str, text: &str) -> Option<String> {
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let code = code.replace("lifecycle.spawn(", "");
    let mut lines = code.lines().filter(|line| !line.trim_start().starts_with("//"));
    let spawns = lines.any(|line| SPAWNS.iter().any(|spawn| line.contains(spawn)));
    let is_test = path.ends_with("tests.rs") || path.contains("/tests/");
    let is_listed = SUPERVISED.iter().any(|(listed, _)| *listed == path);
    match (spawns && !is_test, is_listed) {
        (true, false) => {
            Some(format!("{path} starts tasks: use `Lifecycle::spawn`, or list it in tests/it/tidy/tasks.rs"))
        }
        (false, true) => Some(format!("{path} starts no tasks: remove it from tests/it/tidy/tasks.rs")),
        _ => None,
    }
}

#[test]
fn only_listed_files_may_start_tasks() {
    let spawns = "fn f() {\n    tokio::spawn(g());\n}";
    assert!(check("src/node/new.rs", spawns).is_some());
    assert!(check("src/node/new/tests.rs", spawns).is_none());
    assert!(check("src/node/lifecycle.rs", spawns).is_none());
    assert!(check("src/node/lifecycle.rs", "").is_some(), "an obsolete row must be reported");
    assert!(check("src/node/new.rs", "runtime.spawn(g());").is_some());
    assert!(check("src/node/new.rs", "lifecycle.spawn(name, g());").is_none());
}
