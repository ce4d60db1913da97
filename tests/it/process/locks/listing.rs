//! Who holds a lock, and since when.

use std::{
    process,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use quorate_client::recipes::{LockOptions, Recipes};
use quorate_types::{Error, LockKey, LockMode};
use serde_json::Value;

use crate::process::monitoring::page::Page;
use crate::support::locks::WithOptions;
use crate::support::{
    NEVER, SOON,
    cluster::{Cluster, Spec},
    eventually,
    load::connect,
};

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64
}

fn entries(cluster: &Cluster, name: &str) -> Value {
    cluster.cli(&["lock", "inspect", name, "-o", "json"]).json()["entries"].take()
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_lock_without_a_value_names_its_process_and_an_election_does_not() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let client = connect(&cluster);
    let options = |name| LockOptions { ttl: NEVER, ..LockOptions::new(name) };
    let _locks = [
        client.lock("plain").ttl(NEVER).await.unwrap(),
        client.lock("shared").mode(LockMode::Shared).ttl(NEVER).await.unwrap(),
        client.lock_with(options("with-options")).await.unwrap(),
        client.try_lock(options("tried")).await.unwrap().unwrap(),
        client.lock("named").value("ann").ttl(NEVER).await.unwrap(),
    ];
    let _leaderships =
        [client.elect("elected").ttl(NEVER).await.unwrap(), client.campaign(options("won")).await.unwrap()];
    let once_a_century = Duration::from_hours(100 * 365 * 24);
    client.lock("job").once_per(once_a_century, async |_| Ok::<_, Error>(())).await.unwrap();

    let who = |name| entries(&cluster, name)[0]["value"].as_str().unwrap().to_owned();
    let own = who("plain");
    assert!(
        own.strip_suffix(&format!(":pid={}", process::id())).is_some_and(|host| !host.is_empty()),
        "{own}"
    );
    assert_eq!(
        ["shared", "with-options", "tried", "named", "elected", "won"].map(who),
        [&own, &own, &own, "ann", "", ""]
    );
    assert_eq!(cluster.cli(&["lock", "inspect", "job", "-o", "json"]).json()["last_run"]["value"], own);
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn many_locks_are_listed_with_few_reads_and_as_inspect_shows_them() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let client = connect(&cluster);
    let entry = |name: &str, session, mode| LockKey { name: name.to_owned().into(), session, mode }.encode();

    // The order of arrival differs from that of the keys. Other keys and another queue lie between the entries.
    for (session, mode) in [(u64::MAX, LockMode::Shared), (1, LockMode::Shared), (2, LockMode::Exclusive)] {
        client.put(entry("job", session, mode), format!("host {session}")).await.unwrap();
    }
    client.put("job/data", "no entry").await.unwrap();
    client.put(entry("job/a", 1, LockMode::Exclusive), "nested").await.unwrap();
    let keys = (0..200).map(|number| entry(&format!("many/{number}"), 1, LockMode::Exclusive));
    futures::future::try_join_all(keys.map(|key| client.put(key, "").into_future())).await.unwrap();

    // A holder's past is searched only once a later revision has a time.
    let locked_ms = now_ms();
    eventually("a later time is known", SOON, async || {
        let _probe = client.lock("probe").ttl(NEVER).await.unwrap();
        let since = entries(&cluster, "probe")[0]["since"].take();
        since["earliest_ms"].as_u64().filter(|ms| *ms > locked_ms).ok_or(since.to_string())
    })
    .await;

    let reads =
        async || Page::scrape(cluster.client_addr(1)).await.sum("grpc_server_handled_total", &[r#""Range""#]);
    let before = reads().await;
    let locks = cluster.cli(&["locks", "-o", "json"]).expect(0).json()["locks"].take();
    assert!(reads().await - before < 10.0);

    assert_eq!((&locks[0]["name"], &locks[0]["entries"]), (&"job".into(), &entries(&cluster, "job")));
    assert_eq!((&locks[1]["name"], &locks[1]["entries"]), (&"job/a".into(), &entries(&cluster, "job/a")));
    assert_eq!(cluster.cli(&["locks", "many/"]).expect(0).stdout.lines().count(), 200);
    assert_eq!(cluster.cli(&["locks", "job/0"]).expect(0).stdout, "", "a part of a queue is not a lock");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_holder_that_has_waited_counts_from_its_turn() {
    let cluster = Cluster::start(Spec { members: 1, ..Spec::default() }).await;
    let client = connect(&cluster);
    let first = client.lock("job").ttl(NEVER).await.unwrap();
    let second = tokio::spawn({
        let client = client.clone();
        async move { client.lock("job").ttl(NEVER).await.unwrap() }
    });

    // The waiter's range stops growing once the cluster knows a later time.
    let joined_by_ms = eventually("the waiter has waited", SOON, async || {
        let since = entries(&cluster, "job")[1]["since"].clone();
        since["latest_ms"].as_u64().filter(|ms| ms + 1000 < now_ms()).ok_or(since.to_string())
    })
    .await;
    eventually("a time after that is known", SOON, async || {
        let _probe = client.lock("probe").ttl(NEVER).await.unwrap();
        let since = entries(&cluster, "probe")[0]["since"].take();
        since["earliest_ms"].as_u64().filter(|ms| *ms >= joined_by_ms).ok_or(since.to_string())
    })
    .await;
    let listing = cluster.cli(&["locks", "job"]).expect(0).stdout;
    assert_eq!(listing.lines().filter(|line| line.ends_with(" ago")).count(), 2, "{listing}");

    let released_ms = now_ms();
    first.release().await.unwrap();
    let _second = second.await.unwrap();
    let granted_ms = now_ms();

    let since = entries(&cluster, "job")[0]["since"].take();
    let [earliest_ms, latest_ms] = ["earliest_ms", "latest_ms"].map(|end| since[end].as_u64().expect(end));
    assert!((joined_by_ms..=granted_ms).contains(&earliest_ms) && latest_ms >= released_ms, "{since}");

    let listed = cluster.cli(&["locks", "job", "-o", "json"]).expect(0).json();
    let since = &listed["locks"][0]["entries"][0]["since"];
    assert!(since["earliest_ms"].as_u64() >= Some(joined_by_ms), "{since}");
}
