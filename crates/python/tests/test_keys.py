import pickle
from typing import get_args

import pytest
from support import until

import quorate
from quorate import Compare, Delete, Get, Interval, KeyValue, Prefix, Put


def test_values_keep_their_bytes_and_their_history(store):
    assert not store.get("käse")
    first = store.put("käse", "grüß").header.revision
    assert store.put("käse".encode(), b"\xff\0", prev_kv=True).prev_kv.value == "grüß".encode()
    assert store.get("käse").kv == KeyValue("käse".encode(), b"\xff\0", first, first + 1, 2, 0)
    assert store.get("käse", revision=first).text == "grüß"
    store.compact(first + 1)
    with pytest.raises(quorate.Compacted) as compacted:
        store.get("käse", revision=first)
    assert (compacted.value.revision, compacted.value.limit, compacted.value.retry_after) == (first + 1, None, None)


def test_ranges_say_when_they_are_cut(store):
    store.txn(then=[Put(key, "value") for key in ("a/1", "a/2", "a/3", "b")])
    page = store.range(Prefix("a/"), limit=2, descending=True, keys_only=True)
    assert ([(kv.key, kv.value) for kv in page.kvs], page.count, page.more) == ([(b"a/3", b""), (b"a/2", b"")], 3, True)
    assert store.delete(Interval("a/2", "b")).deleted == 2
    assert [kv.key for kv in store.delete(Interval("a"), prev_kv=True).prev_kvs] == [b"a/1", b"b"]


def test_every_level_comes_with_evidence(store):
    revision = store.put("key", "value").header.revision
    needs = {"bounded": {"max_age": 30}, "session": {"min_revision": revision}}
    for level in get_args(quorate.Level):
        answer = store.get("key", consistency=level, route="leader", **needs.get(level, {}))
        assert (answer.text, answer.evidence.level_asked, answer.evidence.role) == ("value", level, "leader")
    assert store.get("key", consistency="leader-lease").evidence.level_asked == "lease"
    evidence = store.get("key", route=1).evidence
    assert (evidence.served_by, evidence.mechanism) == (1, "read_index")


def test_a_transaction_runs_one_branch(store):
    assert store.txn([Compare.missing("seat")], [Put("seat", "ann")])
    taken = store.txn([Compare.missing("seat")], [Put("seat", "bob")], [Get("seat")])
    assert not taken and taken.results[0].kvs[0].value == b"ann"
    conditions = [Compare.exists("seat"), Compare.value("seat", "ann"), Compare("seat", "version", "<", 2)]
    assert store.txn(conditions, [Delete("seat")]).results == [quorate.DeleteResult(1, [])]


def test_a_watch_sees_a_key_expire(store):
    with store.watch(Prefix("a/"), prev_kv=True) as events:
        with pytest.raises(TimeoutError):
            events.next(timeout=0.01)
        store.put("a/1", "brief", ttl=0.5)
        put, expired = next(events), next(events)
    assert (put.deleted, expired.deleted, expired.prev_kv) == (False, True, put.kv)
    assert list(events) == []
    assert next(store.watch("a/1", from_revision=put.kv.mod_revision)) == put


def test_keys_end_with_their_lease(store):
    granted = store.grant(60)
    store.put("key", "value", lease=granted)
    assert (store.keep_alive(granted), store.time_to_live(granted).key_count, store.revoke(granted)) == (60, 1, 1)
    with store.lease() as lease:
        store.put("key", "value", lease=lease.id)
    assert not store.get("key")
    with pytest.raises(quorate.LeaseNotFound), store.lease(ttl=3) as lease:
        store.revoke(lease.id)
        until(lambda: not lease.held)


@pytest.mark.parametrize(
    ("call", "kind", "message"),
    [
        (lambda store: store.put("key", 1), TypeError, "expected str or bytes, not int"),
        (lambda store: store.put("key", "", guards=["lock"]), TypeError, "lock.guard"),
        (lambda store: store.put("", ""), quorate.Invalid, "empty"),
        (lambda store: store.put("key", bytes(1_600_000)), quorate.Invalid, "bytes_max"),
        (lambda store: store.get("key", consistency="strong"), quorate.Invalid, "use linearizable"),
        (lambda store: store.get("key", consistency="follower"), quorate.Invalid, "with the route follower"),
        (lambda store: store.get("key", consistency="bounded"), quorate.Invalid, "needs max_age"),
        (lambda store: store.get("key", max_age=1), quorate.Invalid, "no other takes"),
        (lambda store: store.get("key", timeout=float("nan")), quorate.Invalid, "0 or more"),
        (lambda store: store.txn([Put("key", "")]), TypeError, "expected Compare, not Put"),
        (lambda store: store.txn([Compare("key", "value", "=", "")]), quorate.Invalid, "not an operator"),
        (lambda store: store.lock("name", ttl="10s").acquire(), TypeError, "seconds"),
        (lambda store: store.lock("name", ttl=0).acquire(), quorate.Invalid, "lease_ttl_min"),
        (lambda store: store.lock("name").put("key", ""), RuntimeError, "not been acquired"),
        (lambda _: quorate.Node("data"), TypeError, "Node.start"),
        (lambda _: quorate.connect(""), quorate.Invalid, "no endpoints"),
        (lambda _: quorate.connect([], user="ann"), quorate.Invalid, "both user and password"),
    ],
)
def test_a_mistake_is_named(client, call, kind, message):
    with pytest.raises(kind, match=message):
        call(client)


def test_a_closed_store_raises_an_error_that_can_cross_processes(store):
    events = store.watch("key")
    store.close()
    assert list(events) == []
    with pytest.raises(quorate.Closed) as raised:
        store.put("key", "value")
    assert pickle.loads(pickle.dumps(raised.value)).reason == "closed"


def test_a_watch_with_another_clusters_id_is_refused(store):
    header = store.put("k", "v").header
    with store.watch("k", from_revision=header.revision, cluster_id=header.cluster_id) as events:
        assert events.next(timeout=30).kv.value == b"v"
    with pytest.raises(quorate.Error) as refused:
        store.watch("k", from_revision=header.revision, cluster_id=header.cluster_id ^ 1)
    assert refused.value.reason == "wrong_cluster"
