//! Tests a member whose disk is full or has less free space than the reserve.

use std::{fs, io, path::Path, process::Command, time::Duration};

use quorate_client::pb::v1;
use quorate_types::{Error, Level};

use super::one_member;
use crate::support::{
    SOON, cli,
    cluster::{Cluster, Spec},
    eventually, needs,
};

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn below_the_disk_reserve_only_writes_that_add_data_are_refused() {
    let mut cluster = one_member().await;
    cluster.node(1).put("k", "v").await.expect("a write");
    cluster.kill(1);
    cluster.launch(1, &["--free-bytes-min", "1000000000000000000"]);
    cluster.wait_ready(1).await;
    let node = cluster.node(1);
    let refused = eventually("a write is refused", SOON, async || match node.put("more", "v").await {
        Ok(_) => Err("accepted".to_owned()),
        Err(error) => Ok(error),
    })
    .await;
    assert!(matches!(refused, Error::NoSpace { needed: 1_000_000_000_000_000_000, .. }), "{refused:?}");
    node.get("k", Level::Linearizable).await.expect("reads are served");
    let keys = v1::Keys { of: Some(v1::keys::Of::Key("k".into())) };
    let delete = v1::DeleteRequest { keys: Some(keys), prev_kv: false, ..Default::default() };
    node.kv().delete(delete).await.expect("deletes are accepted");
    let revision = node.status().await.expect("a status").header.expect("a header").revision;
    node.kv()
        .compact(v1::CompactRequest { revision, ..Default::default() })
        .await
        .expect("compaction is accepted");
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_with_a_full_disk_still_forwards_writes() {
    let mut cluster = Cluster::three().await;
    let leader = cluster.leader().await;
    let entry = cluster.ids().into_iter().find(|id| *id != leader).expect("a follower");
    cluster.kill(entry);
    cluster.launch(entry, &["--free-bytes-min", "1000000000000000000"]);
    cluster.wait_ready(entry).await;
    assert_ne!(cluster.leader().await, entry, "the restarted follower became the leader");
    cluster.node(entry).put("k", "v").await.expect("the leader has space for the write");
}

/// A small in-memory file system, unmounted on drop.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    /// Returns `None` if this process is not permitted to mount file systems.
    fn mount(size: &str) -> Option<SmallDisk> {
        let disk = SmallDisk(tempfile::tempdir().expect("a temporary directory"));
        let is_mounted = mount(&["-t", "tmpfs", "-o", &format!("size={size}"), "tmpfs"], disk.0.path());
        needs::that("the right to mount a tmpfs (root)", is_mounted).then_some(disk)
    }

    /// Returns the spec for a single member that runs on this disk with no free-space reserve.
    fn member_without_reserve(&self) -> Spec {
        let flags = ["--free-bytes-min", "0"].map(str::to_owned).to_vec();
        Spec { members: 1, flags, data_root: Some(self.0.path().to_owned()), ..Spec::default() }
    }

    /// Uses up all free space.
    fn fill(&self) {
        let mut file = fs::File::create(self.0.path().join("filler")).expect("a file");
        let full = io::copy(&mut io::repeat(0), &mut file).expect_err("the disk has a limit");
        assert_eq!(full.kind(), io::ErrorKind::StorageFull);
    }

    fn grow_to(&self, size: &str) {
        assert!(mount(&["-o", &format!("remount,size={size}")], self.0.path()), "the remount failed");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.0.path()).output();
    }
}

fn mount(arguments: &[&str], at: &Path) -> bool {
    let done = Command::new("mount").args(arguments).arg(at).output();
    done.is_ok_and(|output| output.status.success())
}

/// Names of the state directories that member 1 has set aside as damaged.
fn damaged(cluster: &Cluster) -> Vec<String> {
    let state = fs::read_dir(cluster.data_dir(1).join("state")).expect("the state directory");
    let names = state.map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned());
    names.filter(|name| name.starts_with("damaged")).collect()
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_loses_no_acknowledged_write() {
    let Some(disk) = SmallDisk::mount("32m") else { return };
    let mut cluster = Cluster::start(disk.member_without_reserve()).await;
    let node = cluster.node(1);
    let value = "x".repeat(100_000);
    let mut acknowledged = 0;
    while acknowledged < 1_000 && node.put(&format!("k/{acknowledged:04}"), &value).await.is_ok() {
        acknowledged += 1;
    }
    assert!(acknowledged < 1_000, "the 32 MB disk did not fill up");
    // The member refuses writes or stops. Either way it must report the full disk, and start again
    // once there is space.
    eventually("the full disk is reported", SOON, async || {
        let reported = cluster.log(1).contains("free up space and restart");
        if reported { Ok(()) } else { Err("not in the log".to_owned()) }
    })
    .await;
    cluster.kill(1);
    // The member removes a log segment that it could not complete. That can free enough space for a restart,
    // so fill the disk again.
    disk.fill();
    let refused = cli::finish(cluster.serve_command(1, &[])).expect(3).stderr;
    assert!(refused.contains("disk full under ") && refused.contains("free up space"), "{refused}");
    assert_eq!(damaged(&cluster), Vec::<String>::new(), "the full disk was mistaken for damage");
    disk.grow_to("256m");
    cluster.launch(1, &[]);
    cluster.wait_ready(1).await;
    let found = cluster.node(1).keys("k/").await.expect("an eventual read").len();
    assert!(found >= acknowledged, "found only {found} of {acknowledged} keys");
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn overwriting_a_few_keys_never_fills_a_small_disk_for_good() {
    let Some(disk) = SmallDisk::mount("300m") else { return };
    let cluster = Cluster::start(Spec { flags: Vec::new(), ..disk.member_without_reserve() }).await;
    let (node, value) = (cluster.node(1), "x".repeat(64 << 10));
    for number in 0..3000 {
        let put =
            async || node.put(&format!("k{}", number % 50), &value).await.map_err(|error| error.to_string());
        eventually("history makes room", SOON, put).await;
    }
}

#[test_tag::tag(long)]
#[tokio::test]
async fn steady_overwrites_are_never_refused_on_a_small_disk() {
    let Some(disk) = SmallDisk::mount("300m") else { return };
    let cluster = Cluster::start(Spec { flags: Vec::new(), ..disk.member_without_reserve() }).await;
    let (node, value) = (cluster.node(1), "x".repeat(4 << 10));
    let keys: Vec<_> = (0..50).map(|number| format!("k{number}")).collect();
    for _ in 0..400 {
        futures::future::try_join_all(keys.iter().map(|key| node.put(key, &value)))
            .await
            .expect("there is room");
        // This sets the rate of the load.
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Regression: if the state ran out of space before the log, the process hung in sled's destructor, and no
/// supervisor could restart it. Only a member without a reserve gets that far.
#[test_tag::tag(long)]
#[tokio::test]
async fn a_member_that_fails_on_a_full_disk_exits() {
    let Some(disk) = SmallDisk::mount("200m") else { return };
    let mut cluster = Cluster::start(disk.member_without_reserve()).await;
    let (node, value) = (cluster.node(1).within(SOON), "x".repeat(1_000_000));
    for number in 0..300 {
        if node.put(&format!("k/{}", number % 50), &value).await.is_err() {
            break;
        }
    }
    assert_eq!(cluster.wait_exit(1), Some(3));
    assert!(cluster.log(1).contains("disk full"), "{}", cluster.log(1));
}

/// A transaction that compares a key against a 1 MB value. It writes no keys, but takes up space in the log.
fn large_comparison() -> v1::Txn {
    let compare = v1::Compare {
        keys: Some(v1::Keys { of: Some(v1::keys::Of::Key("k".into())) }),
        target: Some(v1::compare::Target::Value(vec![b'x'; 1_000_000].into())),
        ..Default::default()
    };
    // Without a write, the transaction would not enter the log.
    let delete = quorate_types::Txn { then_ops: vec![quorate_types::Op::delete("k")], ..Default::default() };
    v1::Txn { compares: vec![compare], ..delete.into() }
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_survives_a_nearly_full_disk_and_compaction_frees_space() {
    let Some(disk) = SmallDisk::mount("200m") else { return };
    let spec = Spec {
        members: 1,
        flags: ["--free-bytes-min", "64MiB"].map(str::to_owned).to_vec(),
        data_root: Some(disk.0.path().to_owned()),
        ..Spec::default()
    };
    let cluster = Cluster::start(spec).await;
    let (node, value) = (cluster.node(1), "x".repeat(1_000_000));
    let mut written = 0;
    let refused = loop {
        match node.put(&format!("k/{}", written % 10), &value).await {
            Ok(_) => written += 1,
            Err(error) => break error,
        }
        assert!(written < 200, "a 200 MB disk accepted 200 MB of values");
    };
    assert!(matches!(refused, Error::NoSpace { member: 1, .. }), "{refused:?} after {written} writes");
    // The engine works in the background, so some space can become free after the first refusal.
    let mut accepted = 0;
    for _ in 0..100 {
        match node.txn(large_comparison()).await {
            Ok(_) => accepted += 1,
            Err(error) => assert!(matches!(error, Error::NoSpace { .. }), "{error:?}"),
        }
    }
    let free = rustix::fs::statvfs(disk.0.path()).map(|disk| disk.f_bavail * disk.f_frsize).expect("a disk");
    // Snapshots may use the reserve, so count their size as free space.
    let snapshots = fs::read_dir(cluster.data_dir(1).join("snapshots")).expect("a directory").flatten();
    let free = free + snapshots.flat_map(|file| file.metadata()).map(|file| file.len()).sum::<u64>();
    assert!(free > 32 << 20, "{accepted} comparisons ate into the 64 MiB reserve, leaving {free} bytes");
    let keys = v1::Keys { of: Some(v1::keys::Of::Prefix("k/".into())) };
    let delete = v1::DeleteRequest { keys: Some(keys), ..Default::default() };
    // Until the log is purged, a new snapshot can take the space that is kept for deletes and compaction.
    eventually("the keys are deleted and compacted", SOON, async || {
        let deleted = node.kv().delete(delete.clone()).await.map_err(|error| error.to_string())?;
        let revision = deleted.into_inner().header.expect("a header").revision;
        let compact = v1::CompactRequest { revision, ..Default::default() };
        node.kv().compact(compact).await.map_err(|error| error.to_string())
    })
    .await;
    eventually("writes are accepted again", SOON, async || {
        tokio::time::sleep(Duration::from_millis(200)).await;
        node.put("k", &value).await.map_err(|error| error.to_string())
    })
    .await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_defragmentation_stops_at_the_reserve() {
    let Some(disk) = SmallDisk::mount("500m") else { return };
    let cluster =
        Cluster::start(Spec { members: 1, data_root: Some(disk.0.path().into()), ..Spec::default() }).await;
    for key in 0..100 {
        cluster.node(1).put(&key.to_string(), &"v".repeat(200_000)).await.unwrap();
    }
    let defragment = async || {
        let mut grpc = tonic::client::Grpc::new(cluster.node(1).channel());
        grpc.ready().await.unwrap();
        let (mut request, path) =
            (tonic::Request::new(()), "/etcdserverpb.Maintenance/Defragment".parse().unwrap());
        request.set_timeout(SOON);
        grpc.unary::<(), (), _>(request, path, tonic_prost::ProstCodec::default()).await
    };
    defragment().await.expect("there is room");
    let stat = rustix::fs::statvfs(disk.0.path()).unwrap();
    fs::write(disk.0.path().join("filler"), vec![0; (stat.f_bavail * stat.f_frsize - (150 << 20)) as usize])
        .unwrap();
    assert_eq!(defragment().await.unwrap_err().code(), tonic::Code::ResourceExhausted);
    cluster.node(1).put("k", "v").await.expect("the reserve is intact");
}
