//! A member whose state differs from that of the others stops, and `quorate hash` passes only what it has compared.

use std::{fs, process::Command, time::Duration};

use quorate::{ClientBuilder, Config, Level, NodeId, Put};
use quorate_node::{Disks, Stores};
use quorate_store::state::{Operation, StateMachine};
use quorate_types::LogId;

use crate::support::{
    SOON,
    cluster::{Cluster, HANG_MS, Spec},
    eventually, http,
};

/// Puts `balance`, stops a follower, and makes its state look as if it had applied `wrong` instead. Returns its id.
async fn misapply(cluster: &mut Cluster, wrong: Operation) -> NodeId {
    let (id, dir) = (cluster.leader().await % 3 + 1, tempfile::tempdir().unwrap());
    let (state, earlier) = (cluster.data_dir(id).join("state"), dir.path().join("state"));
    cluster.stop(id);
    assert!(Command::new("cp").arg("-a").args([&state, &earlier]).status().unwrap().success());
    cluster.launch(id, &[]);
    let client = ClientBuilder::new(cluster.endpoints()).sessions(false).timeout(SOON).build().unwrap();
    let write = client.put("balance", "150").await.unwrap().write;
    cluster.wait_ready(id).await;
    cluster.stop(id);

    fs::remove_dir_all(&state).unwrap();
    fs::rename(earlier, &state).unwrap();
    let engine = Disks.generations(&Config::default(), &state).open_current().unwrap();
    let mut machine = StateMachine::open(engine).unwrap();
    let (mut batch, at) = (machine.begin(), |index| LogId { term: write.log_term, index });
    for index in machine.applied().unwrap().index + 1..write.log_index {
        batch.apply_blank(at(index)).unwrap();
    }
    batch.apply(at(write.log_index), &wrong.into()).unwrap();
    machine.commit(batch).unwrap();
    machine.reader().flush().unwrap();
    id
}

async fn reports_diverged(cluster: &Cluster, id: NodeId, members: usize) {
    let sample = format!("quorate_diverged_members {members}");
    eventually(&sample, SOON * 2, async || {
        let (_, metrics) = http::request(cluster.client_addr(id), "GET", "/metrics").await.unwrap();
        metrics.contains(&sample).then_some(()).ok_or("another value".to_owned())
    })
    .await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_a_wrong_value_stops_until_it_is_replaced() {
    let mut cluster = Cluster::start(Spec::stable_leader()).await;
    let put = Put { key: "balance".into(), value: "999".into(), ..Put::default() };
    let wrong = misapply(&mut cluster, Operation::Put(put)).await;
    for refusals in 1..=2 {
        let from = cluster.log(wrong).len();
        cluster.launch(wrong, &[]);
        assert_eq!(cluster.wait_exit(wrong), Some(3));
        let log = cluster.log(wrong).split_off(from);
        assert!(log.contains("its data differs from that of a majority"), "{log}");
        assert_eq!(log.contains("member started"), refusals == 1, "{log}");
    }
    let identity = fs::read_to_string(cluster.data_dir(wrong).join("identity.toml")).unwrap();
    assert!(identity.contains("format = 3"), "0.1.1 would serve the wrong value: {identity}");
    let right = wrong % 3 + 1;
    reports_diverged(&cluster, right, 1).await;

    cluster.join(4, right, &["--replace", &wrong.to_string()]).await;
    reports_diverged(&cluster, right, 0).await;
    let read = cluster.node(4).get("balance", Level::Linearizable).await.unwrap();
    assert_eq!(read.result.kvs[0].value, "150");
    cluster.cli(&["hash"]).expect(0);
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_write_is_reported_but_stops_no_member_without_a_majority() {
    let mut cluster = Cluster::start(Spec::stable_leader()).await;
    let wrong = misapply(&mut cluster, Operation::Marker).await;
    let (down, right) = (wrong % 3 + 1, (wrong + 1) % 3 + 1);
    cluster.stop(down);
    assert!(cluster.cli(&["hash"]).expect(3).stderr.contains("nothing was compared"));

    cluster.launch(wrong, &[]);
    cluster.wait_ready(wrong).await;
    for id in [right, wrong] {
        reports_diverged(&cluster, id, 1).await;
    }
    eventually("`hash` finds both members at the same log index", SOON, async || {
        let hashed = cluster.cli(&["hash"]);
        if hashed.stderr.contains("different revisions") { Ok(hashed) } else { Err(hashed.stderr) }
    })
    .await
    .expect(1);

    cluster.launch(down, &[]);
    assert_eq!(cluster.wait_exit(wrong), Some(3));
}

/// Makes `lagging` miss entries that the leader `from` purges, so that it returns with a copy of that leader's state.
async fn copy_state(cluster: &mut Cluster, from: NodeId, lagging: NodeId) {
    cluster.cli(&["transfer-leader", &from.to_string()]).expect(0);
    cluster.node(from).put("missed", "v").await.unwrap();
    let missed = cluster.node(from).status().await.unwrap().last_log_index;
    eventually("the leader purges its log", SOON, async || {
        cluster.node(from).put("filler", &"f".repeat(1 << 10)).await.map_err(|error| error.to_string())?;
        let first = cluster.node(from).status().await.unwrap().first_log_index;
        if first > missed { Ok(()) } else { Err(format!("it begins at {first}")) }
    })
    .await;
    cluster.launch(lagging, &[]);
    cluster.wait_ready(lagging).await;
}

fn with_early_snapshots() -> Spec {
    let mut spec = Spec::stable_leader();
    spec.flags.extend(["--snapshot-log-bytes", "4KiB", "--log-entries-kept", "2"].map(str::to_owned));
    spec
}

fn is_marked_as_copy(cluster: &Cluster, id: NodeId) -> bool {
    fs::read_to_string(cluster.data_dir(id).join("identity.toml")).unwrap().contains("copied_at")
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_leader_and_its_copy_do_not_stop_the_member_with_the_right_data() {
    let mut cluster = Cluster::start(with_early_snapshots()).await;
    let put = Put { key: "balance".into(), value: "999".into(), ..Put::default() };
    let wrong = misapply(&mut cluster, Operation::Put(put)).await;
    let (copy, right) = (wrong % 3 + 1, (wrong + 1) % 3 + 1);
    cluster.stop(copy);
    cluster.launch(wrong, &[]);
    cluster.wait_ready(wrong).await;
    copy_state(&mut cluster, wrong, copy).await;
    // The record must survive a restart.
    cluster.stop(copy);
    cluster.launch(copy, &[]);
    cluster.wait_ready(copy).await;
    reports_diverged(&cluster, copy, 1).await;
    // A member compares its state with all voters within two rounds of three seconds.
    tokio::time::sleep(Duration::from_secs(7)).await;
    reports_diverged(&cluster, right, 2).await;
    assert!(is_marked_as_copy(&cluster, copy));
    assert_eq!(cluster.node(right).get("balance", Level::Eventual).await.unwrap().result.kvs[0].value, "150");
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_copied_state_becomes_a_witness_once_all_voters_have_confirmed_it() {
    let mut cluster = Cluster::start(with_early_snapshots()).await;
    cluster.stop(3);
    copy_state(&mut cluster, 1, 3).await;
    assert!(is_marked_as_copy(&cluster, 3));
    let is_cleared =
        async || if is_marked_as_copy(&cluster, 3) { Err("it is marked".to_owned()) } else { Ok(()) };
    eventually("the copy is confirmed", SOON, is_cleared).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn hash_compares_the_others_if_one_member_lags_behind_a_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_with_sync_delays(Spec::stable_leader(), dir.path()).await;
    let leader = cluster.leader().await;
    fs::write(dir.path().join((leader % 3 + 1).to_string()), HANG_MS).unwrap();
    let revision = cluster.node(leader).put("k", "v").await.unwrap();
    cluster.cli_at(leader, &["compact", &revision.to_string()]).expect(0);
    cluster.wait_ready((leader + 1) % 3 + 1).await;
    let hashes = cluster.cli(&["hash", "-o", "json"]).expect(0).json();
    let compared = hashes.as_array().unwrap().iter().filter(|member| member["revision"] == revision);
    assert_eq!(compared.count(), 2, "{hashes}");
}
