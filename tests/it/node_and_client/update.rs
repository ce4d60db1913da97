//! `update`, `try_update` and `update_many`.

use std::time::Duration;

use futures::future::try_join_all;
use quorate::{Bytes, Error, Guard, KeyRange};
use tokio::{runtime::Handle, task::block_in_place};

use super::start;
use crate::node_and_client::member::{LONG, assert_refused, pairs};

fn append(old: Option<Bytes>) -> Vec<u8> {
    [&old.unwrap_or_default()[..], b"+"].concat()
}

/// Makes a request from within a closure, between the read and the write of an update.
fn meanwhile<T>(request: impl IntoFuture<Output = Result<T, Error>>) {
    block_in_place(|| Handle::current().block_on(request.into_future())).expect("the other write");
}

#[tokio::test]
async fn an_update_creates_a_key_or_changes_it_and_keeps_its_lease() -> Result<(), Error> {
    let (store, _member) = start().await;
    assert_eq!(store.update("new", append).await?.result, "+");
    store.put("a", "1").ttl(LONG).await?;
    let before = store.get("a").await?.kv.expect("the key");
    let written = store.update("a", append).request_id("update-1").await?;
    let after = store.get("a").await?.kv.expect("the key");
    assert_eq!((written.result, &*written.header.request_id), ("1+".into(), "update-1"));
    assert_eq!((after.value, after.mod_revision), ("1+".into(), written.header.revision));
    assert!(before.lease != 0 && after.lease == before.lease);
    Ok(())
}

#[tokio::test]
async fn concurrent_updates_are_each_applied_once() -> Result<(), Error> {
    let (store, _member) = start().await;
    let updates = (0..12).map(|_| store.update("a", append).into_future());
    let mut lengths: Vec<_> = try_join_all(updates).await?.iter().map(|answer| answer.result.len()).collect();
    lengths.sort();
    assert_eq!(lengths, Vec::from_iter(1..=12));
    assert_eq!(store.get("a").await?.kv.map(|kv| kv.version), Some(12));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_is_created_deleted_or_created_again_is_read_again() -> Result<(), Error> {
    let (store, member) = start().await;
    let (node, mut seen) = (&member.node, Vec::new());
    let change = |old: Option<Bytes>| {
        seen.push(old.clone());
        match seen.len() {
            1 => meanwhile(node.put("a", "1")),
            // The value and the version are the same as before.
            2 => meanwhile(async { node.delete("a").await.and(node.put("a", "1").await) }),
            3 => meanwhile(node.delete("a")),
            _ => {}
        }
        append(old)
    };
    assert_eq!(store.update("a", change).await?.result, "+");
    assert_eq!(seen, [None, Some("1".into()), Some("1".into()), None]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_that_always_loses_ends_at_its_deadline() -> Result<(), Error> {
    let (store, member) = start().await;
    let change = |_| {
        meanwhile(member.node.put("a", "theirs"));
        "ours"
    };
    let lost = store.update("a", change).timeout(Duration::from_secs(1)).await;
    // On a slow machine, the deadline can also pass during a call.
    assert!(matches!(lost, Err(Error::Deadline { .. })), "{lost:?}");
    assert_ne!(pairs(&store.get("a").await?.kv), "a=ours");
    Ok(())
}

#[tokio::test]
async fn an_update_that_declines_fails_or_is_refused_writes_nothing() -> Result<(), Error> {
    type AnyError = Box<dyn std::error::Error + Send + Sync>;
    let (store, member) = start().await;
    let revision = store.put("a", "1").await?.header.revision;
    assert_eq!(store.try_update("a", |_| Ok::<Option<Bytes>, Error>(None)).await?, None);
    let failed = store.try_update("a", |_| Err::<Option<Bytes>, AnyError>("sold out".into())).await;
    assert_eq!(failed.expect_err("the closure's error").to_string(), "sold out");
    let lost = Guard { owner_key: "lock/1".into(), fencing_token: 1 };
    assert_refused(store.update("a", append).guarded(lost.clone()).await, "lock_lost", "lock/1");
    assert_refused(store.try_update("a", Ok).guarded(lost).await, "lock_lost", "lock/1");
    assert_refused(store.update("", append).await, "invalid", "key is empty");
    let large = |_| vec![0; member.node.limits().value_bytes_max + 1];
    assert_refused(store.update("a", large).await, "too_large", "value_bytes_max");
    assert_eq!(store.get("a").await?.header.revision, revision);

    let lock = store.lock("lock").ttl(LONG).await?;
    let written = store.try_update("a", |old| Ok::<_, Error>(Some(append(old)))).guarded(&lock).await?;
    assert_eq!(written.map(|answer| answer.result), Some("1+".into()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_of_several_keys_runs_again_if_any_of_them_changes() -> Result<(), Error> {
    let (store, member) = start().await;
    store.put("b", "1").ttl(LONG).await?;
    store.put("c", "2").await?;

    let mut runs = 0;
    let shift = |[_, b, c]: [Option<Bytes>; 3]| {
        runs += 1;
        match runs {
            1 => meanwhile(member.node.put("c", "3")),
            2 => meanwhile(member.node.put("a", "0")),
            _ => {}
        }
        Ok::<_, Error>([b, c, None])
    };
    let written = store.update_many(["a", "b", "c"], shift).await?;
    assert_eq!((runs, written.result), (3, [Some("1".into()), Some("3".into()), None]));

    let all = store.range(KeyRange::all()).await?.result.kvs;
    assert_eq!(pairs(&all), "a=1 b=3");
    assert!(all.iter().all(|pair| pair.mod_revision == written.header.revision));
    assert!(all[0].lease == 0 && all[1].lease != 0);
    Ok(())
}

#[tokio::test]
async fn an_update_of_several_keys_reads_values_that_do_not_fit_in_one_answer() -> Result<(), Error> {
    let (store, _member) = start().await;
    for (key, bytes) in [("a", 1_100_000), ("b", 1_200_000), ("c", 1_300_000)] {
        store.put(key, vec![0; bytes]).timeout(LONG).await?;
    }

    let measure = |old: [Option<Bytes>; 4]| Ok::<_, Error>(old.map(|value| Some(value?.len().to_string())));
    store.update_many(["a", "b", "c", "d"], measure).timeout(LONG).await?;

    let all = store.range(KeyRange::all()).await?.result.kvs;
    assert_eq!(pairs(&all), "a=1100000 b=1200000 c=1300000");
    Ok(())
}

#[tokio::test]
async fn an_update_of_several_keys_that_fails_or_is_refused_writes_none() -> Result<(), Error> {
    let (store, _member) = start().await;
    let numbers = store.typed::<u8>();
    numbers.put("a", &1).await?;
    let revision = store.put("text", "one").await?.header.revision;

    let lost = Guard { owner_key: "lock/1".into(), fencing_token: 1 };
    let own_error = |_| Err(Error::Invalid("sold out".into()));
    assert_refused(numbers.update_many(["a", "b"], own_error).await, "invalid", "sold out");
    assert_refused(numbers.update_many(["a", "b"], Ok).guarded(lost).await, "lock_lost", "lock/1");
    assert_refused(numbers.update_many(["a", "b", "a"], Ok).await, "invalid", "twice");
    assert_refused(numbers.update_many(["a", "text"], Ok).await, "invalid", "text");
    assert_eq!(store.get("a").await?.header.revision, revision);

    assert_eq!(numbers.delete("text").await?.result.deleted, 1);
    assert!(format!("{store:?}").len() < 300, "{store:?}");
    Ok(())
}
