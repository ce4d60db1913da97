//! Logins at real processes: what they leave behind, and what a flood of them delays.

use std::{fs, path::Path};

use quorate_client::{ClientBuilder, Credentials, Level};
use serde_json::json;
use tokio::task::JoinSet;

use super::{
    fixture::{enable, key, login, password_of},
    wire::{Caller, Verdict},
};
use crate::support::{
    SOON,
    cluster::{Cluster, Spec},
    eventually, http,
};

/// CVE-2021-28235 put passwords into debugging output.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn no_password_or_token_reaches_a_log_or_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let flags = vec!["--log-level=debug".to_owned(), format!("--audit-log={}/audit", dir.path().display())];
    let mut cluster = Cluster::start(Spec { members: 1, flags, ..Spec::default() }).await;
    let nobody = Caller::anonymous(cluster.client_addr(1));
    enable(&nobody).await;
    let ann = login(&nobody, "ann").await;
    let wrong = json!({ "name": "ann", "password": password_of("someone") });
    nobody.post("/v3/auth/authenticate", "Authenticate", wrong).await.is(Verdict::Failed);
    ann.call("KV.Put", key("ann/stored")).await.served();
    ann.call("KV.Put", key("bob/a")).await.denied();
    cluster.stop(1);

    let is_anywhere = |text: &str| {
        cluster.log(1).contains(text)
            || is_in_files(&cluster.data_dir(1), text)
            || is_in_files(dir.path(), text)
    };
    assert!(is_anywhere("ann/stored") && is_anywhere("login_failed"), "the search finds what is there");
    assert!(!is_anywhere("password of") && !is_anywhere(ann.token.as_ref().unwrap()));
}

/// A linearizable read on the leader takes a round of heartbeats, on the one thread that also serves the logins.
#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_overtake_a_flood_of_logins() {
    let mut spec = Spec::stable_leader();
    spec.flags.push("--threads=1".to_owned());
    let cluster = Cluster::start(spec).await;
    let address = cluster.client_addr(cluster.leader().await);
    let nobody = Caller::anonymous(address);
    enable(&nobody).await;
    let (ann, mut flood) = (login(&nobody, "ann").await, JoinSet::new());
    let hashes_wait = async || {
        let (_, page) = http::request(address, "GET", "/metrics").await.unwrap();
        let series = r#"quorate_requests_waiting{resource="password_hashes"} "#;
        let waiting = page.lines().find_map(|line| line.strip_prefix(series)).unwrap();
        (waiting.parse::<f64>().unwrap() > 0.0).then_some(()).ok_or("no hash is waiting".to_owned())
    };
    eventually("heartbeats and a known login pass waiting hashes", SOON, async || {
        for _ in 0..50 {
            let (nobody, name) = (nobody.clone(), rand::random::<u64>().to_string());
            flood.spawn(async move { nobody.call("Authenticate", json!({ "name": name })).await });
        }
        eventually("the flood arrives", SOON, async || hashes_wait().await).await;
        for _ in 0..5 {
            ann.call("KV.Range", key("ann/a")).await.served();
        }
        login(&nobody, "ann").await;
        hashes_wait().await
    })
    .await;
}

/// Returns whether a file below `dir` contains `text`.
fn is_in_files(dir: &Path, text: &str) -> bool {
    fs::read_dir(dir).unwrap().flatten().any(|entry| match fs::read(entry.path()) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).contains(text),
        Err(_) => entry.path().is_dir() && is_in_files(&entry.path(), text),
    })
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn a_first_lease_read_finds_the_leader_after_a_login_at_a_follower() {
    let cluster = Cluster::start(Spec::stable_leader()).await;
    let leader = cluster.leader().await;
    enable(&Caller::anonymous(cluster.client_addr(leader))).await;

    // Each attempt has a new client, which settles for the follower if a busy machine delays the leader.
    eventually("the leader serves a first read", SOON, async || {
        let client = ClientBuilder::new([cluster.client_addr(leader % 3 + 1)])
            .credentials(Credentials::password("ann", password_of("ann")))
            .build()
            .unwrap();
        match client.get("ann/a").at(Level::Lease).await {
            Ok(answer) if answer.evidence.served_by == leader => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}
