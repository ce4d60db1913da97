"""Some members or a proxy refuse a client. It uses what is left, and gives up only if nothing can help."""

import time

from harness.lasting import (
    THINGS,
    TTL,
    Holder,
    Registration,
    expect_all_work,
    start_all,
)
from harness.library import expect_success
from harness.limits import Watches
from harness.proxy import BODIES, Ingress
from harness.table import meet, row
from harness.waiting import PATIENCE, eventually


@row("killed", "paused", "cut_off", size=3, flags=Watches.flags, long=True)
def holder_without_watch(cluster, library, fault):
    """The only member with room for watches fails. A holder and a registration still see a deletion within their TTL."""
    victim = yield cluster.follower
    yield lambda: Watches.fill(cluster, *set(cluster.ids) - {victim})
    endpoints = yield lambda: cluster.confine_libraries(victim)
    client = library.connect(endpoints)
    things = [kind(cluster, library, client) for kind in (Holder, Registration)]
    start_all(things)
    # A holder begins to watch its key only after a few seconds.
    time.sleep(3)

    yield lambda: (cluster.network.heal(), cluster.inflict(fault, victim))
    # A single read right after the failure is not enough.
    time.sleep(TTL)
    # The second TTL allows for a busy machine.
    expect_all_work(things, 2 * TTL)


@row(size=3, flags=Watches.flags)
def watch_finds_room(cluster, library):
    """A watch that two members refuse runs on the third, and the client's other watches stay where they are."""
    first, second, third = cluster.ids
    endpoints = yield lambda: cluster.confine_libraries(first)
    client, start = library.connect(endpoints), cluster.put("start") + 1

    def watch(key):
        call = client.begin("watch", key=key, revision=start, timeout=None)
        cluster.put(key)
        call.wait_for_items(lambda seen: key in seen, "the watch has the change")
        return call

    old = watch(f"{library}/old")
    yield lambda: (Watches.fill(cluster, first, second), cluster.network.heal())
    full = yield lambda: cluster.watches(first)
    watch(f"{library}/new")

    yield meet
    assert cluster.watches(third), "the third member has no watch"
    assert cluster.watches(first) == full, "a watch has left the first member"
    cluster.put(f"{library}/old")
    old.wait_for_items(lambda seen: seen[1:] == [f"{library}/old"] * 2, "the old watch has both changes")


@row(size=3, flags=Watches.flags, long=True)
def resumed_watch_finds_room(cluster, library):
    """Members die in turn, and one of the other two is full. A watch resumes on the third, and misses nothing."""
    endpoints = yield lambda: cluster.confine_libraries(1)
    watch, keys = library.connect(endpoints).watch(f"{library}/", start=cluster.put("start") + 1), []

    def expect_change():
        keys.append(f"{library}/{len(keys)}")
        cluster.put(keys[-1])
        watch.wait_for_items(lambda seen: seen == keys, "the watch has each change once")

    expect_change()
    yield lambda: (Watches.fill(cluster, 2), cluster.network.heal())
    # In whichever order a client tries the members, it meets the full one first in one of these rounds.
    for victim in 1, 3:
        yield lambda victim=victim: (cluster.start_all(), cluster.inflict("killed", victim))
        expect_change()


@row(size=3, flags=Watches.flags, long=True)
def no_room_for_watch(cluster, library):
    """No member has room for a watch. It fails and names the limit, while the client's other watch continues."""
    client, start = library.connect(), cluster.put("start") + 1
    old = client.watch(f"{library}/", start)
    cluster.put(f"{library}/before")
    old.wait_for_items(bool, "the watch has the change")

    yield lambda: Watches.fill(cluster)
    failure = client.begin("watch", key=f"{library}/", revision=start, timeout=None).failure(PATIENCE)
    assert failure and failure.reason == "overloaded" and "watches_max" in str(failure), f"the error is {failure}"

    # A library that ended now would make room for the others' watches.
    yield meet
    cluster.put(f"{library}/after")
    old.wait_for_items(lambda seen: f"{library}/after" in seen, "the old watch has the second change")


@row(*BODIES, long=True)
def proxy_without_backend(cluster, library, body):
    """A proxy responds with 404 for a few seconds, while the member restarts. That is an outage, which everything survives."""
    proxy = yield lambda: Ingress(cluster, body)
    client = library.connect([proxy.endpoint])
    # A restart on a busy machine must not outlast the leases.
    things = [kind(cluster, library, client, ttl=6 * TTL) for kind in THINGS]
    start_all(things)

    yield lambda: (cluster.inflict("killed", 1), proxy.wait_for_status(404))
    calls = [client.begin("put", key=f"{library}/put"), client.begin("get", key="key")]
    time.sleep(2)

    yield cluster.start_all
    assert proxy.has_refused(library), "the library has got no 404"
    expect_success(calls)
    assert cluster.pairs(f"{library}/put")[0]["version"] == "1", "the put was applied twice"
    expect_all_work(things)


@row()
def wrong_address(cluster, library):
    """A client that was never served gets only 404. Its calls, locks and loops fail, instead of waiting for a member."""
    yield lambda: cluster.inflict("killed", 1)
    # Rust cannot tell a 404 with a body from a broken response, so it retries that until the call's timeout.
    proxy = yield lambda: Ingress(cluster, "empty")
    client = library.connect([proxy.endpoint])

    for command in "get", "put", "lock", "lead", "register", "observe", "watch", "mirror":
        options = {"ttl": TTL} if command in ("lock", "lead", "register") else {}
        failure = client.begin(command, key="key", timeout=3600, **options).failure(PATIENCE)
        assert failure and not failure.maybe_applied, f"{command} has ended with {failure!r}"
    assert proxy.has_refused(library), "the library has got no 404"


@row("eventual", "session", size=3, long=True)
def weak_reads(cluster, library, level):
    """Weak reads leave a member that is cut off from its peers. They use it if asked to, or if no other member is left."""
    victim = yield cluster.follower
    cluster.put("flag")
    endpoints = yield lambda: cluster.confine_libraries(victim)
    client = library.connect(endpoints)

    def read(**options):
        return client.do("get", key="flag", level=level, **options)

    eventually(lambda: read()["size"] == 1, "the member has the flag")
    yield lambda: (cluster.network.heal(), cluster.inflict("cut_off", victim), cluster.put("flag", "new"))

    # A client that spreads its reads over all members would hardly pass this by chance.
    eventually(lambda: all(read()["member"] != victim for _ in range(40)), "the reads have left the member")
    assert read()["size"] == len("new")
    assert library.connect().do("get", key="flag", level=level, route=str(victim))["member"] == victim

    yield lambda: cluster.inflict("killed", *cluster.healthy())
    for _ in range(5):
        assert client.do("get", key="flag", level="eventual")["member"] == victim
