//! Tests of permissions on the paths that do not end in apply: reads, watches, leases, backups and members.

use futures::{StreamExt, TryStreamExt};
use quorate_client::api::{AuthApi, LeaseApi, WatchApi};
use quorate_store::state::{Need, snapshot::backup};
use quorate_types::{Access, AuthChange, Grant, MemberChange, Permission, ROOT, Refusal, Watch};

use super::*;

async fn change(node: &Node, change: AuthChange) {
    node.change_auth(change, within(SOON)).await.expect("a change of users");
}

fn grant_role(name: &str) -> AuthChange {
    AuthChange::GrantRole { user: name.into(), role: name.into() }
}

fn revoke_role(name: &str) -> AuthChange {
    AuthChange::RevokeRole { user: name.into(), role: name.into() }
}

/// Enables authentication. `ann` and `bob` may each use the keys that begin with their name.
async fn enable(node: &Node) {
    for name in [ROOT, "ann", "bob"] {
        change(node, AuthChange::AddUser { user: name.into(), password: None }).await;
        change(node, AuthChange::AddRole { role: name.into() }).await;
        let permission = Permission::new(Access::ReadWrite, KeyRange::prefix(name));
        change(node, AuthChange::GrantPermission { role: name.into(), permission }).await;
        change(node, grant_role(name)).await;
    }
    change(node, AuthChange::Enable).await;
}

fn acting_for(node: &Node, user: &str) -> Node {
    node.on_behalf_of(Origin::Client(1), Caller::user(user, None))
}

#[track_caller]
fn assert_denied<T>(result: Result<T, Error>) {
    let error = result.err().expect("a refusal");
    assert_eq!(error.refusal(), Some(Refusal::PermissionDenied), "{error}");
}

#[tokio::test]
async fn a_follower_carries_the_caller_to_the_leader() {
    let cluster = Cluster::start(2, |_| ()).await;
    let (leader, followers) = cluster.roles().await;
    enable(&leader).await;
    let [ann, bob, root] = ["ann", "bob", ROOT].map(|user| acting_for(&followers[0], user));
    let lease = Grant { id: 0, ttl: SOON * 9, session: false };
    let lease = ann.grant(lease, within(SOON)).await.expect("a lease").result.id;
    ann.put_with(Put { lease, ..put("ann") }, within(SOON)).await.expect("a write");
    ann.keep_alive(lease, within(SOON)).await.expect("a renewal");
    assert_denied(bob.put_with(put("ann"), within(SOON)).await);
    assert_denied(bob.keep_alive(lease, within(SOON)).await);
    assert_denied(bob.time_to_live(lease, Some("".into()), within(SOON)).await);
    assert_eq!(bob.time_to_live(lease, None, within(SOON)).await.expect("a time").key_count, 0);
    for (user, count) in [(&ann, 1), (&bob, 0)] {
        assert_eq!(user.leases(0, 0, within(SOON)).await.expect("a list").leases.len(), count);
    }
    let stay = || MemberChange::Lead(leader.id());
    assert_denied(bob.change_members(stay(), false, within(SOON)).await);
    root.change_members(stay(), false, within(SOON)).await.expect("a change");
}

#[tokio::test]
async fn a_permission_holds_on_every_member_as_soon_as_it_is_granted() {
    let cluster = Cluster::start(2, |_| ()).await;
    let (leader, followers) = cluster.roles().await;
    enable(&leader).await;
    let ann = acting_for(&followers[0], "ann");
    for _ in 0..10 {
        change(&leader, revoke_role("ann")).await;
        assert_denied(ann.range_with(get("ann"), Consistency::default(), within(SOON)).await);
        change(&leader, grant_role("ann")).await;
        ann.range_with(get("ann"), Level::Eventual.into(), within(SOON)).await.expect("a read");
    }
}

#[tokio::test]
async fn watches_and_scans_end_with_their_permission() {
    let cluster = Cluster::start(1, |_| ()).await;
    let node = &cluster.nodes[0];
    enable(node).await;
    for key in ["ann1", "ann2"] {
        node.put(key, vec![0; 200 << 10]).await.expect("a write");
    }
    let ann = acting_for(node, "ann");
    let mut unread = ann.watch_with(Watch::new(KeyRange::key("ann1"))).await.expect("a watch");
    let idle = ann.watch_with(Watch::new(KeyRange::key("ann2"))).await.expect("a watch");
    let idle = tokio::spawn(idle.try_collect::<Vec<_>>());
    let all = Scan { keys: KeyRange::prefix("ann"), revision: 0, keys_only: false };
    let mut scan = ann.scan(all, Consistency::default(), within(SOON)).await.expect("a scan");
    assert_eq!(scan.chunks.try_next().await.expect("a page").expect("a page").len(), 1);

    change(node, revoke_role("ann")).await;
    assert_denied(tokio::time::timeout(SOON, idle).await.expect("the idle watch ends").expect("no panic"));
    node.put("ann1", "secret").await.expect("a write");
    while let Some(Ok(update)) = unread.next().await {
        assert!(matches!(update, quorate_types::WatchUpdate::Created(_)), "{update:?}");
    }
    assert_denied(scan.chunks.try_next().await);
    assert_denied(ann.watch_with(Watch::new(KeyRange::key("ann1"))).await);
}

#[tokio::test]
async fn a_stored_large_answer_cannot_be_replayed_for_other_keys() {
    let cluster = Cluster::start(1, |_| ()).await;
    let node = &cluster.nodes[0];
    enable(node).await;
    for key in ["ann1", "ann2", "ann3", "ann4", "bob"] {
        node.put(key, vec![0; 1 << 20]).await.expect("a write");
    }
    let ann = acting_for(node, "ann");
    let session = Grant { id: 0, ttl: SOON * 9, session: true };
    let id = ann.grant(session, within(SOON)).await.expect("a session").result.id;
    let take = async |prefix: &'static str| {
        let delete = Delete { keys: KeyRange::prefix(prefix), prev_kv: true };
        let session = Some(quorate_types::SessionSeq { id, seq: 1, ack_below: 0 });
        ann.delete_with(delete, CallOptions { session, ..within(SOON) }).await.map(drop)
    };
    assert_eq!(take("ann").await, Ok(()));
    let error = take("bob").await.expect_err("no answer");
    assert!(error.to_string().contains("permission denied"), "{error}");
}

#[tokio::test]
async fn tokens_survive_a_restart_and_their_key_is_in_no_backup() {
    let mut cluster = Cluster::start(1, |_| ()).await;
    let token = {
        let node = &cluster.nodes[0];
        enable(node).await;
        let token =
            node.issue_token(&node.auth(), "ann", Expiry::Fixed, within(SOON)).await.expect("a token");
        assert_denied(acting_for(node, "ann").backup(Consistency::default(), within(SOON)).await);
        assert_denied(acting_for(node, "ann").state_hash(0).await);
        let answer = acting_for(node, ROOT).backup(Consistency::default(), within(SOON)).await;
        let file = answer.expect("a backup").parts.try_collect::<Vec<_>>().await.expect("its parts").concat();
        backup::verify(&file[..]).expect("a whole backup");
        let key = node.auth().signing_key().expect("a key").0;
        assert!(!file.windows(key.len()).any(|window| window == key));
        token
    };
    cluster.restart(|_| ()).await;
    let node = &cluster.nodes[0];
    assert_eq!(node.bearer_of(token.as_bytes()).0.name(), Some("ann"));
    change(node, AuthChange::Disable).await;
    change(node, AuthChange::Enable).await;
    node.issue_token(&node.auth(), "ann", Expiry::Fixed, within(SOON)).await.expect("a token");
    let void = node.check_for(&node.bearer_of(token.as_bytes()).0, Need::Identity);
    assert_eq!(void.expect_err("a void token").refusal(), Some(Refusal::InvalidToken));
}

#[tokio::test]
async fn the_data_directory_lets_an_administrator_reset_the_password_of_root() {
    let cluster = Cluster::start(1, |_| ()).await;
    let node = &cluster.nodes[0];
    let reset = || reset_root_password(&node.config().data_dir);
    assert!(reset().await.expect_err("no root").to_string().contains("no such user"));
    assert!(
        reset_root_password(cluster.dir.path())
            .await
            .expect_err("no member")
            .to_string()
            .contains("no member's")
    );
    enable(node).await;
    let password = reset().await.expect("a new password");
    let auth = node.auth();
    let stored_hash = auth.user(ROOT).and_then(|root| root.password_hash.as_deref());
    let login = login::Login {
        user: ROOT,
        password: &password,
        stored_hash,
        source: login::LoginOrigin::default(),
        is_identified: false,
    };
    assert_eq!(node.inner.logins.verify(login, tokio::time::Instant::now() + SOON).await, Ok(()));
}
