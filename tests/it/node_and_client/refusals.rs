//! Requests that are refused before they have any effect.

use std::time::Duration;

use quorate::{
    CallOptions, Error, Grant, Guard, KeyRange, KvApi, LeaseApi, Level, MemberChange, Op, Route, Scan, Txn,
};

use super::start;
use crate::{
    node_and_client::member::{LONG, assert_refused, options},
    support::idle_time,
};

#[tokio::test]
async fn every_call_checks_its_options() -> Result<(), Error> {
    let (store, _member) = start().await;
    let with_id = |id: &str| CallOptions { request_id: Some(id.into()), ..options() };
    for (how, reason, text) in [
        (with_id(""), "invalid", "request id"),
        (with_id("two\nlines"), "invalid", "request id"),
        (with_id(&"x".repeat(65)), "too_large", "request id"),
        (CallOptions { timeout: Some(Duration::ZERO), ..options() }, "deadline", "the call to start"),
    ] {
        let (how, level) = (|| how.clone(), Level::Eventual.into());
        let scan = Scan { keys: KeyRange::all(), revision: 0, keys_only: false };
        let put = quorate::Put { key: "a".into(), ..Default::default() };
        let delete = quorate::Delete { keys: KeyRange::all(), prev_kv: false };
        assert_refused(store.range_with(quorate::Range::new("a".into()), level, how()).await, reason, text);
        assert_refused(store.scan(scan, level, how()).await, reason, text);
        assert_refused(store.backup(level, how()).await, reason, text);
        assert_refused(store.put_with(put, how()).await, reason, text);
        assert_refused(store.delete_with(delete, how()).await, reason, text);
        assert_refused(store.txn_with(Txn::default(), how()).await, reason, text);
        assert_refused(store.compact(1, how()).await, reason, text);
        assert_refused(store.grant(Grant { id: 0, ttl: LONG, session: false }, how()).await, reason, text);
        assert_refused(store.revoke(7, how()).await, reason, text);
        assert_refused(store.keep_alive(7, how()).await, reason, text);
        assert_refused(store.time_to_live(7, None, how()).await, reason, text);
        assert_refused(store.leases(0, 0, how()).await, reason, text);
        assert_refused(store.change_members(MemberChange::Remove(7), false, how()).await, reason, text);
    }
    assert_eq!(store.get("a").timeout(Duration::MAX).await?.kv, None);
    Ok(())
}

#[tokio::test]
async fn bad_keys_and_values_are_refused() {
    let (store, member) = start().await;
    let limits = member.node.limits();
    let (long, backwards) = (vec![b'k'; limits.key_bytes_max + 1], KeyRange::interval("b", Some("a".into())));
    assert_refused(store.get("").await, "invalid", "key is empty");
    assert_refused(store.put("", "1").await, "invalid", "key is empty");
    assert_refused(store.delete("").await, "invalid", "key is empty");
    assert_refused(store.range(backwards.clone()).await, "invalid", "range is empty");
    assert_refused(store.delete(backwards).await, "invalid", "range is empty");
    assert_refused(store.get(long.clone()).await, "too_large", "limits.key_bytes_max");
    assert_refused(store.put(long, "1").await, "too_large", "limits.key_bytes_max");
    let value = |bytes: usize| store.put("a", vec![0; bytes + 1]);
    assert_refused(value(limits.value_bytes_max).await, "too_large", "limits.value_bytes_max");
    assert_refused(value(2 * limits.request_bytes_max).await, "too_large", "bytes_max");
    let guard = Guard { owner_key: "lock".into(), fencing_token: 0 };
    assert_refused(store.put("a", "1").guarded(guard).await, "invalid", "fencing_token is 0");
}

#[tokio::test]
async fn bad_transactions_are_refused() {
    let (store, member) = start().await;
    let limits = member.node.limits();
    let run = |then_ops| store.txn_with(Txn { then_ops, ..Txn::default() }, options());
    let nested =
        |depth| (0..depth).fold(Vec::new(), |then_ops, _| vec![Op::Txn(Txn { then_ops, ..Txn::default() })]);
    assert_refused(run(vec![Op::put("a", "1"), Op::put("a", "2")]).await, "invalid", "put twice");
    assert_refused(run(vec![Op::get("a"); limits.txn_ops_max + 1]).await, "too_large", "txn_ops_max");
    assert_refused(run(nested(limits.txn_depth_max)).await, "too_large", "txn_depth_max");
    let large = |key| Op::put(key, vec![0; limits.value_bytes_max]);
    assert_refused(run(vec![large("a"), large("b")]).await, "too_large", "request_bytes_max");
}

#[tokio::test]
async fn a_consistency_that_cannot_be_met_is_refused() {
    // A client retries until its deadline, and must have the refusal by then.
    idle_time::start();
    let (store, _member) = start().await;
    let get = || store.get("a").timeout(Duration::from_secs(1));
    for max_age in [Duration::ZERO, Duration::from_micros(999)] {
        assert_refused(get().at(Level::Bounded { max_age }).await, "invalid", "at least 1");
    }
    assert_refused(get().route(Route::Member(0)).await, "invalid", "0");
    assert_refused(get().route(Route::Follower).await, "wrong_route", "member 1 is leader");
}
