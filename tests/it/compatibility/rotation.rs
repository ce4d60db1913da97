//! What log format 4 added to the stored data: rotated passwords and signing keys, the end of a deleted user's
//! leases, and each user's room for stored responses. The same data holds the records of `lock --once-per`.
//!
//! A rotation hides the effects of earlier ones. So one history is recorded twice: as a log, and as a snapshot.

use std::{fs, path::Path, process::Command};

use quorate::{
    Access, AuthApi, AuthChange, CallOptions, Client, ClientBuilder, Credentials, Error, KeyRange, KvApi,
    LeaseId, LeaseOwner, MemberChange, NewMember, Op, Permission, Refusal, Txn, TxnResult, WriteAnswer,
};
use rustix::process::Signal;

use super::{
    contents::{self, assert_same, first_write_of},
    members::Members,
    record::{SNAPSHOT_SOON, grant, open_session, pack, status, write_until_purged},
    release::{ROTATION_LOG, ROTATION_SNAPSHOT, Release, test_releases},
    users::{self, add_user, client_as, enable_auth, take_a_lock},
};
use crate::support::{SOON, cli, eventually};

const BACKUP: &str = "rotation.backup";
/// What the release reported about the data that a restore keeps.
const USERS_AND_JOBS: &str = "rotation-users.txt";
/// What the release reported about its keys and leases.
const KEYS_AND_LEASES: &str = "rotation-keys.txt";
/// Three tokens, one per line: one from before the key's rotation, one for a replaced password, and a valid one.
const TOKENS: &str = "rotation-tokens.txt";

pub async fn record(release: &Release, program: &Path) {
    let mut members = Members::new(program.into(), ROTATION_LOG, tempfile::tempdir().unwrap());
    members.start(&["--token-ttl", "50years"]).await;
    enable_auth(&members.client(1)).await;
    let root = client_as(&members, "root");
    for name in ["ann", "bob", "carl", "gone"] {
        add_user(&root, name).await;
    }
    for (job, command, code) in [("succeeded", "true", 0), ("failed", "false", 1)] {
        run_once(&members, job, command).expect(code);
    }
    replace_a_permission(&root).await;
    delete_a_user_with_leases(&members, &root).await;
    fs::write(release.file(TOKENS), rotate_secrets(&members, &root).await).unwrap();
    // A backup is not compressed, so it is taken before the large responses are stored.
    run_as(&members, "root", &["backup", "save", release.file(BACKUP).to_str().unwrap()]).expect(0);
    fill_the_memory_for_responses(&members).await;
    fs::write(release.file(USERS_AND_JOBS), users_and_jobs(&members, &root).await).unwrap();
    fs::write(release.file(KEYS_AND_LEASES), keys_and_leases(&root).await).unwrap();
    let last_index = status(&root).await.last_log_index;
    members.kill_all();
    fs::remove_dir_all(members.data_dir(1).join("state")).unwrap();
    // The backup has left a snapshot, which would spare the member a part of the replay.
    fs::remove_file(members.snapshot(1).unwrap()).unwrap();
    pack(release, ROTATION_LOG, &members);

    let root = start(&mut members, &SNAPSHOT_SOON).await;
    write_until_purged(&root).await;
    root.delete("filler").await.unwrap();
    assert!(status(&root).await.snapshot_index >= last_index, "the snapshot is incomplete: record again");
    members.end(1, Signal::TERM);
    pack(release, ROTATION_SNAPSHOT, &members);
}

/// Grants two permissions for all keys, with different spellings of that range.
async fn replace_a_permission(root: &Client) {
    change(root, AuthChange::AddRole { role: "all".into() }).await;
    for (access, start) in [(Access::ReadWrite, ""), (Access::Read, "\0")] {
        let permission = Permission::new(access, KeyRange::interval(start, None));
        change(root, AuthChange::GrantPermission { role: "all".into(), permission }).await;
    }
}

/// Deletes a user who has a lock, a session, an empty lease and a lease with data. Only the last one stays.
async fn delete_a_user_with_leases(members: &Members, root: &Client) {
    let gone = client_as(members, "gone");
    take_a_lock(&gone, "gone").await;
    let session = open_session(&gone, Some(&log_in(members, "gone"))).await;
    gone.put("gone/session", "v").lease(session).await.unwrap();
    grant(&gone).await;
    gone.put("gone/data", "v").lease(grant(&gone).await).await.unwrap();
    change(root, AuthChange::DeleteUser { user: "gone".into() }).await;
    eventually("the lock and the session end", SOON, async || {
        let left = root.range(KeyRange::prefix("gone/")).await.unwrap().result.count;
        if left == 1 { Ok(()) } else { Err(format!("{left} keys are left")) }
    })
    .await;
}

/// Replaces the signing key in all three ways, and then the password of a lock's holder. Returns the [`TOKENS`].
async fn rotate_secrets(members: &Members, root: &Client) -> String {
    take_a_lock(&client_as(members, "carl"), "carl").await;
    change(root, AuthChange::Disable).await;
    change(&members.client(1), AuthChange::Enable).await;

    let replica = NewMember { peer_addr: "127.0.0.2:0".into(), is_replica: true, ..NewMember::default() };
    let id = root.change_members(MemberChange::Add(replica), false, CallOptions::default()).await.unwrap().id;
    root.change_members(MemberChange::Remove(id), false, CallOptions::default()).await.unwrap();

    let with_old_key = log_in(members, "ann");
    change(root, AuthChange::RotateSigningKey).await;
    let with_old_password = log_in(members, "carl");
    change(root, AuthChange::DeclareUser { user: "carl".into(), password: Some("rotated".into()) }).await;
    [with_old_key, with_old_password, log_in(members, "ann")].join("\n") + "\n"
}

/// Fills the 48 MiB that all users share with ann's responses. Then stores a response in bob's own room.
async fn fill_the_memory_for_responses(members: &Members) {
    let (ann, bob) = (client_as(members, "ann"), client_as(members, "bob"));
    ann.put("ann/large", vec![0; 1 << 20]).await.unwrap();
    bob.put("bob/large", vec![0; 1 << 20]).await.unwrap();
    let token = log_in(members, "ann");
    for _ in 0..23 {
        store_a_response(&ann, "ann", open_session(&ann, Some(&token)).await).await.unwrap();
    }
    assert_ann_has_no_room(members).await;
    store_a_response(&bob, "bob", open_session(&bob, Some(&log_in(members, "bob"))).await).await.unwrap();
}

async fn assert_ann_has_no_room(members: &Members) {
    let builder = ClientBuilder::new([members.client_addr(1)]).sessions(false).timeout(SOON).retry_budget(0);
    let ann = builder.credentials(Credentials::password("ann", "the password of ann")).build().unwrap();
    let session = open_session(&ann, Some(&log_in(members, "ann"))).await;
    let refused = store_a_response(&ann, "ann", session).await.map(drop);
    assert!(matches!(refused, Err(Error::Overloaded { .. })), "{refused:?}");
}

/// Sends the first write of a session. Its response takes 2 MiB.
async fn store_a_response(
    client: &Client,
    user: &str,
    session: LeaseId,
) -> Result<WriteAnswer<TxnResult>, Error> {
    let read = Op::get(format!("{user}/large"));
    let then_ops = vec![Op::put(format!("{user}/written"), "v"), read.clone(), read];
    client.txn_with(Txn { then_ops, ..Txn::default() }, first_write_of(session)).await
}

fn log_in(members: &Members, user: &str) -> String {
    run_as(members, user, &["auth", "login"]).expect(0).stdout.trim().to_owned()
}

async fn change(client: &Client, change: AuthChange) {
    client.change_auth(change, CallOptions::default()).await.unwrap();
}

fn run_as(members: &Members, user: &str, arguments: &[&str]) -> cli::Done {
    let mut command = cli::isolated(Command::new(members.program()));
    command.args(["--user", user, "--endpoints", members.client_addr(1), "--timeout", "30s"]).args(arguments);
    command.env("QUORATE_PASSWORD", format!("the password of {user}")).env("TZ", "UTC");
    cli::finish(command)
}

/// Runs a job, unless it has succeeded in the period from 1970 to 2070.
fn run_once(members: &Members, job: &str, command: &str) -> cli::Done {
    run_as(members, "root", &["lock", job, "--once-per", "100years", "--value", "host", "--", command])
}

/// Starts the member, and returns a client for root.
async fn start(members: &mut Members, flags: &[&str]) -> Client {
    // A member rejects a token that lasts longer than its own tokens would.
    members.launch(1, &[flags, &["--token-ttl", "99years"]].concat());
    let root = client_as(members, "root");
    eventually("root logs in", SOON, async || root.get("k").await.map_err(|error| error.to_string())).await;
    root
}

async fn users_and_jobs(members: &Members, root: &Client) -> String {
    let mut text = users::describe(root).await;
    for job in ["succeeded", "failed"] {
        let lock = run_as(members, "root", &["lock", "inspect", job, "-o", "json"]).json();
        for field in ["state", "started", "finished", "last_success", "fencing_token", "value"] {
            text += &format!("job {job}: {field} {}\n", lock["last_run"][field]);
        }
    }
    text
}

async fn keys_and_leases(root: &Client) -> String {
    let mut lines = contents::pairs(root).await;
    let owners = root.lease_owners(CallOptions::default()).await.unwrap();
    lines.extend(owners.iter().map(|(lease, owner)| format!("lease {lease} of {owner:?}")));
    lines.push(format!("auth revision {}", root.auth_status(CallOptions::default()).await.unwrap().revision));
    lines.join("\n") + "\n"
}

fn recorded(release: &Release, file: &str) -> String {
    fs::read_to_string(release.file(file)).unwrap()
}

async fn accepts(members: &Members, credentials: Credentials) -> bool {
    let client = ClientBuilder::new([members.client_addr(1)]).timeout(SOON).credentials(credentials);
    let Err(error) = client.build().unwrap().get("filler").await else { return true };
    assert!(matches!(error.refusal(), Some(Refusal::InvalidToken | Refusal::LoginFailed)), "{error}");
    false
}

async fn accepted_tokens(members: &Members, release: &Release) -> Vec<bool> {
    let tokens = recorded(release, TOKENS);
    futures::future::join_all(tokens.lines().map(|token| accepts(members, Credentials::token(token)))).await
}

async fn assert_has_users_and_jobs(members: &Members, root: &Client, release: &Release) {
    assert_same(&users_and_jobs(members, root).await, &recorded(release, USERS_AND_JOBS), &release.0);
    assert!(accepts(members, Credentials::password("carl", "rotated")).await);
    assert!(!accepts(members, Credentials::password("carl", "the password of carl")).await);
    // Only the job that has failed runs again.
    assert!(run_once(members, "succeeded", "true").expect(0).stderr.contains("skipped"));
    run_once(members, "failed", "false").expect(1);
}

async fn assert_has_everything(mut members: Members, release: &Release) {
    let has_state = members.data_dir(1).join("state").exists();
    let root = start(&mut members, &[]).await;
    assert_same(&keys_and_leases(&root).await, &recorded(release, KEYS_AND_LEASES), &release.0);
    assert_eq!(accepted_tokens(&members, release).await, [false, false, true]);
    let owners = root.lease_owners(CallOptions::default()).await.unwrap();
    let (session, _) =
        owners.into_iter().find(|(_, owner)| *owner == LeaseOwner::User("bob".into())).unwrap();
    let repeated = store_a_response(&client_as(&members, "bob"), "bob", session).await.unwrap();
    assert!(repeated.write.deduplicated);
    assert_ann_has_no_room(&members).await;
    assert_has_users_and_jobs(&members, &root, release).await;
    assert!(!has_state || !members.log(1).contains("damaged"), "the state of {release:?} was rebuilt");
}

async fn a_log_is_replayed_by_the_rules_of_format_4(releases: Vec<Release>) {
    for release in releases.into_iter().filter(Release::has_rotation) {
        let members = Members::of(&release, ROTATION_LOG);
        assert_eq!(members.snapshot(1), None);
        assert_has_everything(members, &release).await;
    }
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn the_state_and_the_snapshot_each_keep_everything() {
    for release in Release::all().into_iter().filter(Release::has_rotation) {
        assert_has_everything(Members::of(&release, ROTATION_SNAPSHOT), &release).await;
        let members = Members::of(&release, ROTATION_SNAPSHOT);
        fs::remove_dir_all(members.data_dir(1).join("state")).unwrap();
        assert_has_everything(members, &release).await;
    }
}

async fn a_restore_keeps_passwords_and_jobs_but_no_token(releases: Vec<Release>) {
    for release in releases.into_iter().filter(Release::has_rotation) {
        let mut members = Members::new(cli::binary(), ROTATION_LOG, tempfile::tempdir().unwrap());
        let mut restore = members.command("restore", 1);
        restore.arg(release.file(BACKUP));
        cli::finish(restore).expect(0);
        let root = start(&mut members, &[]).await;
        assert_eq!(accepted_tokens(&members, &release).await, [false; 3]);
        let left = root.range(KeyRange::prefix("gone/")).await.unwrap().result.kvs;
        assert!(matches!(&left[..], [pair] if pair.key == "gone/data"), "{left:?}");
        assert_has_users_and_jobs(&members, &root, &release).await;
    }
}

test_releases!(a_log_is_replayed_by_the_rules_of_format_4, a_restore_keeps_passwords_and_jobs_but_no_token);
