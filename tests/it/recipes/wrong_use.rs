//! Invalid requests for locks and elections.

use std::time::Duration;

use quorate_client::recipes::{LockOptions, Recipes, election, lock};
use quorate_types::{Acquire, CallOptions, Error, Guard, LockMode};

use super::fixture::{LONG, Nodes, acquire_of};
use crate::support::locks::WithOptions;

/// Checks that `acquire` and `try_acquire` both refuse a request, and returns the error.
async fn refused(nodes: &Nodes, request: Acquire) -> Error {
    let refused = lock::acquire(nodes.node(0), request.clone(), CallOptions::default()).await.err();
    let tried = lock::try_acquire(nodes.node(1), request, CallOptions::default()).await.err();
    let refused = refused.expect("an error");
    assert_eq!(
        Some(refused.reason()),
        tried.map(|error| error.reason()),
        "both must refuse for the same reason"
    );
    refused
}

#[tokio::test]
async fn invalid_lock_requests_are_refused_with_a_reason() {
    let nodes = Nodes::three().await;
    let session = nodes.lease(LONG).await;
    let request = |name: &str, mode| acquire_of(name, session, mode);
    let invalid = |error: &Error, words: &str| {
        assert!(matches!(error, Error::Invalid(why) if why.contains(words)), "{error:?}");
    };
    invalid(&refused(&nodes, request("", LockMode::Exclusive)).await, "name is empty");
    invalid(&refused(&nodes, request("l", LockMode::Permits(0))).await, "permits is 0");
    invalid(&refused(&nodes, acquire_of("l", 0, LockMode::Exclusive)).await, "session is 0");
    let many = refused(&nodes, request("l", LockMode::Permits(10_000_000))).await;
    let what = "limits.lock_permits_max".to_owned();
    assert_eq!(many, Error::TooLarge { what, limit: 100_000, actual: 10_000_000 });
    let long = refused(&nodes, request(&"l".repeat(1_600_000), LockMode::Exclusive)).await;
    assert!(matches!(long, Error::TooLarge { limit: 1_572_864, actual: 1_600_000.., .. }), "{long:?}");
    assert_eq!(refused(&nodes, acquire_of("l", 4711, LockMode::Shared)).await, Error::LeaseNotFound(4711));

    nodes.contend_as(0, session, request("l", LockMode::Exclusive)).await.expect("free").held();
    invalid(&refused(&nodes, request("l", LockMode::Shared)).await, "is already in this queue as exclusive");

    nodes.revoke(session).await;
    assert_eq!(refused(&nodes, request("l", LockMode::Exclusive)).await, Error::LeaseNotFound(session));
    assert!(nodes.pairs("l").await.is_empty(), "a refused request left a key");
}

#[tokio::test]
async fn only_the_holders_own_guard_releases_a_lock() {
    let nodes = Nodes::three().await;
    let held = nodes.contend(0, "r", LockMode::Exclusive).await.held();
    let foreign = Guard { fencing_token: held.fencing_token + 1, ..held.guard() };
    let release = |guard| lock::release(nodes.node(2), guard, CallOptions::default());
    let lost = |token, current_token| {
        Err(Error::LockLost { owner_key: held.owner_key.clone(), token, current_token })
    };
    let token = held.fencing_token;
    assert_eq!(release(foreign).await.map(drop), lost(token + 1, token));
    assert_eq!(release(held.guard()).await.map(drop), Ok(()));
    assert_eq!(release(held.guard()).await.map(drop), lost(token, 0), "released twice");

    let revision = nodes.node(0).put("r/plain", "").await.expect("written").header.revision;
    let plain = Guard { owner_key: "r/plain".into(), fencing_token: revision };
    for result in [
        release(plain.clone()).await.map(drop),
        election::proclaim(nodes.node(0), plain, "v".into(), CallOptions::default()).await.map(drop),
        release(Guard { fencing_token: 0, ..held.guard() }).await.map(drop),
    ] {
        assert!(matches!(result, Err(Error::Invalid(_))), "{result:?}");
    }
    assert_eq!(nodes.pairs("r/plain").await.len(), 1);
}

#[tokio::test]
async fn invalid_ttls_and_empty_names_are_refused() {
    let nodes = Nodes::three().await;
    for ttl in [Duration::ZERO, Duration::from_secs(1000 * 365 * 24 * 3600)] {
        let options = LockOptions { ttl, ..LockOptions::new("ttl") };
        let refused = nodes.node(0).lock_with(options.clone()).await.err();
        assert!(matches!(&refused, Some(Error::Invalid(why)) if why.contains("lease_ttl")), "{refused:?}");
        assert!(nodes.node(0).campaign(options).await.is_err());
    }
    let (node, name) = (nodes.node(0), "".into());
    let leader = election::leader(node, &name, CallOptions::default()).await;
    assert!(matches!(leader, Err(Error::Invalid(_))));
    let state = lock::inspect(node, &name, CallOptions::default()).await;
    assert!(matches!(state, Err(Error::Invalid(_))));
    assert!(matches!(nodes.node(0).observe("", 0).await.map(drop), Err(Error::Invalid(_))));
}
