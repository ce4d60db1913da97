//! `history` and `undo` read little more than the keys and values that they need.

use super::{keys, lines, load, member, numbered, write};
use crate::{
    process::monitoring::page::Page,
    support::{cluster::Cluster, load::connect},
};

async fn sent_bytes(cluster: &Cluster) -> f64 {
    Page::scrape(cluster.client_addr(1)).await.sum("etcd_network_client_grpc_sent_bytes_total", &[])
}

#[test_tag::tag(slow)]
#[tokio::test]
async fn a_short_history_fetches_few_values() {
    const VALUE_BYTES: usize = 100_000;
    let cluster = member(&[]).await;
    let client = connect(&cluster);
    let mut newest = 0;
    for _ in 0..60 {
        newest = client.put("app/large", vec![b'x'; VALUE_BYTES]).await.unwrap().header.revision;
    }

    for (later_writes, changes_again) in [(0, false), (200, false), (0, true)] {
        let puts = (0..later_writes).map(|_| client.put("other", "").into_future());
        futures::future::try_join_all(puts).await.unwrap();
        if changes_again {
            newest = client.put("app/large", "small").await.unwrap().header.revision;
        }

        let before = sent_bytes(&cluster).await;
        let listed = cluster.cli(&["history", "app/", "--prefix", "--limit", "1"]).expect(0).stdout;
        let values = (sent_bytes(&cluster).await - before) / VALUE_BYTES as f64;
        assert!(listed.starts_with(&format!("{newest}\t")), "{listed}");
        assert!(values < 3.0, "{values} values behind {later_writes} writes");
    }
}

#[test_tag::tag(long)]
#[tokio::test]
async fn the_history_of_a_deleted_key_fetches_few_values() {
    const VALUE_BYTES: usize = 100_000;
    let cluster = member(&[]).await;
    let client = connect(&cluster);
    let write_other_keys = async |count| {
        let puts = (0..count).map(|_| client.put("other", "").into_future());
        futures::future::try_join_all(puts).await.unwrap();
    };

    for (key, before_deletion, after_deletion) in [("a", 0, 200), ("b", 200, 0), ("c", 200, 200)] {
        let mut put = 0;
        for _ in 0..60 {
            put = client.put(key, vec![b'x'; VALUE_BYTES]).await.unwrap().header.revision;
        }
        write_other_keys(before_deletion).await;
        let deletion = client.delete(key).await.unwrap().header.revision;
        write_other_keys(after_deletion).await;

        let before = sent_bytes(&cluster).await;
        let listed = cluster.cli(&["history", key, "--limit", "2"]).expect(0).stdout;
        let values = (sent_bytes(&cluster).await - before) / VALUE_BYTES as f64;

        let revisions: Vec<_> = listed.lines().filter_map(|line| line.split('\t').next()).collect();
        assert_eq!(revisions, [deletion.to_string(), put.to_string()], "{listed}");
        assert!(values < 5.0, "{values} values of {key}");
    }
}

#[test_tag::tag(long)]
#[tokio::test]
async fn scattered_keys_are_undone_without_reading_all_that_lies_between() {
    let cluster = member(&[]).await;
    let client = connect(&cluster);
    let scattered = |value| numbered("app/a", 33, value) + &numbered("app/z", 33, value);
    let fill_between = async || {
        for number in 0..30 {
            client.put(format!("app/m{number}"), vec![0; 1 << 20]).await.unwrap();
        }
    };
    load(&cluster, &scattered("old"), &[]).expect(0);
    let mistake = load(&cluster, &scattered("wrong"), &["-o", "json"]).expect(0).json();

    // Both the later history and the present range have 30 MiB of other keys. These two changes come after them.
    fill_between().await;
    load(&cluster, &lines(&[("app/a00000", "later")]), &[]).expect(0);
    write(&cluster, &["put", "app/z00032", "wrong"]);
    let revisions = mistake["revisions"].as_str().unwrap();

    let before = sent_bytes(&cluster).await;
    let undo = cluster.cli(&["undo", revisions, "app/", "--prefix", "--dry-run"]);
    let mebibytes = (sent_bytes(&cluster).await - before) / f64::from(1 << 20);
    assert_eq!(undo.stdout.lines().filter(|line| line.starts_with("conflict\t")).count(), 2, "{undo:?}");

    // The explanation of the conflicts reads the later history of the whole selection once.
    assert!(mebibytes < 30.0 + 25.0, "{mebibytes} MiB");

    cluster.cli(&["undo", revisions, "app/", "--prefix"]).expect(1);
    write(&cluster, &["del", "app/m", "--prefix"]);
    assert_eq!(keys(&cluster, &[]).lines().filter(|line| line.ends_with("\told")).count(), 64);
}
