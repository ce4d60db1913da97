//! Imports from a source that compacts, and imports that start over.

use quorate::{CallOptions, Client, KeyRange, KvApi, Op, Txn};

use super::{Import, Stores, has, wait_until_equal};
use crate::support::cli;

/// Changes a key twice, and compacts everything.
async fn compact(source: &Client) {
    source.put("k/changed", "1").await.expect("a write");
    let revision = source.put("k/changed", "2").await.expect("a write").header.revision;
    source.compact(revision, CallOptions::default()).await.expect("a compaction");
}

async fn put_hundreds(source: &Client, hundreds: usize) {
    for hundred in 0..hundreds {
        let then_ops = (0..100).map(|number| Op::put(format!("k/{hundred:02}{number:02}"), "")).collect();
        source.txn_with(Txn { then_ops, ..Txn::default() }, CallOptions::default()).await.expect("a write");
    }
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_outlasts_compactions_and_reports_its_progress() {
    let stores = Stores::start().await;
    put_hundreds(&stores.source, 20).await;
    let import = stores.import(&[]);
    import.wait_for("importing etcd cluster").await;
    for number in [0, 1999, 1000] {
        stores.source.delete(format!("k/{number:04}")).await.expect("a write");
        compact(&stores.source).await;
    }
    wait_until_equal(&stores.source, &stores.target).await;
    import.wait_for("copying revision").await;
    import.wait_for("caught up").await;
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn starting_over_deletes_only_what_was_imported_unless_told_otherwise() {
    let stores = Stores::start().await;
    let Stores { source, target, .. } = &stores;
    // This key has the same revision as the first of the source.
    target.put("own/before", "").await.expect("a write");
    put_hundreds(source, 3).await;
    source.put("taken-over", "").await.expect("a write");
    stores.import(&[]).wait_for("kept 1 keys that etcd does not have, such as").await;

    for key in ["own/after", "taken-over"] {
        target.put(key, "").await.expect("a write");
    }
    for keys in [KeyRange::prefix("k/00"), KeyRange::key("k/0299"), KeyRange::key("taken-over")] {
        source.delete(keys).await.expect("a write");
    }
    compact(source).await;
    stores.import(&[]).wait_for("copied 200 keys, and deleted 101").await;
    wait_until_equal(source, target).await;
    for key in ["own/before", "own/after", "taken-over"] {
        assert!(has(target, key).await, "{key} was deleted");
    }

    stores.import(&["--extra-keys", "delete"]).wait_for("copied 200 keys, and deleted 3").await;
    assert!(!has(target, "own/before").await);
}

#[test_tag::tag(slow)]
#[tokio::test(flavor = "multi_thread")]
async fn an_import_whose_position_was_deleted_asks_what_to_do() {
    let stores = Stores::start().await;
    stores.source.put("gone", "").await.expect("a write");
    stores.import(&[]).wait_for("copied 1 keys").await;
    stores.source.delete("gone").await.expect("a write");
    stores.target.delete(KeyRange::prefix("quorate/import/")).await.expect("a write");
    let refused = tokio::task::block_in_place(|| cli::finish(stores.command())).expect(2);
    assert!(refused.stderr.contains("--extra-keys delete"), "{refused:?}");
    stores.import(&["--extra-keys", "delete"]).wait_for("deleted 1").await;
    assert!(!has(&stores.target, "gone").await);
}

#[test_tag::tag(long)]
#[tokio::test(flavor = "multi_thread")]
async fn starting_over_spares_the_keys_of_another_import() {
    let (stores, other) = (Stores::start().await, crate::api::server::start().await);
    put_hundreds(&stores.source, 1).await;
    stores.import(&[]).wait_for("copied 100 keys").await;
    Client::connect([&other.address]).expect("an endpoint").put("other", "").await.expect("a write");
    Import::start(&other, &stores.to).wait_for("copied 1 keys").await;
    compact(&stores.source).await;
    stores.import(&[]).wait_for("kept 1 keys").await;
    assert!(has(&stores.target, "other").await);
}
