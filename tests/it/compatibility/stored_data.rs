//! What each release has stored opens in this build, with the contents that the release itself reported.

use std::fs;

use quorate::{Config, MemberAddr, Node};

use super::{
    contents::{assert_same, describe, pairs},
    members::Members,
    release::{CLUSTER, DataSet, Release, SLED, WAL, files, test_releases},
};
use crate::support::{cli, ports};

/// Starts the members, and checks that each has the recorded contents without having repaired anything.
pub async fn assert_opens(members: &mut Members, release: &Release, set: DataSet) {
    members.start(&[]).await;
    for id in members.ids() {
        let what = format!("member {id} of {release:?}, {}", set.name);
        assert_same(&describe(&members.client(id)).await, &release.contents(set), &what);
    }
}

async fn assert_each_opens(releases: Vec<Release>, set: DataSet) {
    for release in releases {
        let mut members = Members::of(&release, set);
        assert_opens(&mut members, &release, set).await;
        // What this build adds must be readable together with what was there.
        members.client(1).put("added", "by this build").await.unwrap();
        members.kill_all();
        members.start(&[]).await;
        for id in members.ids() {
            assert_eq!(members.client(id).get("added").await.unwrap().value().unwrap(), "by this build");
            assert!(!members.log(id).contains("damaged"), "{release:?}");
        }
    }
}

async fn a_write_ahead_log_is_replayed_by_the_rules_of_its_release(releases: Vec<Release>) {
    assert_each_opens(releases, WAL).await;
}

async fn a_log_in_sled_is_replayed(releases: Vec<Release>) {
    assert_each_opens(releases, SLED).await;
}

async fn a_cluster_opens_and_its_lagging_member_catches_up(releases: Vec<Release>) {
    assert_each_opens(releases, CLUSTER).await;
}

async fn a_lost_state_is_rebuilt_from_the_snapshot(releases: Vec<Release>) {
    for release in releases {
        let mut members = Members::of(&release, SLED);
        fs::remove_dir_all(members.data_dir(1).join("state")).unwrap();
        assert_opens(&mut members, &release, SLED).await;
    }
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_torn_write_at_the_end_of_the_log_is_discarded() {
    for release in Release::all() {
        let mut members = Members::of(&release, CLUSTER);
        let segment = files(&members.data_dir(1).join("log/wal"), "log").remove(0);
        let mut bytes = fs::read(&segment).unwrap();
        // Only the second sector of a frame has reached the disk.
        let end = bytes.iter().rposition(|byte| *byte != 0).unwrap().next_multiple_of(512);
        bytes[end + 512..end + 1024].fill(7);
        fs::write(segment, bytes).unwrap();
        assert_opens(&mut members, &release, CLUSTER).await;
        assert!(members.log(1).contains("discarded a torn write"));
    }
}

async fn an_embedded_node_opens_the_data(releases: Vec<Release>) {
    for release in releases {
        let dir = release.unpack(SLED);
        let config = Config {
            members: [(1, MemberAddr { peer: "127.0.0.1:0".into(), client: String::new() })].into(),
            listen_peer: ports::free_addr(),
            log_store: quorate::LogStoreKind::Sled,
            ..Config::standalone(dir.path().join("1"))
        };
        let node = Node::start(config).await.unwrap();
        node.get("ready-probe").await.unwrap();
        let state = node.state_hash(0).await.unwrap();
        let summary = release.contents(SLED).lines().next().unwrap().to_owned();
        assert!(summary.ends_with(&format!("hash {:032x}", state.hash)), "{state:?}: {summary}");
        node.shutdown().await.unwrap();
    }
}

/// Checks the pairs of a cluster that was founded from recorded data. Such a cluster has its own revision and
/// history, and no lock stays held.
async fn assert_has_the_pairs(members: &mut Members, release: &Release, set: DataSet) {
    members.start(&[]).await;
    let is_kept = |line: &&str| line.starts_with("pair ") && !line.contains("/lock/");
    let (found, recorded) = (pairs(&members.client(1)).await, release.contents(set));
    let found: Vec<_> = found.iter().map(String::as_str).filter(is_kept).collect();
    assert_eq!(found, recorded.lines().filter(is_kept).collect::<Vec<_>>(), "{release:?}");
}

async fn recover_founds_a_cluster_from_the_whole_log(releases: Vec<Release>) {
    for release in releases {
        let mut members = Members::of(&release, WAL);
        members.recover(1).expect(0);
        assert_has_the_pairs(&mut members, &release, WAL).await;
        let bulk = members.client(1).range(quorate::KeyRange::prefix(super::contents::BULK)).limit(1).await;
        let line = format!("\nbulk keys {}\n", bulk.unwrap().result.count);
        assert!(release.contents(WAL).contains(&line), "{release:?} did not have{line}");
    }
}

async fn a_backup_is_restored(releases: Vec<Release>) {
    for release in releases.into_iter().filter(|release| release.0 != Release::first().0) {
        let mut members = Members::new(cli::binary(), WAL, tempfile::tempdir().unwrap());
        let mut restore = members.command("restore", 1);
        restore.arg(release.backup());
        cli::finish(restore).expect(0);
        assert_has_the_pairs(&mut members, &release, CLUSTER).await;
    }
}

test_releases!(
    a_write_ahead_log_is_replayed_by_the_rules_of_its_release,
    a_log_in_sled_is_replayed,
    a_cluster_opens_and_its_lagging_member_catches_up,
    a_lost_state_is_rebuilt_from_the_snapshot,
    an_embedded_node_opens_the_data,
    recover_founds_a_cluster_from_the_whole_log,
    a_backup_is_restored
);
