import ctypes
import gc
import os
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from unittest.mock import Mock

import pytest
from support import queued, until

import quorate


def test_threads_take_turns(store):
    def increment(_):
        with store.lock("counting") as lock:
            lock.put("counter", str(int(store.get("counter").value or 0) + 1))

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(increment, range(12)))
    assert store.get("counter").text == "12"


@pytest.mark.parametrize("wait", [0, 2])
def test_a_block_never_runs_without_its_lock(store, wait):
    store.lock("ledger").acquire()
    gc.collect()
    with pytest.raises(quorate.NotAcquired), store.lock("ledger", wait=wait):
        pytest.fail("the block ran")
    assert queued(store, "ledger") == 1


@pytest.mark.parametrize(("mode", "rival"), [({"shared": True}, {}), ({"permits": 2}, {"permits": 2})])
def test_a_lock_can_have_several_holders(client, mode, rival):
    with client.lock("pool", **mode), client.lock("pool", **mode), pytest.raises(quorate.NotAcquired):
        client.lock("pool", wait=0, **rival).acquire()


def test_a_lock_without_a_value_names_its_process_and_an_election_does_not(store):
    with store.lock("plain"), store.lock("named", value="backup"), store.elect("election"):
        values = [store.leader(name).kv.text for name in ("plain", "named", "election")]
    assert values == [f"{socket.gethostname()}:pid={os.getpid()}", "backup", ""]


def test_a_lost_lock_writes_nothing_and_fails_its_block(store):
    with pytest.raises(quorate.LockLost), store.lock("ledger") as lock:
        store.delete(lock.guard.owner_key)
        for late in (
            lambda: lock.put("balance", "0"),
            lambda: lock.txn(then=[quorate.Put("balance", "0")]),
            lambda: store.put("balance", "0", ttl=60, guards=[lock.guard]),
            lock.sleep,
        ):
            with pytest.raises(quorate.LockLost):
                late()
    assert not lock.held and not store.get("balance")


def test_an_overwritten_key_blocks_the_lock_until_its_block_ends(store):
    with store.lock("ledger") as lock:
        store.put("attached", "", lease=lock.lease)
        store.put(lock.guard.owner_key, "intruder")
        with pytest.raises(quorate.NotAcquired):
            store.lock("ledger", wait=0).acquire()
        lock.put("balance", "150")
    until(lambda: queued(store, "ledger") == 0)


def test_a_key_on_another_lease_is_given_up_before_a_rival_gets_the_lock(store):
    with pytest.raises(quorate.LockLost), store.lock("ledger") as lock:
        store.put("attached", "", lease=lock.lease)
        store.put(lock.guard.owner_key, "intruder", ttl=600)
        store.lock("ledger", wait=60).acquire()

        assert not lock.held
        with pytest.raises(quorate.LockLost):
            store.put("balance", "0", guards=[lock.guard])
    assert queued(store, "ledger") == 1


def test_a_loss_hides_no_other_exception(client):
    with pytest.raises(KeyError), client.lock("ledger") as lock:
        client.revoke(lock.lease)
        raise KeyError


def test_a_hung_interpreter_keeps_a_lock_unless_it_has_promised_progress(client):
    with client.lock("kept", ttl=4) as kept:
        limited = client.lock("limited", ttl=600, progress_timeout=1).acquire()
        ctypes.PyDLL(None).sleep(5)  # This holds the GIL.
        assert kept.held and not limited.held
    until(lambda: queued(client, "limited") == 0)


def test_progress_keeps_a_lock(client):
    with client.lock("ledger", progress_timeout=2) as lock:
        for _ in range(25):
            lock.sleep(0.1)
            lock.progress()
        assert lock.held


def test_a_leader_campaigns_again_after_a_loss(store):
    tokens = []

    def work(leadership):
        tokens.append(leadership.token)
        if len(tokens) == 1:
            store.revoke(leadership.lease)
            leadership.sleep()
        leadership.proclaim("ready")
        return store.leader("scheduler").text

    leaders = store.observe("scheduler")
    assert store.lead("scheduler", work, value="starting") == "ready"
    assert tokens[0] < tokens[1]
    assert [next(leaders).text for _ in range(6)] == [None, "starting", None, "starting", "ready", None]


@pytest.mark.parametrize(
    ("fail", "heals"),
    [
        (lambda store: store.get("key", revision=1), True),
        (lambda store: store.put("key", "", lease=1), True),
        (lambda store: store.put("key", "x" * 2**24), False),
        (lambda store: store.lock("scheduler", wait=0).acquire(), False),
        (Mock(side_effect=quorate.Unavailable("raised by the program")), True),
    ],
    ids=["compacted", "lease", "too large", "not acquired", "own"],
)
def test_a_leader_campaigns_again_only_after_an_error_that_can_heal(node, fail, heals):
    terms = []

    def work(leadership):
        terms.append(leadership)
        if len(terms) == 1:
            fail(node)

    node.put("key", "first")
    node.compact(node.put("key", "second").header.revision)
    with suppress(quorate.Invalid, quorate.NotAcquired):
        node.lead("scheduler", work)
    assert len(terms) == (2 if heals else 1)


def test_a_campaign_ends_after_its_wait(store):
    with store.elect("scheduler"), ThreadPoolExecutor() as pool:
        rival = pool.submit(store.lead, "scheduler", lambda _: pytest.fail("two leaders"), wait=2)
        assert isinstance(rival.exception(), quorate.NotAcquired)
    assert store.lead("scheduler", lambda _: "done", wait=60) == "done"


def test_closing_releases_locks_and_ends_campaigns(cluster, client):
    other = cluster.connect()
    lock = other.lock("scheduler", ttl=600).acquire()
    with ThreadPoolExecutor() as pool:
        campaign = pool.submit(other.lead, "scheduler", quorate.Leadership.sleep, ttl=600)
        until(lambda: queued(client, "scheduler") == 2)
        other.close()
    assert isinstance(campaign.exception(), quorate.Closed)
    assert not lock.held and queued(client, "scheduler") == 0


def test_closing_hands_no_lock_over_while_its_block_runs(cluster, client):
    other = cluster.connect()
    with pytest.raises(quorate.LockLost, match="store was closed"), other.lock("ledger", ttl=3) as lock:
        other.close()
        assert not lock.held
        with pytest.raises(quorate.NotAcquired):
            client.lock("ledger", wait=3).acquire()
    client.lock("ledger").acquire()


@pytest.mark.parametrize(
    ("cause", "options", "act"),
    [
        ("progress_timeout", {"progress_timeout": 0.1}, lambda *_: None),
        ("revoked", {}, lambda store, lock: store.revoke(lock.lease)),
        ("deleted", {}, lambda store, _: store.delete(quorate.Prefix("ledger/"))),
    ],
)
def test_a_loss_names_its_cause(node, caplog, cause, options, act):
    with pytest.raises(quorate.LockLost, match=cause), node.lock("ledger", **options) as lock:
        act(node, lock)
        lock.sleep()
    until(lambda: "a lock or lease" in caplog.text)
    assert cause == "progress_timeout" or "ledger" in caplog.text


def test_a_registered_key_comes_back_until_its_block_ends(store):
    with store.register("services/web", "here") as registration:
        assert registration.registered
        store.revoke(store.get("services/web").kv.lease)
        until(lambda: store.get("services/web").text == "here")
    assert not registration.registered and store.get("services/web").kv is None
