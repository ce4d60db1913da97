//! A member never serves a cluster that its settings or its peers contradict.

use std::{fs, path::Path};

use quorate_types::{Error, Level, NodeId};

use crate::support::{
    SOON, cli,
    cluster::{Cluster, Spec},
    eventually, ports,
};

const LOST: &str = "has lost its data and must not come back under its old id";

/// The exit code of a member that refuses to start or has failed.
const FAILED: i32 = 3;

/// Starts one member and lets others join, until the cluster has `voters`. It holds the key `k`.
async fn grown(voters: NodeId) -> Cluster {
    let mut cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    cluster.cli(&["put", "k", "v"]).expect(0);
    for id in 2..=voters {
        cluster.join(id, 1, &[]).await;
    }
    wait_until_listed(&cluster, voters, " voter", voters as usize).await;
    cluster
}

/// Waits until the member list of the member `at` contains `text` this many times.
async fn wait_until_listed(cluster: &Cluster, at: NodeId, text: &str, times: usize) {
    eventually("the membership is as expected", SOON, async || {
        let list = cluster.cli_at(at, &["members"]).stdout;
        if list.matches(text).count() == times { Ok(()) } else { Err(list) }
    })
    .await;
}

fn wipe(cluster: &mut Cluster, id: NodeId) {
    cluster.kill(id);
    fs::remove_dir_all(cluster.data_dir(id)).expect("its data");
}

/// Starts a member on `data_dir`, and expects it to exit with `reason`.
fn assert_refused(cluster: &Cluster, data_dir: &Path, id: NodeId, reason: &str) {
    let refused = cli::finish(cluster.serve_command_on(data_dir, id, &[])).expect(FAILED);
    assert!(refused.stderr.contains(reason), "{refused:?}");
}

/// Starts a member on `data_dir` with `--join`, and expects it to exit with `reason`.
fn assert_join_refused(data_dir: &Path, join: &str, reason: &str) {
    let (dir, own) = (data_dir.to_string_lossy(), ports::free_addr());
    let refused = cli::run(&["serve", "--data-dir", &dir, "--join", join, "--advertise-peer", &own]);
    assert!(refused.code == Some(FAILED) && refused.stderr.contains(reason), "{refused:?}");
}

async fn wait_until_called_by_another_cluster(cluster: &Cluster, id: NodeId) {
    eventually("the member refuses a call", SOON, async || match cluster.log(id) {
        log if log.contains("belongs to cluster") => Ok(()),
        log => Err(log),
    })
    .await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_founder_founds_no_second_cluster_and_can_be_replaced() {
    let mut cluster = grown(3).await;
    wipe(&mut cluster, 1);
    assert_refused(&cluster, &cluster.data_dir(1), 1, LOST);
    assert!(!cluster.data_dir(1).join("identity.toml").exists(), "it founded a cluster");
    cluster.replace_in_place(1, 4, 2);
    cluster.wait_ready(4).await;
    assert_eq!(cluster.cli_at(4, &["get", "k"]).expect(0).stdout, "v\n");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_founder_is_refused_by_a_cluster_without_a_leader_and_stays_refused() {
    let mut cluster = grown(2).await;
    wipe(&mut cluster, 1);
    assert_refused(&cluster, &cluster.data_dir(1), 1, LOST);
    cluster.kill(2);
    assert_refused(&cluster, &cluster.data_dir(1), 1, LOST);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_founder_stops_for_good_when_its_former_cluster_comes_back() {
    let mut cluster = grown(2).await;
    cluster.kill(2);
    wipe(&mut cluster, 1);
    cluster.launch(1, &[]);
    cluster.wait_ready(1).await;
    cluster.launch(2, &[]);
    assert_eq!(cluster.wait_exit(1), Some(FAILED));
    cluster.kill(2);
    assert_refused(&cluster, &cluster.data_dir(1), 1, LOST);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_founder_stops_although_its_former_cluster_knows_it_by_a_later_id() {
    let mut cluster = grown(3).await;
    let founding = cluster.serve_command(1, &[]);
    wipe(&mut cluster, 1);
    cluster.replace_in_place(1, 4, 2);
    eventually("member 4 has replaced member 1", SOON, async || {
        let list = cluster.cli_at(2, &["members"]).stdout;
        let ids: Vec<_> =
            list.lines().filter(|line| line.contains(" voter")).map(|line| &line[..1]).collect();
        if ids == ["2", "3", "4"] { Ok(()) } else { Err(list.clone()) }
    })
    .await;
    [2, 3].into_iter().for_each(|id| cluster.kill(id));
    wipe(&mut cluster, 4);
    cluster.spawn(4, founding);
    cluster.wait_ready(4).await;
    cluster.launch(2, &[]);
    assert_eq!(cluster.wait_exit(4), Some(FAILED));
    assert!(cluster.log(4).contains(&format!("member 4 {LOST}")), "{}", cluster.log(4));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_lone_member_that_inherits_an_address_of_another_cluster_keeps_serving() {
    let mut cluster = Cluster::start(Spec::stable_leader()).await;
    cluster.cli(&["transfer-leader", "1"]).expect(0);
    cluster.kill(3);
    let mut lone = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
    for _ in 0..2 {
        lone.launch(1, &["--listen-peer", cluster.peer_addr(3)]);
        lone.wait_ready(1).await;
        eventually("it refuses the calls", SOON, async || match lone.log(1) {
            log if log.contains("refused a call at the peer port") => Ok(()),
            log => Err(log),
        })
        .await;
        lone.cli(&["put", "k", "v"]).expect(0);
        assert_eq!(lone.stop(1), Some(0));
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_old_majority_without_peers_stands_aside_for_a_recovered_member() {
    let mut cluster = grown(3).await;
    [1, 2, 3].into_iter().for_each(|id| cluster.kill(id));
    cli::run(&["recover", "--yes", "--data-dir", &cluster.data_dir(1).to_string_lossy()]).expect(0);
    cluster.launch(1, &[]);
    cluster.wait_ready(1).await;
    [2, 3].into_iter().for_each(|id| cluster.launch(id, &[]));
    eventually("the old cluster refuses writes", SOON, async || {
        let put = cluster.cli_at(2, &["--timeout", "1s", "put", "k", "old"]);
        put.stderr.contains("recovered or restored from an older one").then_some(()).ok_or(put.stderr.clone())
    })
    .await;
    cluster.cli_at(1, &["put", "k", "recovered"]).expect(0);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_founder_is_not_restored_into_its_running_cluster() {
    let (mut cluster, dir) = (grown(3).await, tempfile::tempdir().expect("a directory"));
    let backup = dir.path().join("backup");
    cluster.cli(&["backup", "save", &backup.to_string_lossy()]).expect(0);
    wipe(&mut cluster, 1);
    cluster.leader_other_than(1).await;
    cluster.restore(1, &backup).expect(0);
    assert_refused(&cluster, &cluster.data_dir(1), 1, "is still running");
    cluster.kill(2);
    cluster.kill(3);
    assert_refused(&cluster, &cluster.data_dir(1), 1, "refused at an earlier start");
    fs::remove_file(cluster.data_dir(1).join("refused")).expect("the marker");
    cluster.launch(1, &[]);
    cluster.wait_ready(1).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_old_member_does_not_stop_a_recovered_one() {
    let mut cluster = grown(2).await;
    cluster.kill(1);
    cluster.kill(2);
    cli::run(&["recover", "--yes", "--data-dir", &cluster.data_dir(1).to_string_lossy()]).expect(0);
    assert_join_refused(&cluster.data_dir(1), cluster.peer_addr(2), "was prepared for founding");
    cluster.launch_all(&[]);
    wait_until_called_by_another_cluster(&cluster, 1).await;
    cluster.wait_ready(1).await;
    cluster.cli_at(1, &["put", "k", "recovered"]).expect(0);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_old_member_stops_if_another_cluster_has_replaced_its_peers() {
    let mut cluster = Cluster::three().await;
    let old = tempfile::tempdir().expect("a directory");
    cluster.kill(3);
    fs::rename(cluster.data_dir(3), old.path()).expect("its data");
    wipe(&mut cluster, 1);
    wipe(&mut cluster, 2);
    cluster.launch_all(&[]);
    cluster.wait_all_ready().await;
    cluster.kill(3);
    assert_refused(&cluster, old.path(), 3, "most of its voters now belong to cluster");
    cluster.wait_all_ready().await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_a_single_member_is_refused_under_a_longer_list_or_join() {
    let cluster = Cluster::prepare(Spec::default()).await;
    for id in [1, 3] {
        let mut alone = Cluster::prepare(Spec::default()).await.with_only(id);
        alone.launch(id, &[]);
        alone.wait_ready(id).await;
        alone.kill(id);
        assert_refused(&cluster, &alone.data_dir(id), id, "which this cluster has never had");
        assert_join_refused(&alone.data_dir(id), cluster.peer_addr(2), "has never had a second member");
        alone.launch(id, &[]);
        alone.wait_ready(id).await;
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn data_is_refused_if_its_settings_name_the_members_of_another_cluster() {
    let two = || Cluster::start(Spec { members: 2, ..Spec::default() });
    let (mut old, mut new) = tokio::join!(two(), two());
    old.kill(2);
    new.kill(2);
    assert_refused(&new, &old.data_dir(2), 2, "where a member of cluster");
    assert_join_refused(&old.data_dir(2), new.peer_addr(1), "where a member of cluster");
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_outdated_list_works_even_if_another_cluster_uses_one_of_its_addresses() {
    let mut cluster = Cluster::start(Spec { members: 2, ..Spec::default() }).await;
    cluster.cli(&["member", "remove", "1"]).expect(0);
    cluster.wait_exit(1);
    let mut other = Cluster::prepare(Spec { members: 1, ..Spec::default() }).await;
    other.launch(1, &["--advertise-peer", cluster.peer_addr(1)]);
    other.wait_ready(1).await;
    cluster.stop(2);
    cluster.launch(2, &[]);
    cluster.wait_ready(2).await;
    other.wait_ready(1).await;
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_address_is_refused_and_corrected_if_it_is_forced() {
    let mut cluster = Cluster::three().await;
    let wrong = ports::free_addr();
    for id in [1, 2, 3] {
        let refused = cluster.cli(&["member", "update", &id.to_string(), &wrong]).expect(FAILED);
        assert!(refused.stderr.contains("is running at"), "{refused:?}");
    }
    for id in [cluster.leader().await, cluster.leader().await % 3 + 1] {
        cluster.cli(&["member", "update", &id.to_string(), &wrong, "--force"]).expect(0);
        wait_until_listed(&cluster, cluster.leader().await, &wrong, 0).await;
        cluster.wait_all_ready().await;
    }
    cluster.stop(3);
    cluster.wait_all_ready().await;
    cluster.cli(&["member", "update", "3", &wrong]).expect(0);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_answers_no_read_before_its_first_catch_up_even_after_a_restart() {
    let mut cluster = grown(1).await;
    // The leader cannot reach the member while it listens at another address than it advertises.
    let elsewhere = ports::free_addr();
    cluster.prepare_joining(2, 1, &["--learner"]);
    for _ in 0..2 {
        cluster.launch(2, &["--listen-peer", &elsewhere]);
        let node = cluster.node(2);
        eventually("it listens", SOON, async || node.status().await.map_err(|error| error.to_string())).await;
        for level in [Level::Eventual, Level::Session { min_revision: 0 }] {
            let read = node.get("k", level).await;
            assert!(matches!(read, Err(Error::NotReady(_))), "{read:?}");
        }
        assert!(matches!(node.hash(0).await, Err(Error::NotReady(_))));
        let list = crate::support::http::gateway(cluster.client_addr(2), "cluster/member/list", "{}").await;
        assert_eq!(list.expect("an answer").0, 503);
        cluster.kill(2);
    }
    cluster.launch(2, &[]);
    eventually("it is ready", SOON, async || match cluster.node(2).status().await {
        Ok(status) if status.ready => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    cluster.stop(2);
    cluster.kill(1);
    cluster.launch(2, &[]);
    let read = eventually("it answers without a leader", SOON, async || {
        cluster.node(2).get("k", Level::Eventual).await.map_err(|error| error.to_string())
    });
    assert_eq!(read.await.result.kvs.len(), 1);
}
