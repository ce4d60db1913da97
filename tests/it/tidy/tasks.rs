//! Restricts which files can spawn tasks and threads. If a background task exits unnoticed, the
//! member is broken but still looks healthy.

/// The files that spawn tasks or threads, each with a note on how a panic or early exit is detected.
const SUPERVISED: &[(&str, &str)] = &[
    ("crates/store/src/log/queue/mod.rs", "the log fails, and the node checks it every second"),
    ("crates/store/src/log/wal/mod.rs", "the writer joins the thread"),
    ("crates/store/src/state/index/build/mod.rs", "the scope joins the threads"),
    ("crates/store/src/storage/write_buffer/mod.rs", "the next write or flush fails"),
    ("crates/api/src/etcd/queue.rs", "the task logs its failure, and the entry expires with its lease"),
    ("crates/api/src/native/lease.rs", "the call waits for the task"),
    ("crates/api/src/probes/metrics/mod.rs", "the scrape waits for the task"),
    ("crates/api/src/context.rs", "the call waits for the task"),
    ("crates/audit/src/lib.rs", "the thread calls nothing that panics, and a metric counts lost lines"),
    ("crates/common/src/work_queue.rs", "the caller waits for the task"),
    ("crates/node/src/admission/mod.rs", "the read ends with an error"),
    ("crates/node/src/backup/mod.rs", "the backup ends with an error"),
    ("crates/node/src/lifecycle.rs", "the member fails"),
    ("crates/node/src/shutdown.rs", "the shutdown waits for the task"),
    ("crates/raft/src/confirmation.rs", "the task calls nothing that panics, and a round has a timeout"),
    ("crates/raft/src/link/mod.rs", "a probe has a timeout, and calls nothing that panics"),
    ("crates/raft/src/runtime.rs", "the member fails"),
    ("crates/raft/src/service/snapshot.rs", "the leader waits for the task, and tries again"),
    ("crates/raft/src/rewrite.rs", "the scope joins the thread"),
    ("src/node/unattended.rs", "the caller waits for the task, or has given up on it"),
    ("src/server/handle.rs", "the server waits for the listener"),
    ("src/server/mod.rs", "the task only logs"),
    ("src/server/probes.rs", "the probes fail, and the process is restarted"),
    ("src/telemetry/logs/lossy.rs", "the thread calls nothing that panics"),
    ("src/testing/background.rs", "the caller waits for the task or the thread"),
    ("crates/transport/src/connection.rs", "the client sees the end of the call"),
    ("crates/transport/src/lib.rs", "the client sees the end of the connection"),
    ("crates/watch/src/hub.rs", "the watch waits for the task"),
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
    assert!(check("crates/node/src/new.rs", spawns).is_some());
    assert!(check("crates/node/src/new/tests.rs", spawns).is_none());
    assert!(check("crates/node/src/lifecycle.rs", spawns).is_none());
    assert!(check("crates/node/src/lifecycle.rs", "").is_some(), "an obsolete row must be reported");
    assert!(check("crates/node/src/new.rs", "runtime.spawn(g());").is_some());
    assert!(check("crates/node/src/new.rs", "lifecycle.spawn(name, g());").is_none());
}
