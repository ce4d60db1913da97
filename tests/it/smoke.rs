//! What the README promises. These are the only process tests that `make test` runs. It runs them one at a time,
//! because they use the deadlines of production.

#[path = "../../examples/embedded.rs"]
mod example;

use quorate::{ClientBuilder, Error, Level};

use crate::support::{
    NEVER, SOON, cli,
    cluster::{Cluster, Spec},
    eventually,
};

#[tokio::test(flavor = "multi_thread")]
async fn every_read_level_returns_a_write_after_its_leader_is_killed() {
    let mut cluster = Cluster::start(Spec::stable_leader()).await;
    let client = ClientBuilder::new(cluster.endpoints()).timeout(SOON).build().unwrap();
    let written = client.put("greeting", "hello").await.unwrap().header.revision;
    let killed = cluster.leader().await;
    cluster.kill(killed);
    cluster.wait_all_ready().await;

    for level in Level::ALL {
        let level = match level {
            Level::Bounded { .. } => Level::Bounded { max_age: SOON },
            Level::Session { .. } => Level::Session { min_revision: written },
            level => level,
        };
        // A member may refuse a level for a while, but its first answer must be right.
        let read = async || client.get("greeting").at(level).await.map_err(|error| error.to_string());
        let answer = eventually(level.name(), SOON, read).await;
        assert_eq!(answer.value().unwrap(), "hello", "{level}");
        let served = answer.evidence.level_served;
        assert!(
            served == level
                || level == Level::LeaseOrIndex && matches!(served, Level::Lease | Level::Linearizable),
            "{level}: {served}"
        );
    }

    client.put("greeting", "again").await.unwrap();
    cluster.launch(killed, &[]);
    cluster.wait_ready(killed).await;
    assert_eq!(cluster.cli_at(killed, &["get", "greeting", "--timeout", "30s"]).expect(0).stdout, "again\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_outlives_the_leader_and_fences_its_former_holder() {
    let mut cluster = Cluster::start(Spec::stable_leader()).await;
    let client = ClientBuilder::new(cluster.endpoints()).timeout(SOON).build().unwrap();
    let lock = client.lock("job").ttl(NEVER).await.unwrap();
    let guard = lock.guard();
    cluster.kill(cluster.leader().await);
    client.put("result", "first").guarded(&lock).await.unwrap();

    let job = [
        "lock",
        "job",
        "--wait",
        "0s",
        "--ttl",
        "1h",
        "--timeout",
        "30s",
        "--",
        "printenv",
        "QUORATE_FENCING_TOKEN",
    ];
    assert_eq!(cluster.cli(&job).expect(1).stdout, "", "the lock is busy");
    lock.release().await.unwrap();
    let next_token: u64 = cluster.cli(&job).expect(0).stdout.trim().parse().unwrap();
    assert!(next_token > guard.fencing_token);
    let late = client.put("result", "late").guarded(guard).await;
    assert!(matches!(late, Err(Error::LockLost { .. })), "{late:?}");
}

/// On a busy machine, three unoptimized members miss the deadlines of `torture`. `process::torture` tests three.
#[test]
fn a_history_with_a_killed_member_passes_the_checker_and_a_stale_read_does_not() {
    check_a_history_with_kills(1);
}

pub fn check_a_history_with_kills(members: u64) {
    let dir = tempfile::tempdir().unwrap();
    let mut torture = cli::command();
    torture.args(
        "torture --workload register --nemesis kill --duration 10s --rate 100 --seed 4 -o json".split(' '),
    );
    torture.arg(format!("--nodes={members}")).arg("--out").arg(dir.path());
    let run = cli::finish(torture).expect(0).json();
    assert_eq!(run["verdict"], "ok");
    assert!(run["faults_landed"].as_u64() > Some(0), "{run:#}");
    cli::run(&["check", dir.path().join("history.jsonl").to_str().unwrap()]).expect(0);
    cli::run(&["check", "tools/check/tests/histories/stale-read.jsonl"]).expect(1);
}

#[test]
fn the_embedded_example_runs() {
    example::main().expect("the example");
}
