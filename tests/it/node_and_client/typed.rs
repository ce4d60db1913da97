//! `typed`.

use std::collections::BTreeMap;

use futures::StreamExt;
use quorate::{Compare, Error, KeyRange, Level};
use serde::{Deserialize, Serialize};

use super::start;
use crate::node_and_client::member::{LONG, assert_refused, next, pairs, soon};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Seat {
    row: u8,
}

#[tokio::test]
async fn typed_values_are_stored_as_json() -> Result<(), Error> {
    let (store, _member) = start().await;
    let seats = store.typed::<Seat>();
    let min_revision = seats.put("a", &Seat { row: 1 }).ttl(LONG).await?.header.revision;
    assert_eq!(store.get("a").await?.value(), Some(&r#"{"row":1}"#.into()));
    let read = seats.get("a").at(Level::Session { min_revision }).await?.kv.expect("the key");
    assert_eq!((read.value, read.mod_revision, read.lease != 0), (Seat { row: 1 }, min_revision, true));
    assert_eq!(seats.get("b").await?.into_value(), None);

    let move_back = |old: Option<Seat>| Seat { row: old.map_or(7, |seat| seat.row + 1) };
    assert_eq!(seats.update("b", move_back).await?.result, Seat { row: 7 });
    let moved = seats.try_update("a", |old| Ok::<_, Error>(Some(move_back(old)))).await?;
    assert_eq!(moved.map(|answer| answer.result), Some(Seat { row: 2 }));
    assert_eq!(seats.try_update("c", Ok::<_, Error>).await?, None);

    let page = seats.range(KeyRange::all()).limit(1).await?;
    assert_eq!((&page.kvs[0].value, page.kvs.len(), page.count, page.more), (&Seat { row: 2 }, 1, 2, true));
    Ok(())
}

#[tokio::test]
async fn a_transaction_puts_a_typed_value() -> Result<(), Error> {
    let (store, _member) = start().await;
    let seats = store.typed::<Seat>();
    for (row, is_free) in [(1, true), (2, false)] {
        let booked = store.txn().when(Compare::missing("a")).then(seats.put_op("a", &Seat { row })?).await?;
        assert_eq!(booked.result.succeeded, is_free);
    }
    assert_eq!(seats.get("a").await?.into_value(), Some(Seat { row: 1 }));

    let no_json = store.typed().put_op("map", &BTreeMap::from([((1, 2), 3)]));
    assert_refused(no_json, "invalid", "\"map\"");
    Ok(())
}

#[tokio::test]
async fn errors_name_the_key_and_nothing_is_overwritten() -> Result<(), Error> {
    let (store, _member) = start().await;
    let seats = store.typed::<Seat>();
    store.put("bad", "7").await?;
    let text = "key \"bad\" at revision 2 is not JSON for ";
    assert_refused(seats.get("bad").await, "invalid", text);
    assert_refused(seats.range(KeyRange::all()).await, "invalid", text);
    assert_refused(seats.update("bad", |_| Seat { row: 1 }).await, "invalid", text);
    assert_refused(seats.try_update("bad", Ok).await, "invalid", text);

    // The keys of a JSON object cannot be tuples.
    let (maps, map) = (store.typed(), BTreeMap::from([((1, 2), 3)]));
    let text = "for key \"map\" cannot be written";
    assert_refused(maps.put("map", &map).await, "invalid", text);
    assert_refused(maps.put("map", &map).ttl(LONG).await, "invalid", text);
    assert_refused(maps.update("map", |_| map.clone()).await, "invalid", text);
    assert_eq!(pairs(&store.range(KeyRange::all()).await?.result.kvs), "bad=7");
    Ok(())
}

#[tokio::test]
async fn a_watch_decodes_its_events_and_continues_after_a_bad_value() -> Result<(), Error> {
    let (store, _member) = start().await;
    let numbers = store.typed::<u8>();
    let first = numbers.put("a", &1).await?.header.revision;
    store.put("bad", "x").await?;
    store.delete("a").await?;
    let mut events = numbers.watch(KeyRange::all()).from_revision(first).prev_kv().await?;
    let put = next(&mut events).await;
    assert_eq!((put.key, put.revision, put.value, put.prev_value), ("a".into(), first, Some(1), None));
    assert_refused(soon(events.next()).await.expect("an item"), "invalid", "key \"bad\"");
    let deletion = next(&mut events).await;
    assert_eq!((deletion.revision, deletion.value, deletion.prev_value), (first + 2, None, Some(1)));
    Ok(())
}

#[tokio::test]
async fn a_mirror_reports_a_bad_value_and_keeps_following() -> Result<(), Error> {
    let (store, _member) = start().await;
    let numbers = store.typed::<u8>();
    store.put("n/bad", "x").await?;
    numbers.put("n/good", &1).await?;

    let mut mirror = numbers.mirror("n/").await?;
    let first = mirror.snapshot();
    assert_eq!((first.value("n/good")?, first.value("n/missing")?), (Some(1), None));
    assert_refused(first.value("n/bad"), "invalid", "key \"n/bad\"");
    assert_eq!(Vec::from_iter(first.iter().map(|pair| Some(pair.ok()?.value))), [None, Some(1)]);

    numbers.put("n/bad", &2).await?;
    assert_eq!(soon(mirror.changed()).await?.value("n/bad")?, Some(2));
    Ok(())
}

#[tokio::test]
async fn floats_are_read_as_they_were_written() -> Result<(), Error> {
    let (store, _member) = start().await;
    let (floats, written) = (store.typed::<Vec<f64>>(), (1..100).map(|n| 1.0 / f64::from(n)).collect());
    floats.put("fractions", &written).await?;
    assert_eq!(floats.get("fractions").await?.into_value(), Some(written));
    Ok(())
}
