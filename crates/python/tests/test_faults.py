import os
import time
from pathlib import Path

import pytest
from support import until

import quorate


def test_an_isolated_member_serves_only_weak_reads(quorate_cluster):
    store = quorate_cluster.connect(timeout=10)
    store.put("key", "old")
    isolated = quorate_cluster.isolate("leader")
    assert quorate_cluster.leader() != isolated
    store.put("key", "new")
    assert store.get("key", consistency="eventual", route=isolated).text == "old"
    with pytest.raises(quorate.Unavailable):
        store.get("key", route=isolated, timeout=0.5)
    quorate_cluster.heal()
    assert store.get("key", route=isolated).text == "new"


def test_without_answers_a_write_is_unknown_and_a_lock_is_lost(quorate_cluster):
    store = quorate_cluster.connect()
    lock = store.lock("ledger", ttl=2).acquire()
    for member in (1, 2, 3):
        quorate_cluster.pause(member)
    with pytest.raises(quorate.UnknownOutcome) as raised:
        store.put("key", "value", timeout=0.5)
    assert not raised.value.retryable
    with pytest.raises(quorate.LockLost, match="could not be renewed"):
        lock.sleep()


@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_a_wait_ends_on_time_in_an_outage(quorate_cluster, fault):
    store = quorate_cluster.connect()
    store.put("key", "value")
    for member in (1, 2, 3):
        getattr(quorate_cluster, fault)(member)
    began = time.monotonic()
    with pytest.raises(quorate.UnknownOutcome if fault == "pause" else (quorate.Unavailable, quorate.UnknownOutcome)):
        store.lock("ledger", wait=2).acquire()
    assert time.monotonic() - began < 3


def test_a_cluster_ends_with_a_killed_test(python):
    source = "from quorate.testing import Cluster; it = Cluster(); input(it.env['QUORATE_CLUSTER_DIR'] + '\\n')"
    test = python(source, os.environ)
    directory = Path(test.stdout.readline().strip())
    assert (directory / "node-1").exists()
    test.kill()
    until(lambda: not directory.exists())
