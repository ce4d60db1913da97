import pytest
from support import in_loop

import quorate
from quorate import Prefix
from quorate.testing import Cluster


def fill(store, count):
    keys = [b"big/%02d" % number for number in range(count)]
    for key in keys:
        store.put(key, b"x" * 300_000)
    return keys


def test_a_range_without_a_limit_returns_all_pages(store):
    keys = fill(store, 16)
    for descending in (False, True):
        answer = store.range(Prefix("big/"), descending=descending)
        assert ([kv.key for kv in answer.kvs], answer.more) == (sorted(keys, reverse=descending), False)


def test_a_scan_reads_more_than_a_page_at_one_revision(store):
    keys = fill(store, 16)
    assert store.range(Prefix("big/"), limit=len(keys)).more
    scan = store.scan(Prefix("big/"))
    deleted = store.delete(Prefix("big/")).header.revision
    assert [kv.key for kv in scan] == keys and list(scan) == []
    assert scan.revision < deleted and list(store.scan(Prefix("big/"))) == []
    earlier = store.scan(Prefix("big/"), revision=scan.revision, keys_only=True)
    assert [(kv.key, kv.value) for kv in earlier] == [(key, b"") for key in keys]


def test_a_scan_that_is_cut_short_raises(node):
    fill(node, 3)
    scan = node.scan(Prefix("big/"))
    next(scan)
    node.close()
    with pytest.raises(quorate.Closed, match="incomplete"):
        list(scan)


def test_scans_that_nobody_reads_stall_no_other_call():
    with Cluster() as cluster, cluster.connect(timeout=30) as client:
        keys = fill(client, 48)
        unread = [client.scan(Prefix("big/")) for _ in range(12)]
        for scan in unread:
            assert len([client.put("progress", kv.key) for kv in scan]) == len(keys)


@in_loop
async def test_a_scan_under_asyncio(cluster, client):
    keys = fill(client, 3)
    async with cluster.connect_async(timeout=30) as store, await store.scan(Prefix("big/")) as scan:
        assert [kv.key async for kv in scan] == keys
