"""A watch misses nothing, and is never silently deaf."""

import time

from harness.table import row
from harness.waiting import PATIENCE, eventually


@row()
def late_loop(cluster, library):
    """A watch from 0 has every change after its call, even if its loop begins later. It lacks the client's earlier write."""
    client = library.connect()
    client.do("put", key=f"{library}/own")
    watch = client.watch(f"{library}/", delay=1)
    cluster.put(f"{library}/early")

    def has_reported():
        cluster.put(f"{library}/late")
        return watch.items or watch.done()

    eventually(has_reported, "the watch has reported a change")
    assert watch.items[:1] == [f"{library}/early"], f"the watch has reported {watch.items}"


@row(size=3)
def hanging_endpoint(cluster, library):
    """A watch starts while its first endpoint hangs. It misses no change after its documented start."""
    victim = yield cluster.follower
    client = library.connect(sorted(cluster.endpoints, key=lambda endpoint: endpoint != cluster.endpoint(victim)))
    client.do("get", key="key", level="eventual")

    yield lambda: cluster.inflict("paused", victim)
    watch = client.watch(f"{library}/")
    keys = [f"{library}/{number}" for number in range(3)]
    for key in keys:
        cluster.put(key)

    watch.wait_for_items(lambda seen: keys[-1] in seen, "the watch has the last change")
    assert watch.items == keys, f"the watch has reported {watch.items}"


@row(size=3, long=True)
def own_write(cluster, library):
    """A watch without a start does not report the client's earlier write, even if its member lags."""
    laggard = yield cluster.follower
    endpoints = sorted(cluster.endpoints, key=lambda endpoint: endpoint != cluster.endpoint(laggard))
    # A client may pick its member at random, so each one is another chance to go wrong.
    clients = [library.connect(endpoints) for _ in range(4)]
    for client in clients:
        client.do("get", key="key", level="eventual")

    yield lambda: cluster.inflict("cut_off", laggard)
    watches = []
    for number, client in enumerate(clients):
        client.do("put", key=f"{library}/{number}/own")
        watches.append(client.watch(f"{library}/{number}/", start=0))

    yield cluster.network.heal

    def have_reported():
        cluster.put_all([f"{library}/{number}/later" for number in range(len(clients))])
        return all(watch.items for watch in watches)

    eventually(have_reported, "each watch has reported a change")
    assert all(watch.items[0].endswith("later") for watch in watches), "a watch has reported its client's earlier write"


@row(size=3, long=True)
def start_without_quorum(cluster, library):
    """A watch from 0 starts on the only member left, which lacks the client's last write. It reports just the later ones."""
    laggard = yield cluster.follower
    client = library.connect()
    client.do("get", key="key")

    yield lambda: cluster.inflict("cut_off", laggard)
    client.do("put", key=f"{library}/own")

    yield lambda: cluster.inflict("killed", *set(cluster.ids) - {laggard})
    watch = client.watch(f"{library}/")

    yield lambda: (cluster.network.heal(), cluster.start_all())
    cluster.put(f"{library}/later")
    watch.wait_for_items(bool, "the watch has reported a change")
    assert watch.items[0] == f"{library}/later", f"the watch has reported {watch.items}"


@row()
def future_revision(cluster, library):
    """A watch from beyond the cluster's next revision, as after a rebuild, fails. One from the next revision works."""
    revision = yield lambda: cluster.put("key")
    client = library.connect()
    beyond = client.begin("watch", key=f"{library}/", revision=revision + 1000)
    watch = client.watch(f"{library}/", start=revision + 1)
    assert beyond.reason(PATIENCE) == "future_revision", f"the watch has ended with {beyond.failure()}"

    # That revision must not become the minimum of later reads.
    for level in "session", "eventual":
        client.do("get", key="key", level=level)

    cluster.put(f"{library}/key")
    watch.wait_for_items(bool, "the watch from the next revision has the change")


@row(long=True)
def rebuilt_cluster(cluster, library):
    """The cluster starts again from empty disks. An open watch fails, and names the cause."""
    watch = library.connect().watch(f"{library}/")
    cluster.put(f"{library}/old")
    watch.wait_for_items(bool, "the watch has the change")

    yield cluster.rebuild
    assert watch.reason(PATIENCE) == "wrong_cluster", f"the watch has ended with {watch.failure()}"


@row(size=3, long=True)
def lost_quorum(cluster, library):
    """A program that follows keys can tell when the cluster has lost its quorum, and when it is back."""
    contact = library.connect().begin("mirror", key=f"{library}/")
    contact.wait_for_items(lambda states: states[-1:] == [True], "the mirror is in contact")

    yield cluster.lose_quorum
    contact.wait_for_items(lambda states: not states[-1], "the mirror is out of contact")

    yield cluster.start_all
    contact.wait_for_items(lambda states: states[-1], "the mirror is in contact again")


@row(long=True)
def quiet_key(cluster, library):
    """Other keys change, old history is compacted, and the member restarts. A watch on a quiet key continues."""
    watch = library.connect().watch(f"{library}/")
    revision = yield lambda: [cluster.put("other") for _ in range(5)][-1]
    # Members keep at least the last 10 s of history, even when they run out of space.
    time.sleep(11)

    yield lambda: (cluster.ask("kv/compaction", revision=revision), cluster.restart_in_turn())
    cluster.put(f"{library}/key")
    watch.wait_for_items(bool, "the watch has the change")


@row()
def previous_values(cluster, library):
    """On request, the event of an overwrite or a deletion has the previous value. Other watches get none."""
    key, client = f"{library}/key", library.connect()
    plain, detailed = client.watch(f"{library}/"), client.watch(f"{library}/", previous=True)
    cluster.put(key, "first")
    cluster.put(key, "second")
    cluster.delete(key)

    for watch, expected in (plain, [key] * 3), (detailed, [key, [key, "first"], [key, "second"]]):
        watch.wait_for_items(lambda events: len(events) >= 3, "the watch has all changes")
        assert watch.items == expected, f"the watch has reported {watch.items}"


@row()
def observer(cluster, library):
    """An observer reports each leader with its token and value, a new value, and an election without a leader."""
    name = f"elections/{library}"
    leases = [cluster.enqueue(name) for _ in range(2)]
    first, second = (int(pair["create_revision"]) for pair in cluster.pairs(f"{name}/"))
    leaders = library.connect().begin("observe", key=name)

    def expect(leader):
        leaders.wait_for_items(lambda seen: seen[-1:] == [leader], f"the observer reports {leader}")

    expect([first, "x"])
    cluster.put(f"{name}/{leases[0]:x}", "moved", leases[0])
    expect([first, "moved"])
    cluster.revoke(leases[0])
    expect([second, "x"])
    cluster.revoke(leases[1])
    expect(None)


def expect_copy(mirror, *keys):
    pairs = [[key, "x"] for key in keys]
    mirror.wait_for_items(lambda copies: copies[-1:] == [pairs], f"the mirror has exactly {keys}")


@row(long=True)
def compacted_mirror(cluster, library):
    """A mirror misses changes, which are then compacted. It reads its keys again, and follows later changes."""
    old, new, later = (f"{library}/{number}" for number in range(3))
    cluster.put(old)
    client = library.connect()
    mirror = client.begin("snapshots", key=f"{library}/")
    expect_copy(mirror, old)

    client.pause()
    yield lambda: (cluster.inflict("killed", *cluster.ids), cluster.start_all())
    cluster.delete(old)
    cluster.put(new)
    yield cluster.compact
    client.resume()

    expect_copy(mirror, new)
    cluster.put(later)
    expect_copy(mirror, new, later)


@row(long=True)
def rolled_back_cluster(cluster, library):
    """The members return to an older copy of their disks. A mirror and a waiter read their keys again, and continue."""
    name, client = f"locks/{library}", library.connect()
    rivals = [cluster.enqueue(name) for _ in range(2)]
    waiter = client.begin_lock(name, ttl=300)
    eventually(lambda: cluster.count(f"{name}/") == 3, "the waiter is in the queue")

    yield cluster.copy_disks
    yield lambda: [cluster.put("other") for _ in range(50)]
    cluster.revoke(rivals[1])
    cluster.put(f"{library}/lost")
    mirror = client.begin("snapshots", key=f"{library}/")
    expect_copy(mirror, f"{library}/lost")
    # Nothing shows when the waiter has begun to watch its new predecessor.
    time.sleep(2)

    yield cluster.roll_back
    cluster.put(f"{library}/new")
    expect_copy(mirror, f"{library}/new")

    for rival in rivals:
        cluster.revoke(rival)
    waiter.value()


@row("follower", "leader", size=3, long=True)
def lagging_member(cluster, library, role):
    """Watches start and resume on a member that lacks their revision. They wait for it, and report each change once."""
    laggard = yield getattr(cluster, role)
    endpoints = sorted(cluster.endpoints, key=lambda endpoint: endpoint == cluster.endpoint(laggard))
    others, keys = set(cluster.ids) - {laggard}, [f"{library}/{number}" for number in range(21)]

    yield lambda: cluster.inflict("cut_off", laggard)
    resumed = library.connect(endpoints).watch(f"{library}/", start=cluster.put("start") + 1)
    revision = [cluster.put(key) for key in keys[:-1]][-1]
    resumed.wait_for_items(lambda seen: keys[-2] in seen, "the watch is ahead of the laggard")

    cluster.network.sever([library.host], others)
    started = library.connect(endpoints[-1:]).begin("watch", key=f"{library}/", revision=revision + 1, timeout=None)
    # This outlasts a client's patience with a silent member, and a member's wait for a revision.
    time.sleep(15)

    yield cluster.network.heal
    cluster.put(keys[-1])
    for watch, expected in (resumed, keys), (started, ["started", keys[-1]]):
        watch.wait_for_items(lambda seen: keys[-1] in seen, "the watch has the last change")
        assert watch.items == expected, f"the watch has reported {watch.items}"


@row(size=3, long=True)
def slow_member(cluster, library):
    """A member is in touch with its leader, but seconds behind. A watch from the cluster's next revision waits for it."""
    laggard = yield cluster.follower
    cluster.network.sever([library.host], set(cluster.ids) - {laggard})
    client = library.connect([cluster.endpoint(laggard)])
    client.do("get", key="key", level="eventual")

    def fall_behind():
        cluster.network.throttle(laggard, "download")
        cluster.faulty.add(laggard)
        return [cluster.put("large", "x" * 100_000) for _ in range(120)][-1]

    revision = yield fall_behind
    watch = client.begin("watch", key=f"{library}/", revision=revision + 1, timeout=None)
    cluster.put(f"{library}/key")
    watch.wait_for_items(lambda seen: f"{library}/key" in seen, "the watch has the change")
