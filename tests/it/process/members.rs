//! Tests adding, replacing, moving and removing members that run as real processes.

use std::{collections::BTreeMap, time::Duration};

use quorate_client::Client;
use quorate_lab::torture::cluster::proxy::{CLIENTS, LinkFault, Network};
use quorate_types::{Level, NodeId, Route};
use serde_json::Value;

use crate::support::{
    SOON, cli,
    cluster::{Cluster, Spec},
    eventually,
    load::SteadyLoad,
};

/// The exit code of a member that was removed.
const REMOVED: Option<i32> = Some(4);

/// Returns the id and voter status of each member, as listed by member `at`.
fn listed(cluster: &Cluster, at: NodeId) -> Vec<(NodeId, bool)> {
    let list = cluster.cli_at(at, &["members", "-o", "json"]).expect(0).json();
    let members = list["members"].as_array().expect("a list").clone();
    let member = |member: &Value| Some((member["id"].as_u64()?, member["voter"].as_bool()?));
    members.iter().map(|listed| member(listed).expect("an id and a role")).collect()
}

async fn wait_for_members(cluster: &Cluster, at: NodeId, expected: &[(NodeId, bool)]) {
    eventually("the membership changes", SOON, async || match listed(cluster, at) {
        found if found == expected => Ok(()),
        found => Err(format!("{found:?}")),
    })
    .await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn all_machines_are_replaced_under_load_with_one_command_each() {
    let mut cluster = Cluster::three().await;
    let load = SteadyLoad::start(&cluster);
    for (old, new) in [(1, 4), (2, 5), (3, 6)] {
        load.wait_for_progress().await;
        cluster.join(new, old, &["--replace", &old.to_string()]).await;
        assert_eq!(cluster.wait_exit(old), REMOVED, "member {old}");
        let again = cli::finish(cluster.serve_command(old, &[]));
        assert!(again.code == REMOVED && again.stderr.contains("was removed"), "{again:?}");
        cluster.forget(old);
    }
    wait_for_members(&cluster, 6, &[(4, true), (5, true), (6, true)]).await;
    // The client was configured only with members 1 to 3, so it must have discovered their replacements.
    load.wait_for_progress().await;
    load.verify(&cluster).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_single_member_grows_to_three_and_shrinks_again() {
    let mut cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    cluster.cli(&["put", "k", "v"]).expect(0);
    for new in [2, 3] {
        cluster.join(new, 1, &[]).await;
    }
    wait_for_members(&cluster, 1, &[(1, true), (2, true), (3, true)]).await;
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

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_would_leave_no_majority_is_refused() {
    let mut cluster = Cluster::three().await;
    cluster.leader().await;
    cluster.cli(&["transfer-leader", "1"]).expect(0);
    cluster.kill(3);
    // The change must be refused even though the leader has not yet noticed that member 3 is down.
    let refused = cluster.cli(&["member", "demote", "2"]).expect(3);
    assert!(refused.stderr.contains("lagging members: 3."), "{refused:?}");
    cluster.cli(&["member", "remove", "3"]).expect(0);
    cluster.cli(&["put", "k", "v"]).expect(0);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_read_replica_serves_reads_and_is_not_a_voter_until_promoted() {
    let mut cluster = Cluster::three().await;
    cluster.join(4, 1, &["--learner"]).await;
    cluster.cli(&["put", "k", "v"]).expect(0);
    let replica = cluster.node(4);
    let (bounded, session) =
        (Level::Bounded { max_age: Duration::from_secs(5) }, Level::Session { min_revision: 2 });
    for level in [Level::Linearizable, Level::Log, Level::LeaseOrIndex, bounded, session, Level::Eventual] {
        let read = replica.get("k", level).await.expect("an answer");
        assert_eq!(read.result.kvs.len(), 1, "{level}");
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(listed(&cluster, 1).last(), Some(&(4, false)), "member 4 must remain a read replica");
    cluster.cli(&["member", "promote", "4"]).expect(0);
    assert_eq!(listed(&cluster, 4).last(), Some(&(4, true)));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_can_change_address_but_a_copy_of_a_running_member_is_refused() {
    let mut cluster = Cluster::three().await;
    cluster.cli(&["transfer-leader", "1"]).expect(0);
    let elsewhere = Cluster::prepare(Spec { members: 2, ..Spec::default() }).await;
    let moved = ["--advertise-peer", elsewhere.peer_addr(1), "--advertise-client", elsewhere.client_addr(1)];

    let copy = tempfile::tempdir().expect("a temporary directory");
    cluster.stop(3);
    cluster.copy_data(3, copy.path());
    cluster.launch(3, &[]);
    cluster.wait_ready(3).await;
    let refused = cli::finish(cluster.serve_command_on(copy.path(), 3, &moved));
    assert!(refused.stderr.contains("is still running at"), "{refused:?}");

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

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_lone_survivor_bootstraps_a_new_cluster_from_its_whole_log() {
    let mut cluster = Cluster::three().await;
    cluster.cli(&["transfer-leader", "1"]).expect(0);
    cluster.cli(&["put", "k", "acknowledged"]).expect(0);
    for lost in [2, 3] {
        cluster.kill(lost);
    }
    // The leader appends this write to its log, but cannot commit it without a quorum.
    cluster.cli_at(1, &["put", "last", "unknown", "--timeout", "1s"]).expect(3);
    cluster.kill(1);

    let data = cluster.data_dir(1);
    let data = data.to_str().expect("UTF-8");
    let asked = cli::run(&["recover", "--data-dir", data]).expect(2);
    assert!(asked.stderr.contains("later writes will be lost"), "{asked:?}");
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

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_is_completed_only_when_all_members_answer() {
    let mut cluster = Cluster::three().await;
    cluster.cli(&["upgrade"]).expect(0);
    cluster.kill(3);
    let refused = cluster.cli(&["upgrade"]).expect(3);
    assert!(refused.stderr.contains("older version: 3"), "{refused:?}");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn reads_go_to_the_nearest_member_and_then_to_the_next_nearest() {
    let mut cluster = Cluster::three().await;
    cluster.join(4, 1, &["--learner"]).await;
    let voters = (1..=3).map(|id| (id, cluster.client_addr(id).to_owned())).collect();
    let network = Network::start(&BTreeMap::new(), &voters).await.expect("ports for proxies");
    for (id, ms) in [(1, 300), (2, 100), (3, 300)] {
        network.inject([(CLIENTS, id)], LinkFault::Delay(Duration::from_millis(ms)));
    }
    let client = Client::connect((1..=3).filter_map(|id| network.client_addr(id))).expect("endpoints");
    // Member 4, the read replica, is not among the client's endpoints, so the client must discover it.
    for nearest in [4, 2] {
        eventually("all reads go to the nearest member", SOON, async || {
            let mut served_by = Vec::new();
            for _ in 0..4 {
                let read = client.get("k").at(Level::Eventual).route(Route::Nearest).await;
                served_by.push(read.expect("an answer").evidence.served_by);
            }
            if served_by == [nearest; 4] { Ok(()) } else { Err(format!("{served_by:?}")) }
        })
        .await;
        cluster.kill(nearest);
    }
}
