//! A member rejects new work before it runs out of memory. Its clients can still keep what they hold, and free memory.

use quorate::{AuthApi, AuthChange, Error, LeaseApi, Limit};

use super::{
    fill::{self, Structure},
    small::Small,
    *,
};
use crate::support::{NEVER, cluster::Cluster, load::connect};

/// The least memory in which a member is useful. It fills quickly.
const LEAST_MIB: u64 = 128;

/// Returns the name of the limit that has caused `error`.
fn limit_of(error: &Error) -> &str {
    match error {
        Error::TooLarge { what, .. } | Error::Overloaded { what, .. } => what,
        other => panic!("not a limit: {other}"),
    }
}

fn expected_limit(structure: Structure) -> &'static str {
    match structure {
        Structure::KeysWithTtl | Structure::Roles => Limit::LeaseBytes.name(),
        // An entry takes more of the index than its claim takes of the table.
        Structure::Keys | Structure::Claims => Limit::IndexBytes.name(),
        Structure::Sessions => "the memory for sessions",
        Structure::Responses => "the memory for stored responses",
        Structure::Watches => "the memory for watches",
    }
}

/// Fills the structures in turn, and then checks what must still work, also after a crash.
async fn survives(mut small: Small, structures: &[Structure]) {
    let holder = connect(&small.cluster);
    let lock = holder.lock("held").ttl(NEVER).await.unwrap();
    for name in ["first", "second"] {
        holder.put(name, "v").await.unwrap();
    }

    let mut full = Vec::new();
    for &structure in structures {
        let filled = structure.fill(&small.cluster).await;
        println!("{structure:?}: {}; the peak is {} MiB", filled.error, small.cluster.peak_mib(1));
        assert_eq!(limit_of(&filled.error), expected_limit(structure), "{structure:?}");
        full.push(filled);
    }

    expect_deletes(&small.cluster, "first").await;
    watchers::expect_all_events(&small.cluster, watchers::Api::Etcd, 8).await;
    drop(full);

    small.restart().await;
    holder.keep_alive(lock.lease(), patiently()).await.unwrap();

    small.replay().await;
    expect_deletes(&small.cluster, "second").await;
    lock.release().await.unwrap();
}

/// A new client deletes a key, for which it opens a session.
async fn expect_deletes(cluster: &Cluster, key: &str) {
    assert_eq!(connect(cluster).delete(key).timeout(SOON).await.unwrap().result.deleted, 1);
}

async fn survives_alone(structure: Structure) {
    if let Some(small) = Small::start(LEAST_MIB).await {
        survives(small, &[structure]).await;
    }
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn keys_with_a_ttl() {
    survives_alone(Structure::KeysWithTtl).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn sessions() {
    survives_alone(Structure::Sessions).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn stored_responses() {
    survives_alone(Structure::Responses).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn claims() {
    survives_alone(Structure::Claims).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn roles() {
    survives_alone(Structure::Roles).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn watches() {
    survives_alone(Structure::Watches).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn all_structures_full_together() {
    let Some(small) = Small::start(256).await else { return };

    // Claims and roles share their budget with the leases.
    fill::take_locks(&small.cluster.node(1), 2000).await.unwrap();
    fill::grant_permissions(&connect(&small.cluster), 25).await.unwrap();

    use Structure::*;
    survives(small, &[Responses, KeysWithTtl, Keys, Sessions, Watches]).await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_exceeds_the_budget_opens_and_shrinks() {
    let Some(mut small) = Small::start_with(256, &["--index-bytes-max", "16MiB"]).await else { return };
    let client = connect(&small.cluster);
    client.put("kept", "v").await.unwrap();
    drop(Structure::Roles.fill(&small.cluster).await);

    // The roles now take twice their budget.
    small.restart_with(&["--index-bytes-max", "8MiB"]).await;
    let leased = async || client.put("leased", "v").ttl(NEVER).timeout(SOON).await;
    assert_eq!(leased().await.unwrap_err().limit(), Some(Limit::LeaseBytes));
    assert!(small.cluster.cli(&["health"]).expect(1).stdout.contains(Limit::LeaseBytes.name()));

    client.put("plain", "v").await.unwrap();
    expect_deletes(&small.cluster, "kept").await;

    for number in 0..60 {
        let role = format!("role-{number}");
        client.change_auth(AuthChange::DeleteRole { role }, patiently()).await.unwrap();
    }
    leased().await.unwrap();
    small.cluster.cli(&["health"]).expect(0);
}
