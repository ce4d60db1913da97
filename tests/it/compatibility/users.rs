//! What log format 3 added to the stored data: users, roles, the owners of leases, their countdowns, and claims on
//! locks.

use std::{fs, path::Path, process::Command, time::Duration};

use quorate::{
    Access, Acquire, AuthApi, AuthChange, CallOptions, Client, ClientBuilder, Credentials, Grant, KeyRange,
    LeaseApi, LockMode, Permission, Refusal, recipes::lock,
};

use super::{
    members::Members,
    record::{SNAPSHOT_SOON, grant, pack, run, write_until_purged},
    release::{Release, USERS, test_releases},
};
use crate::support::{SOON, cli, eventually};

/// The lease that nobody renews.
const IDLE: u64 = 77;
const IDLE_TTL: Duration = Duration::from_secs(3600);
/// How long the idle lease runs before it is recorded.
const IDLE_FOR: Duration = Duration::from_secs(45);

const BACKUP: &str = "users.backup";

pub fn client_as(members: &Members, user: &str) -> Client {
    let builder = ClientBuilder::new([members.client_addr(1)]).sessions(false).timeout(SOON);
    builder.credentials(Credentials::password(user, format!("the password of {user}"))).build().unwrap()
}

/// Adds a user who may use the keys below their name, and read one other key.
pub async fn add_user(client: &Client, name: &str) {
    let (user, role) = (name.to_owned(), name.to_owned());
    let password = Some(format!("the password of {name}").into());
    let permit = |access, keys| AuthChange::GrantPermission {
        role: role.clone(),
        permission: Permission::new(access, keys),
    };
    let changes = [
        AuthChange::AddUser { user: user.clone(), password },
        AuthChange::AddRole { role: role.clone() },
        permit(Access::ReadWrite, KeyRange::prefix(format!("{name}/"))),
        permit(Access::Read, KeyRange::key("filler")),
        AuthChange::GrantRole { user, role: role.clone() },
    ];
    for change in changes {
        client.change_auth(change, CallOptions::default()).await.unwrap();
    }
}

/// Adds the user root, and enables authentication.
pub async fn enable_auth(client: &Client) {
    let (user, password) = ("root".to_owned(), Some("the password of root".into()));
    let changes = [
        AuthChange::AddUser { user: user.clone(), password },
        AuthChange::GrantRole { user, role: "root".into() },
        AuthChange::Enable,
    ];
    for change in changes {
        client.change_auth(change, CallOptions::default()).await.unwrap();
    }
}

pub async fn take_a_lock(client: &Client, name: &str) {
    let (name, session) = (format!("{name}/lock").into(), grant(client).await);
    let acquire = Acquire { name, session, mode: LockMode::Exclusive, value: "holder".into() };
    lock::try_acquire(client, acquire, CallOptions::default()).await.unwrap().1.unwrap();
}

pub async fn describe(root: &Client) -> String {
    let options = CallOptions::default;
    let mut text = format!("enabled {}\n", root.auth_status(options()).await.unwrap().enabled);
    for name in root.users(options()).await.unwrap() {
        let user = root.user(&name, options()).await.unwrap();
        text += &format!("user {name}, roles {:?}, password {}\n", user.roles, user.has_password);
    }
    for name in root.roles(options()).await.unwrap() {
        for Permission { access, keys, .. } in root.role(&name, options()).await.unwrap().permissions {
            text += &format!("role {name}: {access} from {:?} to {:?}\n", keys.start, keys.end);
        }
    }
    text
}

pub async fn record(release: &Release, program: &Path) {
    let mut members = Members::new(program.into(), USERS, tempfile::tempdir().unwrap());
    members.start(&[&SNAPSHOT_SOON[..], &["--local-reads"]].concat()).await;
    let open = members.client(1);
    open.grant(Grant { id: IDLE, ttl: IDLE_TTL, session: false }, CallOptions::default()).await.unwrap();
    add_user(&open, "early").await;
    take_a_lock(&open, "early").await;
    write_until_purged(&open).await;
    members.kill_all();

    members.start(&["--local-reads"]).await;
    enable_auth(&open).await;
    let root = client_as(&members, "root");
    add_user(&root, "late").await;
    take_a_lock(&client_as(&members, "late"), "late").await;
    tokio::time::sleep(IDLE_FOR).await;
    fs::write(release.report(USERS), describe(&root).await).unwrap();
    let mut save = cli::isolated(Command::new(program));
    save.args(["backup", "save", "--user", "root", "--endpoints", members.client_addr(1)]);
    run(save.env("QUORATE_PASSWORD", "the password of root").arg(release.file(BACKUP)));
    members.kill_all();
    pack(release, USERS, &members);
}

/// Starts the member, and checks its users, their passwords and their permissions.
async fn assert_has_the_users(members: &mut Members, release: &Release) -> Client {
    members.launch(1, &["--local-reads"]);
    let root = client_as(members, "root");
    eventually("root logs in", SOON, async || root.get("filler").await.map_err(|error| error.to_string()))
        .await;
    assert_eq!(describe(&root).await, release.contents(USERS));
    for (name, other) in [("early", "late"), ("late", "early")] {
        let client = client_as(members, name);
        client.put(format!("{name}/key"), "v").await.unwrap();
        let refused = client.put(format!("{other}/key"), "v").await.unwrap_err();
        assert_eq!(refused.refusal(), Some(Refusal::PermissionDenied));
    }
    root
}

async fn users_locks_and_countdowns_are_kept(releases: Vec<Release>) {
    for release in releases.into_iter().filter(Release::has_users) {
        let mut members = Members::of(&release, USERS);
        fs::remove_dir_all(members.data_dir(1).join("state")).unwrap();
        let root = assert_has_the_users(&mut members, &release).await;
        for name in ["early/lock", "late/lock"] {
            let state = lock::inspect(&root, &name.into(), CallOptions::default()).await.unwrap();
            assert!(matches!(&state.entries[..], [entry] if entry.holds), "{name}: {state:?}");
        }
        let left = root.time_to_live(IDLE, None, CallOptions::default()).await.unwrap().remaining;
        assert!(left < IDLE_TTL - IDLE_FOR / 2, "the countdown began again: {left:?} are left");
    }
}

async fn users_are_restored_from_a_backup(releases: Vec<Release>) {
    for release in releases.into_iter().filter(Release::has_users) {
        let mut members = Members::new(cli::binary(), USERS, tempfile::tempdir().unwrap());
        let mut restore = members.command("restore", 1);
        restore.arg(release.file(BACKUP));
        cli::finish(restore).expect(0);
        assert_has_the_users(&mut members, &release).await;
    }
}

test_releases!(users_locks_and_countdowns_are_kept, users_are_restored_from_a_backup);
