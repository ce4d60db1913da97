//! `--store other`, with the example for Redis.

use std::{fs, process::Command};

use crate::support::{SOON, cli, eventually, needs, repository::root};

const PROBE: &str =
    "redis-server --version && { python3 -c 'import redis' || /usr/bin/python3 -c 'import redis'; }";

/// Runs the example, which must leave no server behind, and a history that gets the same verdict. Returns its output.
async fn redis(setup: &str, code: i32) -> String {
    let dir = tempfile::tempdir().unwrap();
    let mut script = cli::isolated(Command::new(root().join("examples/torture/stores/redis.sh")));
    script.args([setup, "--rate", "100", "--seed", "1"]).env("DURATION", "5s");
    script.env("QUORATE_BIN", cli::binary()).env("TMPDIR", dir.path());
    let done = cli::finish(script).expect(code);

    let mut histories =
        fs::read_dir(&dir).unwrap().map(|work| work.unwrap().path().join("run/history.jsonl"));
    let history = histories.find(|path| path.exists()).expect("a history");
    cli::run(&["check", history.to_str().unwrap()]).expect(code);

    // Redis overwrites its arguments and variables, but works in its own directory.
    let left = || {
        let processes = fs::read_dir("/proc").unwrap().flatten();
        let mut directories = processes.filter_map(|process| fs::read_link(process.path().join("cwd")).ok());
        directories.find(|cwd| cwd.starts_with(&dir)).map(|cwd| cwd.display().to_string())
    };
    eventually("the servers end", SOON, async || left().map_or(Ok(()), Err)).await;
    done.stdout
}

#[tokio::test]
async fn redis_passes_alone_and_the_verdict_comes_last() {
    needs::require!(python(), probed("Redis and its Python client", PROBE));
    let output = redis("alone", 0).await;
    assert!(output.lines().last().unwrap().starts_with("passed: "), "{output}");
    for part in ["Reads are linearizable.", "Fencing tokens increase.", "not checked: at-most-once"] {
        assert!(output.contains(part), "{part}: {output}");
    }
    assert!(!output.contains("LEVEL") && !output.contains("applied at most once"), "{output}");
}

#[tokio::test]
async fn redis_loses_an_acknowledged_write_in_a_failover() {
    needs::require!(python(), probed("Redis and its Python client", PROBE));
    let output = redis("sentinel", 1).await;
    assert!(output.contains("Likely cause: the store lost a write"), "{output}");
    assert!(output.ends_with("VIOLATED (seed 1)\n"), "{output}");
}
