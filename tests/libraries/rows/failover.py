"""A member or a connection fails."""

import statistics
import time
from itertools import count, product

from harness.library import expect_success
from harness.table import row
from harness.waiting import eventually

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


@row(*FAILOVERS, size=3, quick=["list leader killed", "balancer follower cut_off", "name follower paused"])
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


@row(size=3, quick=True)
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


@row(size=3)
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


@row()
def slow_name_server(cluster, library):
    """A lookup takes longer than a connection may. Calls still succeed."""
    yield lambda: setattr(cluster.network, "lookup_seconds", 2.5)
    library.connect().do("put", key="key")
