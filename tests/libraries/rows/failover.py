"""A member or a connection fails."""

import statistics
import time
from itertools import count, product

from harness.cluster import STRANGER
from harness.library import expect_success
from harness.table import row
from harness.waiting import eventually

from .settings import expect_unused

TTL = 10
FAILOVERS = [
    " ".join(words)
    for words in product(("list", "balancer", "name"), ("follower", "leader"), ("killed", "paused", "cut_off"))
]


def lead_to(cluster, address, role):
    """Picks a member, and returns it with endpoints that lead to it first."""
    victim = cluster.leader() if role == "leader" else cluster.follower()
    members = sorted(cluster.ids, key=lambda member: member != victim)
    if address == "balancer":
        cluster.start_balancer(victim)
        return victim, cluster.endpoints
    if address == "name":
        cluster.network.groups["all"] = members
        return victim, ["all.example.com:7401"]
    return victim, [cluster.endpoint(member) for member in members]


def connect_through_balancer(library, member):
    """Returns a client on this member. On a busy machine, the balancer can take the member for dead for a moment."""

    def has_reached_member():
        library.end()
        return library.connect().do("get", key="key", level="eventual")["member"] == member

    eventually(has_reached_member, f"the balancer leads to member {member}")
    return library.clients[-1]


def seconds_of(action):
    began = time.monotonic()
    action()
    return time.monotonic() - began


def has_full_rate(cluster, client):
    """Compares the client with calls of the gateway in between, which a busy machine slows down just as much."""
    own, control = [], []
    for _ in range(12):
        own.append(seconds_of(lambda: (client.do("put", key="rate"), client.do("get", key="rate"))))
        control.append(seconds_of(lambda: (cluster.put("rate"), cluster.count("rate"))))
    return statistics.quantiles(own)[2] < 3 * statistics.quantiles(control)[2] + 0.02


@row(
    *FAILOVERS,
    size=3,
    long=set(FAILOVERS) - {"list leader killed", "balancer follower cut_off", "name follower paused"},
)
def member(cluster, library, address, role, fault):
    """A member fails and stays so. The holder keeps its lock, a watch misses nothing, and calls regain their rate."""
    victim, endpoints = yield lambda: lead_to(cluster, address, role)
    client = connect_through_balancer(library, victim) if address == "balancer" else library.connect(endpoints)
    lock = client.lock(f"locks/{library}", TTL)
    watch = client.watch(f"{library}/")
    written = [f"{library}/before"]
    client.do("put", key=written[0], lock=lock)

    yield lambda: cluster.inflict(fault, victim)
    # After one TTL, only a lock that was renewed through the other members is still held.
    numbers, end = count(), time.monotonic() + TTL
    while time.monotonic() < end:
        written.append(f"{library}/{next(numbers)}")
        client.do("put", key=written[-1], lock=lock)
        time.sleep(0.5)

    client.expect_held(lock)
    watch.wait_for_items(lambda keys: written[-1] in keys, "the watch has the last change")
    assert watch.items == written, f"the watch has reported {watch.items} for {written}"
    eventually(lambda: has_full_rate(cluster, client), "calls have their usual rate")


@row(size=3)
def lost_responses(cluster, library):
    """Writes reach the cluster, but their connections never deliver a response. Each write is applied once."""
    client = library.connect()
    client.do("put", key="session")

    cluster.network.lose_responses(library.host, client.connections())
    puts = [client.begin("put", key=f"{library}/put/{number}") for number in range(4)]
    txns = [client.begin("txn", puts=[f"{library}/txn/{number}"]) for number in range(4)]
    expect_success(puts + txns)

    versions = [int(pair["version"]) for pair in cluster.pairs(f"{library}/")]
    assert versions == [1] * 8, f"the keys have the versions {versions}"


@row(size=3, long=True)
def lock_in_outage(cluster, library):
    """A wait for a lock that begins without a quorum lasts as long as the caller allows."""
    client = library.connect()
    yield cluster.lose_quorum
    waiter = client.begin_lock(f"locks/{library}", timeout=120)
    # This outlasts the default timeout of any single call in the wait.
    assert client.begin("get", key="key", timeout=8).failure(), "a read has succeeded without a quorum"

    yield cluster.start_all
    waiter.value()
    client.expect_held(waiter.number)


@row(long=True)
def slow_name_server(cluster, library):
    """A lookup takes longer than a connection may. Calls still succeed."""
    yield lambda: setattr(cluster.network, "lookup_seconds", 2.5)
    library.connect().do("put", key="key")


@row("follower cut_off", "follower paused", "leader cut_off", "leader paused", size=3, long=True)
def deleted_key(cluster, library, role, fault):
    """The member that watches a holder's key fails, and the key is deleted. The holder learns of it long before its TTL."""
    victim, endpoints = yield lambda: lead_to(cluster, "list", role)
    # Otherwise a client could choose another member for its watch.
    cluster.network.sever([library.host], set(cluster.ids) - {victim})
    client = library.connect(endpoints)
    lock = client.lock(f"locks/{library}", ttl=3600)
    # A holder begins to watch its key only after a few seconds.
    time.sleep(8)

    yield lambda: (cluster.network.heal(), cluster.inflict(fault, victim))
    cluster.delete(f"locks/{library}/")
    eventually(lambda: not client.do("held", lock=lock), "the holder knows of its loss")


@row("quorum", "network", size=3, long=True)
def long_outage(cluster, library, lost):
    """The quorum or the network is lost for several TTLs. All candidates, waiters, registrations and mirrors resume together."""
    client, shards = library.connect(), range(20)
    rival = cluster.enqueue(*(f"locks/{library}/{shard}" for shard in shards))
    waiters = [client.begin_lock(f"locks/{library}/{shard}", ttl=300) for shard in shards]
    candidates = [client.begin("lead", key=f"elections/{library}/{shard}", ttl=TTL) for shard in shards]
    mirrors = [client.begin("snapshots", key=f"{library}/{shard}/") for shard in shards]
    expect_success([client.begin("register", key=f"services/{library}/{shard}", ttl=TTL) for shard in shards])
    eventually(lambda: all(call.items for call in candidates + mirrors), "all candidates and mirrors have begun")
    eventually(lambda: cluster.count(f"locks/{library}/") == 2 * len(shards), "all waiters are in their queues")

    yield cluster.lose_quorum if lost == "quorum" else cluster.network.hide_members
    time.sleep(3 * TTL)
    yield lambda: (cluster.network.heal(), cluster.start_all())
    cluster.revoke(rival)
    cluster.delete(f"services/{library}/")
    cluster.put_all([f"{library}/{shard}/key" for shard in shards])

    def count_behind():
        return {
            "candidates": sum(len(call.items) < 2 for call in candidates),
            "waiters": sum(not call.done() for call in waiters),
            "mirrors": sum(not call.items[-1] for call in mirrors),
            "registrations": len(shards) - cluster.count(f"services/{library}/"),
        }

    # If each of them waited for a turn of its own, this would take minutes.
    eventually(lambda: not any(count_behind().values()), lambda: f"all have resumed, but not {count_behind()}")
    expect_success(waiters)
    for waiter in waiters:
        client.expect_held(waiter.number)


@row(size=3, long=True)
def reused_address(cluster, library):
    """The leader dies, and its name leads to another cluster. That one knows no lease, but the holder keeps its lock."""
    stranger = yield cluster.start_stranger
    victim = yield cluster.leader
    others = [f"{cluster.network.address(member)}:7401" for member in cluster.ids if member != victim]
    client = library.connect([cluster.endpoint(victim), *others])
    lock, watch = client.lock(f"locks/{library}", TTL), client.watch(f"{library}/")
    cluster.network.misled[cluster.network.address(library.host)] = STRANGER
    # A client may keep the answer of a lookup for a second.
    time.sleep(2)

    yield lambda: cluster.inflict("killed", victim)
    time.sleep(TTL)
    client.expect_held(lock)
    client.do("put", key=f"{library}/key")
    watch.wait_for_items(bool, "the watch has the change")
    expect_unused(stranger, library)
