//! The space of deleted data comes back, and a member without its data directory stops.

use std::{fs, path::Path, time::Duration};

use quorate::{CallOptions, Client, KeyRange, KvApi};

use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    eventually, http,
    load::{SteadyLoad, connect},
};

fn mib_in(path: &Path) -> u64 {
    fn bytes(path: &Path) -> u64 {
        match fs::read_dir(path) {
            Ok(entries) => entries.flatten().map(|entry| bytes(&entry.path())).sum(),
            Err(_) => fs::metadata(path).map_or(0, |file| file.len()),
        }
    }
    bytes(path) >> 20
}

/// Writes `mib` of values, deletes them, and compacts.
async fn write_and_delete(client: &Client, mib: usize) {
    for number in 0..mib {
        client.put(format!("large/{number}"), vec![number as u8; 1 << 20]).await.unwrap();
    }
    client.delete(KeyRange::prefix("large/")).await.unwrap();
    let revision = client.put("kept", "v").await.unwrap().header.revision;
    client.compact(revision, CallOptions::default()).await.unwrap();
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn defragment_frees_the_space_of_each_member_while_it_takes_writes() {
    let mut cluster = Cluster::start(Spec::stable_leader()).await;
    let client = connect(&cluster);
    write_and_delete(&client, 30).await;
    let writes = SteadyLoad::start(&cluster);
    for id in cluster.ids() {
        cluster.node(id).get("kept", quorate::Level::Linearizable).await.unwrap();
        let before = mib_in(&cluster.data_dir(id));
        let answer = http::gateway(cluster.client_addr(id), "maintenance/defragment", "{}").await.unwrap();
        assert_eq!(answer.0, 200, "{}", answer.1);
        let after = mib_in(&cluster.data_dir(id));
        assert!(after + 30 < before, "member {id} had {before} MiB, and has {after}");
        assert_eq!(mib_in(&cluster.data_dir(id).join("snapshots")), 0, "the snapshot holds compacted values");
        writes.wait_for_progress().await;
    }
    writes.verify(&cluster).await;

    let revision = client.put("last", "v").await.unwrap().header.revision;
    cluster.ids().into_iter().for_each(|id| cluster.kill(id));
    cluster.launch_all(&[]);
    cluster.wait_all_ready().await;
    let mut hashes = Vec::new();
    for id in cluster.ids() {
        hashes.push(cluster.node(id).hash(revision).await.unwrap());
    }
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_files_are_mostly_waste_shrinks_them_by_itself() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    write_and_delete(&connect(&cluster), 140).await;
    let measure = || ["state", "snapshots", "log"].map(|folder| mib_in(&cluster.data_dir(1).join(folder)));
    let mut sizes = measure();
    // The member pauses in proportion to its work, so the deadline applies to each step.
    while sizes[0] >= 64 || sizes[1] >= 8 || sizes[2] >= 64 {
        sizes = eventually("the member rewrites its files", SOON * 2, async || {
            tokio::time::sleep(Duration::from_millis(200)).await;
            Some(measure()).filter(|now| *now != sizes).ok_or(format!("{sizes:?} MiB"))
        })
        .await;
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_stops_when_its_directory_or_its_log_disappears() {
    let mut cluster = Cluster::three().await;
    fs::rename(cluster.data_dir(1), cluster.data_dir(1).with_extension("moved")).unwrap();
    fs::rename(cluster.data_dir(2).join("log"), cluster.data_dir(2).join("moved")).unwrap();
    for id in [1, 2] {
        assert_eq!(cluster.wait_exit(id), Some(3));
        assert!(cluster.log(id).contains("was deleted, moved or replaced"), "{}", cluster.log(id));
    }
}
