//! Kills one member or all of them, round after round, while clients write unique keys. No
//! acknowledged write may be lost. The default is five rounds, and `make chaos ROUNDS=200` is the
//! long run. `QUORATE_SEED` reproduces the random choices, but not the timing.

use std::time::Duration;

use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};

use crate::support::{
    SOON, cli,
    cluster::{Cluster, Spec},
    load::{Acknowledged, Load, Workload},
    needs, random, setting,
};

/// The number of rounds between checks of all members' data. A check also follows the last round.
const ROUNDS_BETWEEN_CHECKS: usize = 10;

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn no_acknowledged_write_is_lost_with_the_wal_log() {
    rounds_of_kills("wal").await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn no_acknowledged_write_is_lost_with_the_sled_log() {
    rounds_of_kills("sled").await;
}

async fn rounds_of_kills(log_store: &'static str) {
    let rounds = setting("QUORATE_CHAOS_ROUNDS", 5);
    let mut random = random();
    let mut cluster = Cluster::start(Spec { log_store, ..Spec::default() }).await;
    let acknowledged = Acknowledged::default();
    for round in 1..=rounds {
        let load = Load::start(&cluster, Workload::small(&format!("{round:04}/")), acknowledged.clone());
        acknowledged.grows_by(1, SOON).await;
        tokio::time::sleep(Duration::from_millis(random.random_range(0..300))).await;
        let victims = kill_some(&mut cluster, &mut random);
        tokio::time::sleep(Duration::from_millis(random.random_range(0..300))).await;
        if victims < cluster.ids().len() {
            acknowledged.grows_by(1, SOON).await;
        }
        cluster.launch_all(&[]);
        cluster.wait_all_ready().await;
        load.finish().await;
        println!("round {round}: {victims} killed, {} writes acknowledged so far", acknowledged.count());
        if round % ROUNDS_BETWEEN_CHECKS == 0 || round == rounds {
            acknowledged.verify(&cluster, "").await;
        }
    }
}

/// Kills a random member, or all members in one round out of four. Returns the number killed.
fn kill_some(cluster: &mut Cluster, random: &mut StdRng) -> usize {
    let all = cluster.ids();
    let victims = match random.random_bool(0.25) {
        true => all,
        false => all.choose(random).copied().into_iter().collect(),
    };
    for id in &victims {
        cluster.kill(*id);
    }
    victims.len()
}

#[test_tag::tag(long)]
#[test]
fn the_log_on_sled_loses_no_write_when_the_power_fails() {
    needs::require!(probed("root and loop devices", "losetup --find && test -w /dev/loop-control"));
    needs::require!(probed("mkfs.ext4", "mkfs.ext4 -V"));
    let dir = tempfile::tempdir().expect("a temporary directory");
    let arguments =
        "torture -o json --nemesis power-cut --workload set,counter --rate 100 --duration 14s --seed 1 --out";

    // The members inherit the variable.
    let mut torture = cli::command();
    torture.args(arguments.split(' ')).arg(dir.path().join("run"));
    torture.env("QUORATE_LOG_STORE", "sled");
    let summary = cli::finish(torture).expect(0).json();

    assert!(summary["faults_by_kind"]["power-cut"][1].as_u64() >= Some(1), "{summary:#}");
}
