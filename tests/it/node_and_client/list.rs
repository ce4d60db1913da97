//! Streams, pages and counts of a range.

use futures::{StreamExt, TryStreamExt};
use quorate::{Error, KeyRange};

use super::start;
use crate::node_and_client::member::pairs;

#[tokio::test]
async fn pages_streams_and_counts_continue_after_any_key_in_both_directions() -> Result<(), Error> {
    let (store, _member) = start().await;
    for key in ["a", "b", "b1", "b2", "c"] {
        store.put(key, "").await?;
    }

    let range = || store.range(KeyRange::prefix("b"));
    for (request, expected) in [
        (range(), "b= b1= b2="),
        (range().after(""), "b= b1= b2="),
        (range().after("b"), "b1= b2="),
        (range().after("b2"), ""),
        (range().after("z"), ""),
        (range().descending().after("z"), "b2= b1= b="),
        (range().after("b2").descending(), "b1= b="),
        (range().descending().after("b"), ""),
        (store.range(KeyRange::all()).descending().after("b"), "a="),
    ] {
        let streamed: Vec<_> = request.clone().stream().await?.try_collect().await?;
        assert_eq!(pairs(&streamed), expected);
        assert_eq!(request.clone().count().await?, streamed.len() as u64);
        assert_eq!(request.clone().limit(1).stream().await?.count().await, streamed.len().min(1));
        assert_eq!(request.await?.result.kvs, streamed);
    }
    Ok(())
}

#[tokio::test]
async fn a_stream_is_longer_than_a_page_and_stays_at_its_revision() -> Result<(), Error> {
    let (store, _member) = start().await;
    for key in ["1", "2", "3", "4"] {
        store.put(key, vec![0; 900_000]).await?;
    }
    let page = store.range(KeyRange::all()).limit(4).await?;
    assert!(page.result.more);

    let up = store.range(KeyRange::all()).stream().await?;
    let down = store.range(KeyRange::all()).descending().stream().await?;
    store.delete(KeyRange::all()).await?;

    for (stream, expected) in [(up, b"1234"), (down, b"4321")] {
        assert_eq!(stream.revision(), page.header.revision);
        assert_eq!(stream.map_ok(|pair| pair.key[0]).try_collect::<Vec<_>>().await?, expected);
    }
    Ok(())
}

#[tokio::test]
async fn a_range_without_a_limit_is_whole_and_at_one_revision() -> Result<(), Error> {
    let (store, _member) = start().await;
    let text = "x".repeat(900_000);
    let mut revision = 0;
    for key in ["1", "2", "3", "4", "5"] {
        revision = store.typed().put(key, &text).await?.header.revision;
    }
    store.delete("5").await?;

    let range = || store.range(KeyRange::all());
    for (request, expected) in [
        (range(), "1234"),
        (range().descending(), "4321"),
        (range().revision(revision), "12345"),
        (range().revision(revision).after("1"), "2345"),
        (range().revision(revision).descending(), "54321"),
    ] {
        let result = request.await?.result;
        let keys: String = result.kvs.iter().map(|pair| char::from(pair.key[0])).collect();
        assert_eq!((keys.as_str(), result.count, result.more), (expected, expected.len() as u64, false));
    }

    let typed = store.typed::<String>().range(KeyRange::all()).await?;
    assert_eq!((typed.kvs.len(), typed.more), (4, false));
    Ok(())
}

#[tokio::test]
async fn a_typed_stream_reports_a_value_of_another_type_and_continues() -> Result<(), Error> {
    let (store, _member) = start().await;
    for (key, value) in [("a", "1"), ("b", "two"), ("c", "3")] {
        store.put(key, value).await?;
    }

    let numbers = store.typed::<u8>().range(KeyRange::all()).descending().stream().await?;
    let numbers: Vec<_> = numbers.map_ok(|pair| pair.value).map_err(|error| error.reason()).collect().await;
    assert_eq!(numbers, [Ok(3), Err("invalid"), Ok(1)]);
    assert_eq!(store.typed::<u8>().range(KeyRange::all()).after("a").count().await?, 2);
    Ok(())
}
