//! Records a release: `make record-release FROM=COMMIT` builds it and runs [`record_a_release`].

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use quorate::{
    CallOptions, Client, Compare, Error, Grant, KeyRange, KvApi, LeaseApi, LeaseId, LockMode, Op, Put,
};
use quorate_client::pb::v1::{self, session_client::SessionClient};
use quorate_types::LockKey;
use rustix::process::Signal;

use super::{
    contents::{self, BULK, first_write_of},
    members::Members,
    names,
    release::{CLUSTER, DataSet, Release, SLED, WAL},
};
use crate::support::{SOON, cli, eventually, load::put_many, node::NodeClient};

/// Makes a member take a snapshot and purge its log after a few writes.
pub const SNAPSHOT_SOON: [&str; 4] = ["--snapshot-log-bytes", "1KiB", "--log-entries-kept", "2"];

/// The time to live of the leases and sessions, which must outlast any test.
pub const TTL: Duration = Duration::from_secs(86_400);

/// More keys than one command may delete in log format 2.
const MANY: usize = 10_050;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes to the repository, and needs a build of the release: make record-release"]
async fn record_a_release() {
    let variable = |name| env::var(name).unwrap_or_else(|_| panic!("{name} is not set"));
    let release = Release(variable("QUORATE_RELEASE"));
    let [program, source] =
        ["QUORATE_OLD_BIN", "QUORATE_OLD_SOURCE"].map(|name| PathBuf::from(variable(name)));

    // The names come first, so that a release that lacks one leaves no files.
    names::record(&release, &program, &source).await;

    for set in [WAL, SLED] {
        record_one_member(&release, &program, set).await;
    }
    record_cluster(&release, &program).await;
    if release.has_users() {
        super::users::record(&release, &program).await;
    }
    if release.has_rotation() {
        super::rotation::record(&release, &program).await;
    }
    if release.has_replicas() {
        super::replicas::record(&release, &program).await;
    }
}

async fn record_one_member(release: &Release, program: &Path, set: DataSet) {
    let mut members = Members::new(program.into(), set, tempfile::tempdir().unwrap());
    members.start(&SNAPSHOT_SOON).await;
    write_one_of_everything(&members.client(1), "early").await;
    write_until_purged(&members.client(1)).await;
    members.end(1, Signal::TERM);

    // A crash can lose whatever the state has not flushed. Putting this copy back loses all of it.
    let (state, copy) = (members.data_dir(1).join("state"), members.root().join("state"));
    run(Command::new("cp").arg("-R").arg(&state).arg(&copy));
    members.start(&[]).await;
    let client = members.client(1);
    write_one_of_everything(&client, "late").await;
    for number in 0..3 {
        client.put(format!("large/{number}"), vec![b'a' + number; 500 << 10]).await.unwrap();
    }
    if set.name == WAL.name {
        write_what_depends_on_the_rules(&client).await;
    }
    fs::write(release.report(set), contents::describe(&client).await).unwrap();
    members.kill_all();
    fs::remove_dir_all(&state).unwrap();
    fs::rename(copy, state).unwrap();
    pack(release, set, &members);
}

async fn record_cluster(release: &Release, program: &Path) {
    let mut members = Members::new(program.into(), CLUSTER, tempfile::tempdir().unwrap());
    members.start(&SNAPSHOT_SOON).await;
    let before = status(&members.client(1)).await;
    members.end(before.leader_id % 3 + 1, Signal::KILL);
    let client = members.client(before.leader_id);
    write_one_of_everything(&client, "early").await;
    write_until_purged(&client).await;
    write_one_of_everything(&client, "late").await;
    fs::write(release.report(CLUSTER), contents::describe(&client).await).unwrap();
    let terms = [before, status(&client).await].map(|status| status.header.unwrap().term);
    assert_eq!(terms[0], terms[1], "the tests rely on a single term: record again");
    if release.0 != Release::first().0 {
        let mut save = cli::isolated(Command::new(program));
        run(save.args(["backup", "save", "--endpoints", &client.endpoints()[0]]).arg(release.backup()));
    }
    members.kill_all();
    pack(release, CLUSTER, &members);
}

/// Writes every kind of command, with keys below `prefix`.
pub async fn write_one_of_everything(client: &Client, prefix: &str) {
    let key = |name: &str| format!("{prefix}/{name}");
    client.put(key("history"), "compacted").await.unwrap();
    let revision = client.put(key("history"), "oldest").await.unwrap().header.revision;
    client.put(key("history"), "newest").await.unwrap();
    client.put(key("empty"), "").await.unwrap();
    client.put([prefix.as_bytes(), b"/\0\xff"].concat(), &b"\xfe\0"[..]).await.unwrap();
    client.put(key("deleted"), "v").await.unwrap();
    let txn = client.txn().when(Compare::exists(key("deleted"))).then(Op::delete(key("deleted")));
    txn.then(Op::put(key("txn"), "then")).or_else(Op::put(key("txn"), "else")).await.unwrap();

    let (revoked, holder) = (grant(client).await, grant(client).await);
    client.put(key("revoked"), "v").lease(revoked).await.unwrap();
    client.revoke(revoked, CallOptions::default()).await.unwrap();
    let owner_key = LockKey { name: key("lock").into(), session: holder, mode: LockMode::Exclusive }.encode();
    let fencing_token = client.put(owner_key.clone(), "holder").lease(holder).await.unwrap().header.revision;
    client.put(key("guarded"), "v").guarded(quorate::Guard { owner_key, fencing_token }).await.unwrap();

    let once = Put { key: key("txn").into(), value: "once".into(), lease: 0, prev_kv: true };
    client.put_with(once, first_write_of(open_session(client, None).await)).await.unwrap();
    if prefix == "early" {
        client.compact(revision, CallOptions::default()).await.unwrap();
    }
}

/// Revokes a lease with [`MANY`] keys, and deletes as many keys with one command.
async fn write_what_depends_on_the_rules(client: &Client) {
    let (lease, leased, plain) = (grant(client).await, format!("{BULK}a"), format!("{BULK}b"));
    put_many(client, &leased, MANY, lease).await;
    client.revoke(lease, CallOptions::default()).await.unwrap();
    eventually("the keys of the lease are deleted", SOON, async || {
        let left = client.range(KeyRange::prefix(leased.clone())).limit(1).await.unwrap().result.count;
        if left == 0 { Ok(()) } else { Err(format!("{left} are left")) }
    })
    .await;
    put_many(client, &plain, MANY, 0).await;
    let deleted = client.delete(KeyRange::prefix(plain)).await;
    assert!(matches!(deleted, Ok(_) | Err(Error::TooLarge { .. })), "{deleted:?}");
    client.put("last", "v").await.unwrap();
}

pub async fn write_until_purged(client: &Client) {
    eventually("the log is purged", SOON, async || {
        client.put("filler", vec![b'f'; 1 << 10]).await.unwrap();
        tokio::time::sleep(Duration::from_millis(500)).await;
        let first = status(client).await.first_log_index;
        if first > 10 { Ok(()) } else { Err(format!("it begins at {first}")) }
    })
    .await;
}

pub async fn grant(client: &Client) -> LeaseId {
    let grant = Grant { id: 0, ttl: TTL, session: false };
    client.grant(grant, CallOptions::default()).await.unwrap().result.id
}

/// Opens a session on the member of `client`. With a token, the session belongs to the token's user.
pub async fn open_session(client: &Client, token: Option<&str>) -> LeaseId {
    let mut sessions = SessionClient::new(NodeClient::new(&client.endpoints()[0]).channel());
    let mut request = tonic::Request::new(v1::SessionOpenRequest { ttl_ms: TTL.as_millis() as u64 });
    if let Some(token) = token {
        request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    }
    sessions.open(request).await.unwrap().into_inner().session_id
}

pub async fn status(client: &Client) -> v1::StatusResponse {
    client.status(&client.endpoints()[0], CallOptions::default()).await.unwrap()
}

pub fn pack(release: &Release, set: DataSet, members: &Members) {
    let mut tar = Command::new("tar");
    tar.args(["--owner=0", "--group=0", "--numeric-owner", "-czf"]).arg(release.archive(set));
    run(tar.arg("-C").arg(members.root()).args(members.ids().iter().map(u64::to_string)));
}

pub fn run(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?}");
}
