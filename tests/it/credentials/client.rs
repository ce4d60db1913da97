//! The Rust client logs in, and keeps working whenever its token ends.

use std::time::Duration;

use futures::{TryStreamExt, future::try_join_all};
use quorate::{
    Access, AuthApi, AuthChange, CallOptions, Client, ClientBuilder, Credentials, Error, Grant, KeyRange,
    LeaseApi, Permission, Refusal, WatchStream, WatchUpdate, testing::Cluster,
};
use tokio::time::timeout;

use crate::support::{SOON, embedded, eventually};

const PASSWORD: &str = "open sesame";

/// Starts a member with a user `app`, who may use the prefix `app/`. Authentication is still off.
async fn start(token_ttl: Duration) -> Cluster {
    let cluster = embedded::start_with(1, |config| config.token_ttl = token_ttl).await.unwrap();
    let permission = Permission::new(Access::ReadWrite, KeyRange::prefix("app/"));
    for next in [
        AuthChange::AddRole { role: "app".into() },
        AuthChange::GrantPermission { role: "app".into(), permission },
        AuthChange::AddUser { user: "app".into(), password: Some(PASSWORD.into()) },
        AuthChange::GrantRole { user: "app".into(), role: "app".into() },
    ] {
        change(&cluster, next).await;
    }
    cluster
}

async fn change(cluster: &Cluster, change: AuthChange) {
    let options = CallOptions { timeout: Some(SOON), ..CallOptions::default() };
    cluster.node(1).change_auth(change, options).await.unwrap();
}

fn builder(cluster: &Cluster, credentials: Credentials) -> ClientBuilder {
    ClientBuilder::new(cluster.endpoints()).timeout(SOON).credentials(credentials)
}

fn app(cluster: &Cluster) -> ClientBuilder {
    builder(cluster, Credentials::password("app", PASSWORD))
}

fn refusal<T>(result: Result<T, Error>) -> Option<Refusal> {
    result.err().and_then(|error| error.refusal())
}

/// Returns the value of the next event.
async fn next_value(watch: &mut WatchStream) -> Result<Vec<u8>, Error> {
    loop {
        if let Some(WatchUpdate::Events { events, .. }) = timeout(SOON, watch.try_next()).await.unwrap()? {
            return Ok(events[0].kv.value.to_vec());
        }
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn calls_watches_leases_and_locks_outlast_every_end_of_a_token() {
    let cluster = start(Duration::from_secs(300)).await;
    // Without a retry budget, so that a new login is seen not to need one.
    let connect = |above| app(&cluster).retry_budget(0).pipeline_above(above).build().unwrap();
    let (unary, pipelined) = (connect(usize::MAX), connect(0));
    let mut watch = connect(0).watch("app/watched").await.unwrap();
    let renewer = connect(0);
    let grant = Grant { id: 0, ttl: 10 * SOON, session: false };
    let lease = renewer.grant(grant, CallOptions::default()).await.unwrap().result.id;
    let locker = app(&cluster).build().unwrap();
    let mut check = async |phase: &'static str| {
        let lock = locker.lock("app/lock").await.expect(phase);
        let puts = (0..20).map(|number| pipelined.put(format!("app/{number}"), phase).into_future());
        try_join_all(puts).await.expect(phase);
        unary.put("app/watched", phase).await.expect(phase);
        renewer.keep_alive(lease, CallOptions::default()).await.expect(phase);
        assert_eq!(next_value(&mut watch).await.expect(phase), phase.as_bytes());
        lock.release().await.expect(phase);
    };

    check("off").await;
    cluster.enable_auth("root").await.unwrap();
    check("enabled").await;
    change(&cluster, AuthChange::SetPassword { user: "app".into(), password: PASSWORD.into() }).await;
    check("voided").await;
    change(&cluster, AuthChange::RotateSigningKey).await;
    check("rotated").await;
    change(&cluster, AuthChange::Disable).await;
    check("disabled").await;
    change(&cluster, AuthChange::Enable).await;
    check("enabled again").await;

    change(&cluster, AuthChange::RevokeRole { user: "app".into(), role: "app".into() }).await;
    assert_eq!(refusal(next_value(&mut watch).await), Some(Refusal::PermissionDenied));
    assert_eq!(refusal(pipelined.get("app/1").await), Some(Refusal::PermissionDenied));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_password_outlasts_a_token_that_was_handed_on() {
    let cluster = start(Duration::from_secs(2)).await;
    cluster.enable_auth("root").await.unwrap();
    let client = app(&cluster).build().unwrap();
    let borrowed = eventually("a token is used in time", SOON, async || {
        let token = client.token().await.unwrap().unwrap();
        let borrowed = builder(&cluster, Credentials::token(token.clone())).build().unwrap();
        let printed = format!("{client:?} {borrowed:?}");
        assert!(!printed.contains(token.expose()) && !printed.contains(PASSWORD), "{printed}");
        borrowed.get("app/a").await.map(|_| borrowed.clone()).map_err(|error| error.to_string())
    })
    .await;
    eventually("the token expires", SOON, async || match refusal(borrowed.get("app/a").await) {
        Some(Refusal::InvalidToken) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    client.put("app/a", "1").await.unwrap();
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_open_pipeline_does_not_keep_an_expired_token_working() {
    let cluster = start(Duration::from_secs(2)).await;
    cluster.enable_auth("root").await.unwrap();
    let client = app(&cluster).retry_budget(0).build().unwrap();
    let (pipelined, unary) = eventually("a token is used in time", SOON, async || {
        let token = Credentials::token(client.token().await.unwrap().unwrap());
        let borrow = |above| builder(&cluster, token.clone()).pipeline_above(above).build().unwrap();
        let (pipelined, unary) = (borrow(0), borrow(usize::MAX));
        // The first call makes the client learn its cluster, for which the second opens another stream.
        for _ in 0..2 {
            pipelined.get("app/a").await.map_err(|error| error.to_string())?;
        }
        Ok((pipelined, unary))
    })
    .await;

    eventually("the token expires", SOON, async || {
        client.put("app/a", "1").await.expect("a client with a password notices nothing");
        match refusal(unary.get("app/a").await) {
            Some(Refusal::InvalidToken) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    assert_eq!(refusal(pipelined.get("app/a").await), Some(Refusal::InvalidToken));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_client_knows_its_user_and_follows_its_own_change_of_password() {
    let cluster = start(Duration::from_secs(300)).await;
    cluster.enable_auth("root").await.unwrap();
    let (client, options) = (app(&cluster).build().unwrap(), CallOptions::default);
    client.ready().timeout(SOON).await.unwrap();
    assert_eq!(client.auth_status(options()).await.unwrap().user.as_deref(), Some("app"));
    assert_eq!(client.user("app", options()).await.unwrap().roles, ["app"]);
    assert_eq!(client.role("app", options()).await.unwrap().permissions[0].keys, KeyRange::prefix("app/"));
    assert_eq!(refusal(client.users(options()).await), Some(Refusal::PermissionDenied));

    let new = AuthChange::SetPassword { user: "app".into(), password: "new".into() };
    client.change_auth(new, options()).await.unwrap();
    client.put("app/a", "1").await.unwrap();
    let outdated: Client = app(&cluster).build().unwrap();
    assert_eq!(refusal(outdated.get("app/a").await), Some(Refusal::LoginFailed));
    assert_eq!(refusal(outdated.watch("app/a").await), Some(Refusal::LoginFailed));
    assert_eq!(refusal(cluster.client().watch("app/a").await), Some(Refusal::NoCredentials));
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_client_goes_on_after_its_user_is_deleted_and_added_again() {
    let cluster = start(Duration::from_secs(300)).await;
    cluster.enable_auth("root").await.unwrap();
    let client = app(&cluster).build().unwrap();
    client.put("app/a", "1").await.unwrap();
    change(&cluster, AuthChange::DeleteUser { user: "app".into() }).await;
    change(&cluster, AuthChange::DeclareUser { user: "app".into(), password: Some(PASSWORD.into()) }).await;
    change(&cluster, AuthChange::GrantRole { user: "app".into(), role: "app".into() }).await;
    client.put("app/a", "2").await.unwrap();
}
