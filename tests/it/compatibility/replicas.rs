//! The data directories of replicas with the setting `peers`.

use std::{fs, path::Path};

use quorate::{CallOptions, MemberChange};
use rustix::process::Signal;

use super::{
    contents::describe,
    members::Members,
    record::{pack, status, write_one_of_everything},
    release::{REPLICAS, Release, test_releases},
    stored_data::assert_opens,
};
use crate::support::{SOON, eventually};

/// No test listens on this address, so the recorded peer addresses lead nowhere.
const RECORDED_HOST: &str = "127.83.0.1";

pub async fn record(release: &Release, program: &Path) {
    let members = Members::new(program.into(), REPLICAS, tempfile::tempdir().unwrap());
    let mut members = members.with_peers_on(RECORDED_HOST);
    members.start(&[]).await;
    let client = members.client(1);
    write_one_of_everything(&client, "early").await;

    members.end(2, Signal::KILL);
    fs::remove_dir_all(members.data_dir(2)).unwrap();
    restart(&mut members, 2).await;

    let id = status(&members.client(3)).await.header.unwrap().member_id;
    members.end(3, Signal::TERM);
    client.change_members(MemberChange::Remove(id), false, CallOptions::default()).await.unwrap();
    restart(&mut members, 3).await;

    write_one_of_everything(&client, "late").await;
    fs::write(release.report(REPLICAS), describe(&client).await).unwrap();
    members.kill_all();
    pack(release, REPLICAS, &members);
}

/// Starts a replica, and waits until it has its vote.
async fn restart(members: &mut Members, replica: u64) {
    members.launch(replica, &[]);
    members.wait_until_all_answer().await;
    eventually("the replica is ready", SOON, async || {
        status(&members.client(replica)).await.ready.then_some(()).ok_or(members.log(replica))
    })
    .await;
}

async fn replicas_open_under_a_new_list_and_keep_their_ids(releases: Vec<Release>) {
    for release in releases.into_iter().filter(Release::has_replicas) {
        let mut members = Members::of(&release, REPLICAS);
        assert_opens(&mut members, &release, REPLICAS).await;
        for (replica, id) in [(2, 4), (3, 5)] {
            assert_eq!(status(&members.client(replica)).await.header.unwrap().member_id, id);
        }
        assert!(members.data_dir(3).join("before-removal/identity.toml").exists());
    }
}

test_releases!(replicas_open_under_a_new_list_and_keep_their_ids);
