//! `history`, and `export` at an earlier point.

use std::time::{SystemTime, UNIX_EPOCH};

use quorate::bytes;
use serde_json::{Value, json};

use super::{load, member, numbered, write};
use crate::support::{SOON, cli, cluster::Cluster, eventually, load::connect};

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64
}

fn history(cluster: &Cluster, arguments: &[&str]) -> Value {
    cluster.cli(&[&["history", "-o", "json"], arguments].concat()).expect(0).json()
}

/// Waits until the cluster can tell that a new write is later than all earlier ones. Returns a second between them.
async fn next_known_second(cluster: &Cluster) -> u64 {
    let second = now_ms() / 1000 + 1;
    let is_known = async || {
        write(cluster, &["put", "clock", ""]);
        let time = history(cluster, &["clock", "--limit", "1"])["changes"][0]["time"].take();
        time["earliest_ms"].as_u64().filter(|ms| *ms > second * 1000).ok_or(time.to_string())
    };
    eventually("a later time is known", SOON, is_known).await / 1000 + 1
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn each_revision_is_one_change_however_many_keys_it_has() {
    let cluster = member(&[]).await;
    connect(&cluster).put(bytes(b"app/\xff"), bytes(b"\0\xfe")).await.unwrap();
    // The deletion of these keys is sent in several fragments.
    let long_prefix = format!("app/{}", "k".repeat(2000));
    load(&cluster, &numbered(&long_prefix, 1280, ""), &[]).expect(0);
    write(&cluster, &["put", "other", "1"]);
    let began_ms = now_ms();
    let deletion = write(&cluster, &["del", "app/", "--prefix"]);
    let ended_ms = now_ms();

    let all = history(&cluster, &["app/", "--prefix"]);
    let counts = |change: &Value| (change["puts"].as_u64().unwrap(), change["deletes"].as_u64().unwrap());
    let changes = all["changes"].as_array().unwrap();
    assert_eq!(
        Vec::from_iter(changes.iter().map(counts)),
        [&[(0, 1281)][..], &[(128, 0); 10], &[(1, 0)]].concat()
    );
    assert_eq!((&changes[11]["value_base64"], &all["more"]), (&json!("AP4="), &json!(false)));

    let time = &changes[0]["time"];
    assert!(
        time["earliest_ms"].as_u64() <= Some(ended_ms) && time["latest_ms"].as_u64() >= Some(began_ms),
        "{time}"
    );

    let cut = cluster.cli(&["history", "app/", "--prefix", "--limit", "1"]).expect(0);
    assert!(
        cut.stdout.starts_with(&format!("{deletion}\t")) && cut.stdout.contains("\tdelete 1281 keys\t"),
        "{cut:?}"
    );
    assert!(
        cut.stdout.lines().count() == 1 && cut.stderr.contains("showing the newest 1 changes"),
        "{cut:?}"
    );

    cluster.cli(&["compact", &deletion]).expect(0);
    let gone = cluster.cli(&["history", "other"]).expect(1);
    assert!(gone.stderr.contains(&format!("the kept history begins at revision {deletion}")), "{gone:?}");
    let oldest = cluster.cli(&["history", "app/", "--prefix"]).expect(0).stdout;
    assert!(oldest.starts_with(&format!("{deletion}\tbefore 20")), "{oldest}");
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_long_history_is_listed_without_gaps_or_repeats() {
    let cluster = member(&[]).await;
    let client = connect(&cluster);
    for _ in 0..11 {
        futures::future::try_join_all((0..100).map(|_| client.put("counter", "1").into_future()))
            .await
            .unwrap();
    }

    let listed = cluster.cli(&["history", "counter", "--limit", "0"]).expect(0).stdout;
    let revisions = listed.lines().map(|line| line.split('\t').next().unwrap().parse::<u64>().unwrap());
    assert_eq!(Vec::from_iter(revisions), Vec::from_iter((2..=1101).rev()));
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_deleted_prefix_is_exported_by_revision_or_by_time() {
    let cluster = member(&[]).await;
    connect(&cluster).put("app/cert", bytes(b"\xff\0")).await.unwrap();
    let before = write(&cluster, &["put", "app/port", "8080"]);
    let export = cluster.cli(&["export", "app/"]).expect(0).stdout;
    let second = next_known_second(&cluster).await;
    eventually("that second has begun", SOON, async || {
        (now_ms() > second * 1000).then_some(()).ok_or(String::new())
    })
    .await;
    write(&cluster, &["del", "app/", "--prefix"]);

    assert_eq!(cluster.cli(&["export", "app/", "--revision", &before]).expect(0).stdout, export);
    assert_eq!(cluster.cli(&["export", "app/", "--time", &format!("@{second}")]).expect(0).stdout, export);
    cluster.cli(&["export", "app/", "--time", "now"]).expect(1);

    for (time, why) in
        [("1d ago", "is too old"), ("2999-01-01T00:00Z", "in the future"), ("14:05", "has no zone")]
    {
        let mut export = cli::command();
        export.env("TZ", "JST-9").args(["export", "--time", time, "--endpoints", cluster.client_addr(1)]);
        let refused = cli::finish(export).expect(2);
        assert!(
            refused.stderr.contains(why) && refused.stderr.contains("The available times are 20"),
            "{refused:?}"
        );
        assert_eq!(refused.stdout, "");
    }
}
