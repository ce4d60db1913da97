//! `watch`.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use quorate::{Error, KeyRange, KvApi, Op, Watch, WatchApi, WatchStream, WatchUpdate};

use super::start;
use crate::node_and_client::member::{WATCHES_MAX, assert_refused, error, next, options, pairs, soon};

/// Describes the next update: `created`, `progress`, or events such as `put a=2 (a=1), delete b= ()`.
async fn told(updates: &mut WatchStream) -> String {
    let events = match next(updates).await {
        WatchUpdate::Created(_) => return "created".into(),
        WatchUpdate::Progress(_) => return "progress".into(),
        WatchUpdate::Events { events, .. } => events,
    };
    let describe = |event: &quorate::WatchEvent| {
        let kind = if event.deleted { "delete" } else { "put" };
        format!("{kind} {} ({})", pairs([&event.kv]), pairs(&event.prev_kv))
    };
    events.iter().map(describe).collect::<Vec<_>>().join(", ")
}

/// Regression: a client subscribed only when the stream was first read, and missed the changes until then.
#[tokio::test]
async fn a_watch_exists_when_the_call_returns() -> Result<(), Error> {
    let (store, member) = start().await;
    let before = store.put("a", "1").await?.header.revision;
    let mut updates = store.watch("a").await?;
    assert_eq!(member.node.status().await.watches, 1);
    store.put("a", "2").await?;
    assert!(matches!(next(&mut updates).await, WatchUpdate::Created(header) if header.revision == before));
    assert_eq!(told(&mut updates).await, "put a=2 ()");
    Ok(())
}

#[tokio::test]
async fn a_watch_replays_filters_and_groups_events() -> Result<(), Error> {
    let (store, _member) = start().await;
    let first = store.put("a", "1").await?.header.revision;
    let mut all = store.watch(KeyRange::all()).from_revision(first).prev_kv().await?;
    let mut deletions = store.watch_with(Watch { no_put: true, ..Watch::new(KeyRange::all()) }).await?;
    store.txn().then(Op::put("a", "2")).then(Op::put("b", "3")).await?;
    store.delete("a").await?;
    for expected in ["created", "put a=1 ()", "put a=2 (a=1), put b=3 ()", "delete a= (a=2)"] {
        assert_eq!(told(&mut all).await, expected);
    }
    for expected in ["created", "delete a= ()"] {
        assert_eq!(told(&mut deletions).await, expected);
    }
    Ok(())
}

#[tokio::test]
async fn a_watch_cannot_start_beyond_the_next_revision() -> Result<(), Error> {
    let (store, _member) = start().await;
    let current = store.put("a", "1").await?.header.revision;

    for requested in [current + 2, u64::MAX] {
        // On a busy machine, the proof can come after the start.
        let watch = async { store.watch("a").from_revision(requested).await?.try_collect::<Vec<_>>().await };
        assert_eq!(watch.await, Err(Error::FutureRevision { requested, current }));
    }

    let mut next = store.watch("a").from_revision(current + 1).await?;
    store.put("a", "2").await?;
    assert_eq!([told(&mut next).await, told(&mut next).await], ["created", "put a=2 ()"]);
    Ok(())
}

#[tokio::test]
async fn progress_is_reported_at_a_valid_interval_and_not_at_zero() -> Result<(), Error> {
    let (store, _member) = start().await;
    let every = |millis| {
        store.watch_with(Watch {
            progress_interval: Some(Duration::from_millis(millis)),
            ..Watch::new("a".into())
        })
    };
    assert_refused(every(99).await, "invalid", "progress interval");
    let (mut often, mut never) = (every(100).await?, every(0).await?);
    assert_eq!([told(&mut often).await, told(&mut often).await], ["created", "progress"]);
    store.put("a", "1").await?;
    assert_eq!([told(&mut never).await, told(&mut never).await], ["created", "put a=1 ()"]);
    Ok(())
}

#[tokio::test]
async fn a_refusal_comes_from_the_call() -> Result<(), Error> {
    let (store, member) = start().await;
    let long = vec![b'k'; member.node.limits().key_bytes_max + 1];
    assert_refused(store.watch("").await, "invalid", "key is empty");
    assert_refused(store.watch(KeyRange::interval("b", Some("a".into()))).await, "invalid", "range is empty");
    assert_refused(store.watch(KeyRange::key(long)).await, "too_large", "limits.key_bytes_max");
    let mut open = Vec::new();
    for _ in 0..WATCHES_MAX {
        open.push(store.watch("a").await?);
    }
    assert_refused(store.watch("a").await, "overloaded", "limits.watches_max");
    Ok(())
}

#[tokio::test]
async fn compaction_is_reported_by_the_stream_which_then_ends() -> Result<(), Error> {
    let (store, _member) = start().await;
    let old = store.put("a", "1").await?.header.revision;
    let new = store.put("a", "2").await?.header.revision;
    let mut in_time = store.watch("a").from_revision(old).await?;
    store.compact(new, options()).await?;
    assert_eq!(told(&mut in_time).await, "created");
    let mut late = store.watch("a").from_revision(old).await?;
    assert_eq!(error(soon(late.try_next()).await), Error::Compacted { requested: old, compacted: new });
    assert!(soon(late.next()).await.is_none());
    Ok(())
}
