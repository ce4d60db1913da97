//! `get`, `range`, `put`, `delete`, `txn` and `compact`.

use quorate::{
    CallOptions, Compare, Error, Grant, KeyRange, KvApi, LeaseApi, Level, Op, OpResult, Put, Range, Route,
    SessionSeq, SortBy,
};

use super::start;
use crate::node_and_client::member::{LONG, assert_refused, error, options, pairs};

#[tokio::test]
async fn a_write_is_read_at_every_level() -> Result<(), Error> {
    let (store, _member) = start().await;
    let written = store.put("a", "1").request_id("write-1").await?;
    assert_eq!((&*written.header.request_id, written.result), ("write-1", None));
    assert_eq!(written.write.log_index, written.header.applied_index);
    let min_revision = written.header.revision;
    for level in [
        Level::Linearizable,
        Level::Log,
        Level::Lease,
        Level::LeaseOrIndex,
        Level::LeaderLocal,
        Level::Bounded { max_age: LONG },
        Level::Session { min_revision },
        Level::Eventual,
    ] {
        let answer = store.get("a").at(level).request_id("read-1").await?;
        assert_eq!((pairs(&answer.kv), answer.evidence.level_asked), ("a=1".into(), level));
        assert_eq!((answer.header.revision, &*answer.header.request_id), (min_revision, "read-1"));
    }
    for route in [Route::Any, Route::Nearest, Route::Leader, Route::Member(1)] {
        assert_eq!(store.get("missing").route(route).await?.kv, None);
    }
    Ok(())
}

#[tokio::test]
async fn ranges_are_cut_sorted_and_counted() -> Result<(), Error> {
    let (store, _member) = start().await;
    for (key, value) in [("b", "1"), ("a", "2"), ("c", "3")] {
        store.put(key, value).await?;
    }
    let cut = store.range(KeyRange::all()).limit(2).await?.result;
    assert_eq!((pairs(&cut.kvs), cut.count, cut.more), ("a=2 b=1".into(), 3, true));
    assert_eq!(pairs(&store.range(KeyRange::all()).keys_only().await?.result.kvs), "a= b= c=");
    let read = |range| store.range_with(range, Level::Linearizable.into(), options());
    let newest = Range { sort_by: SortBy::CreateRevision, descending: true, ..Range::new(KeyRange::all()) };
    assert_eq!(pairs(&read(newest).await?.result.kvs), "c=3 a=2 b=1");
    let counted = read(Range { count_only: true, ..Range::new(KeyRange::all()) }).await?.result;
    assert_eq!((counted.kvs.len(), counted.count), (0, 3));
    Ok(())
}

#[tokio::test]
async fn writes_return_what_they_replace() -> Result<(), Error> {
    let (store, _member) = start().await;
    store.put("a", "1").await?;
    assert_eq!(pairs(&store.put("a", "2").prev_kv().await?.result), "a=1");
    let deleted = store.delete(KeyRange::all()).prev_kv().await?.result;
    assert_eq!((deleted.deleted, pairs(&deleted.prev_kvs)), (1, "a=2".into()));
    assert_eq!(store.delete("a").await?.result.deleted, 0);
    Ok(())
}

#[tokio::test]
async fn a_transaction_takes_one_branch() -> Result<(), Error> {
    let (store, _member) = start().await;
    let claim = || store.txn().when(Compare::missing("a")).then(Op::put("a", "1")).or_else(Op::get("a"));
    let first = claim().await?.result;
    assert_eq!((first.succeeded, first.results), (true, vec![OpResult::Put(None)]));
    let second = claim().await?.result;
    assert!(!second.succeeded);
    assert!(
        matches!(&second.results[..], [OpResult::Range(read)] if pairs(&read.kvs) == "a=1"),
        "{second:?}"
    );
    assert!(store.txn().await?.result.succeeded);
    Ok(())
}

#[tokio::test]
async fn old_revisions_are_read_until_they_are_compacted() -> Result<(), Error> {
    let (store, _member) = start().await;
    let old = store.put("a", "1").await?.header.revision;
    let new = store.put("a", "2").await?.header.revision;
    assert_eq!(pairs(&store.get("a").revision(old).await?.kv), "a=1");
    store.compact(new, options()).await?;
    assert_eq!(
        error(store.get("a").revision(old).await),
        Error::Compacted { requested: old, compacted: new }
    );
    let future = Error::FutureRevision { requested: new + 1, current: new };
    assert_eq!(error(store.get("a").revision(new + 1).await), future);
    assert_eq!(error(store.compact(new + 1, options()).await), future);
    assert_refused(store.compact(0, options()).await, "invalid", "revision 0");
    Ok(())
}

#[tokio::test]
async fn a_write_in_the_session_of_the_caller_is_applied_once() -> Result<(), Error> {
    let (store, member) = start().await;
    let id = member.node.grant(Grant { id: 0, ttl: LONG, session: true }, options()).await?.result.id;
    let put = |id, seq| {
        let options = CallOptions { session: Some(SessionSeq { id, seq, ack_below: seq }), ..options() };
        store.put_with(Put { key: "a".into(), ..Put::default() }, options)
    };
    let (first, again) = (put(id, 1).await?, put(id, 1).await?);
    assert_eq!((again.header.revision, again.write.deduplicated), (first.header.revision, true));
    put(id, 2).await?;
    assert_eq!(error(put(id, 1).await), Error::SessionSeq { seq: 1, acknowledged_below: 2 });
    assert_refused(put(id, 0).await, "invalid", "seq is 0");
    store.revoke(id, options()).await?;
    assert_eq!(error(put(id, 3).await), Error::SessionExpired(id));
    Ok(())
}

#[tokio::test]
async fn keys_and_values_can_be_borrowed() -> Result<(), Error> {
    let (store, _member) = start().await;
    let owned = String::from("key");
    let (key, text, raw): (&String, &str, &[u8]) = (&owned, &owned, owned.as_bytes());

    store.put(key, raw).await?;
    store.update(text, |_| text).await?;
    store.update_many([key], |_| Ok::<_, Error>([Some(raw)])).await?;
    assert!(store.txn().when(Compare::value(raw, key)).then(Op::put(text, *b"1")).await?.result.succeeded);
    assert_eq!(store.get(key).await?.text()?, Some("1"));
    assert_eq!(store.typed::<u8>().get(text).await?.into_value(), Some(1));
    assert_eq!(store.range(KeyRange::prefix(text)).after(raw).count().await?, 0);

    store.elect(text).value(key).await?.proclaim(raw).await?;
    assert_eq!(store.delete(key).await?.result.deleted, 1);
    Ok(())
}

#[tokio::test]
async fn evidence_is_displayed_in_one_line() -> Result<(), Error> {
    let (store, _member) = start().await;
    let mut evidence = store.get("a").await?.evidence;

    evidence.staleness_bound = Some(std::time::Duration::from_micros(1500));
    let proved = "linearizable read by member 1 (leader), proved by read_index, at most 1.5ms stale";
    assert_eq!(evidence.to_string(), proved);

    evidence = store.get("a").at(Level::Eventual).await?.evidence;
    evidence.staleness_bound = None;
    assert_eq!(evidence.to_string(), "eventual read by member 1 (leader)");
    Ok(())
}

#[tokio::test]
async fn a_get_beyond_the_size_of_a_response_has_the_value_that_it_saw() -> Result<(), Error> {
    let (store, _member) = start().await;
    let large = vec![b'x'; 1 << 20];
    for key in ["1", "2", "3", "4", "kept", "replaced", "deleted"] {
        store
            .put(key, if key.len() == 1 { large.clone() } else { [key.as_bytes(), &large].concat() })
            .await?;
    }

    // The first four gets fill the response.
    let get = Op::get;
    let ops = [
        [get("1"), get("2"), get("3"), get("4"), get("kept"), get("missing")],
        [
            get("replaced"),
            Op::put("replaced", "new"),
            get("replaced"),
            get("deleted"),
            Op::delete("deleted"),
            get("deleted"),
        ],
    ];
    let answer = ops.into_iter().flatten().fold(store.txn(), |txn, op| txn.then(op)).await?;

    let seen = answer.result.results[4..].iter().filter_map(|result| match result {
        quorate::OpResult::Range(range) => Some(range.kvs.first().map(|kv| kv.value.slice(..3))),
        _ => None,
    });
    let expected = [Some("kep"), None, Some("rep"), Some("new"), Some("del"), None];
    assert_eq!(Vec::from_iter(seen), expected.map(|value| value.map(quorate::Bytes::from)));
    Ok(())
}
