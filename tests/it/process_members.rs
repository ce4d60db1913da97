//! Members that join, are replaced, move and leave, as real processes.

use std::{fs, time::Duration};

use quorate_types::{Level, NodeId};
use serde_json::Value;

use crate::support::{
    SOON, cli,
    cluster::{Cluster, Spec},
    eventually,
    load::{Acknowledged, Load, Workload},
};

/// The exit code of a member that was removed.
const REMOVED: Option<i32> = Some(4);

/// The members that the cluster lists, with whether each is a voter.
fn listed(cluster: &Cluster, at: NodeId) -> Vec<(NodeId, bool)> {
    let list = cluster.cli_at(at, &["members", "-o", "json"]).expect(0).json();
    let members = list["members"].as_array().expect("a list").clone();
    let member = |member: &Value| Some((member["id"].as_u64()?, member["voter"].as_bool()?));
    members.iter().map(|listed| member(listed).expect("an id and a role")).collect()
}

async fn becomes(cluster: &Cluster, at: NodeId, expected: &[(NodeId, bool)]) {
    eventually("the members change", SOON, async || match listed(cluster, at) {
        found if found == expected => Ok(()),
        found => Err(format!("{found:?}")),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_machines_are_replaced_under_load_with_one_command_each() {
    let mut cluster = Cluster::three().await;
    let acknowledged = Acknowledged::default();
    let load = Load::start(&cluster, Workload::small("k/"), acknowledged.clone());
    for (old, new) in [(1, 4), (2, 5), (3, 6)] {
        acknowledged.grows_by(100, SOON).await;
        cluster.join(new, old, &["--replace", &old.to_string()]).await;
        assert_eq!(cluster.wait_exit(old), REMOVED, "member {old}");
        let again = cli::finish(cluster.serve_command(old, &[]));
        assert!(again.code == REMOVED && again.stderr.contains("was removed"), "{again:?}");
        cluster.forget(old);
    }
    becomes(&cluster, 6, &[(4, true), (5, true), (6, true)]).await;
    // The client was configured with the addresses of members 1 to 3.
    acknowledged.grows_by(100, SOON).await;
    load.finish().await;
    acknowledged.verify(&cluster, "k/").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_member_grows_to_three_and_shrinks_again() {
    let mut cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    cluster.cli(&["put", "k", "v"]).expect(0);
    for new in [2, 3] {
        cluster.join(new, 1, &[]).await;
    }
    becomes(&cluster, 1, &[(1, true), (2, true), (3, true)]).await;
    cluster.kill(2);
    cluster.cli(&["put", "k", "with two of three"]).expect(0);
    cluster.launch(2, &[]);
    cluster.wait_ready(2).await;

    let leader = cluster.leader().await;
    cluster.cli(&["member", "remove", &leader.to_string()]).expect(0);
    assert_eq!(cluster.wait_exit(leader), REMOVED);
    cluster.cli(&["get", "k"]).expect(0);
    let missing = cluster.cli(&["member", "remove", "9", "-o", "json"]).expect(1);
    assert_eq!(missing.json()["error"]["reason"], "member_not_found");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_would_leave_no_majority_is_refused() {
    let mut cluster = Cluster::three().await;
    cluster.leader().await;
    cluster.cli(&["transfer-leader", "1"]).expect(0);
    cluster.kill(3);
    // The leader has no reason yet to believe that member 3 is gone.
    let refused = cluster.cli(&["member", "demote", "2"]).expect(3);
    assert!(refused.stderr.contains("too few log entries: 3."), "{refused:?}");
    cluster.cli(&["member", "remove", "3"]).expect(0);
    cluster.cli(&["put", "k", "v"]).expect(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_replica_serves_reads_and_never_votes() {
    let mut cluster = Cluster::three().await;
    cluster.join(4, 1, &["--learner"]).await;
    cluster.cli(&["put", "k", "v"]).expect(0);
    let replica = cluster.node(4);
    for level in [Level::Linearizable, Level::Bounded { max_age: Duration::from_secs(5) }, Level::Eventual] {
        let read = replica.get("k", level).await.expect("an answer");
        assert_eq!(read.result.kvs.len(), 1, "{level}");
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(listed(&cluster, 1).last(), Some(&(4, false)), "it stays a replica");
    cluster.cli(&["member", "promote", "4"]).expect(0);
    assert_eq!(listed(&cluster, 4).last(), Some(&(4, true)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_moves_and_a_copy_of_a_running_one_is_refused() {
    let mut cluster = Cluster::three().await;
    cluster.cli(&["transfer-leader", "1"]).expect(0);
    let elsewhere = Cluster::prepare(Spec { members: 2, ..Spec::default() }).await;
    let moved = ["--advertise-peer", elsewhere.peer_addr(1), "--advertise-client", elsewhere.client_addr(1)];

    let copy = tempfile::tempdir().expect("a temporary directory");
    cluster.stop(3);
    copy_dir(&cluster.data_dir(3), copy.path());
    cluster.launch(3, &[]);
    cluster.wait_ready(3).await;
    let refused = cli::finish(cluster.serve_command_on(copy.path(), 3, &moved));
    assert!(refused.stderr.contains("still runs at"), "{refused:?}");

    cluster.stop(3);
    cluster.launch(3, &moved);
    eventually("the others learn its new address", SOON, async || {
        let list = cluster.cli_at(1, &["members"]).expect(0).stdout;
        if list.contains(elsewhere.client_addr(1)) { Ok(()) } else { Err(list) }
    })
    .await;
    cluster.cli(&["put", "k", "v"]).expect(0);
    let read = cli::run(&["--endpoints", elsewhere.client_addr(1), "get", "k"]);
    assert_eq!(read.expect(0).stdout, "v\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_survivor_founds_a_new_cluster_with_its_whole_log() {
    let mut cluster = Cluster::three().await;
    cluster.cli(&["transfer-leader", "1"]).expect(0);
    cluster.cli(&["put", "k", "acknowledged"]).expect(0);
    for lost in [2, 3] {
        cluster.kill(lost);
    }
    // The leader stores this write, and never learns whether a quorum has it.
    cluster.cli_at(1, &["put", "last", "unknown", "--timeout", "1s"]).expect(3);
    cluster.kill(1);

    let data = cluster.data_dir(1);
    let data = data.to_str().expect("UTF-8");
    let asked = cli::run(&["recover", "--data-dir", data]).expect(2);
    assert!(asked.stderr.contains("later writes are lost"), "{asked:?}");
    let recovered = cli::run(&["recover", "--data-dir", data, "--yes", "-o", "json"]).expect(0).json();
    assert_eq!(recovered["keys"], 2, "{recovered}");

    for lost in [2, 3] {
        cluster.forget(lost);
    }
    cluster.launch(1, &[]);
    cluster.wait_ready(1).await;
    assert_eq!(cluster.cli(&["get", "last"]).expect(0).stdout, "unknown\n");
    cluster.join(2, 1, &[]).await;
    cluster.cli(&["put", "k", "again"]).expect(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_is_completed_only_when_all_members_answer() {
    let mut cluster = Cluster::three().await;
    cluster.cli(&["upgrade"]).expect(0);
    cluster.kill(3);
    let refused = cluster.cli(&["upgrade"]).expect(3);
    assert!(refused.stderr.contains("older version: 3"), "{refused:?}");
}

fn copy_dir(from: &std::path::Path, to: &std::path::Path) {
    fs::create_dir_all(to).expect("a directory");
    for entry in fs::read_dir(from).expect("a directory").flatten() {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("a copy");
        }
    }
}
