"""A client renews its leases together, but each one has its own fate."""

import time
from itertools import count

from harness.library import expect_success
from harness.table import row
from harness.waiting import eventually

TTL = 10
HOUR = 3600


def find_lost(client, locks):
    """Returns the names of the locks that the library does not consider held."""
    return {name for name, lock in locks.items() if not client.do("held", lock=lock)}


@row("killed", "paused", size=3, long=True)
def mixed_ttls(cluster, library, fault):
    """The leader fails, and later the client is cut off. A lock is lost only if that outlasts its own TTL."""
    client = library.connect()
    locks = {ttl: client.lock(f"locks/{library}/{ttl}", ttl) for ttl in (HOUR, TTL, 60, 24 * HOUR, TTL + 1, 45)}

    yield lambda: cluster.inflict(fault, cluster.leader())
    time.sleep(TTL + 1)
    assert not find_lost(client, locks), f"the locks with the TTLs {find_lost(client, locks)} are lost"

    cluster.network.isolate(library.host)
    short = {TTL, TTL + 1}
    eventually(lambda: cluster.count(f"locks/{library}/") == len(locks) - len(short), "the short locks have expired")
    assert find_lost(client, locks) == short, f"the locks with the TTLs {find_lost(client, locks)} are lost"

    yield cluster.network.heal
    locks[TTL] = client.lock(f"locks/{library}/{TTL}", TTL)
    del locks[TTL + 1]
    # By then, the lock of 45 s has needed a renewal after the outage.
    time.sleep(35)
    for lock in locks.values():
        client.expect_held(lock)


def add_limited_user(cluster):
    cluster.enable_auth(shop="secret")
    cluster.command("role", "add", "shop")
    for prefix in "kept/", "doomed/", "guarded":
        cluster.command("role", "grant", "shop", "readwrite", prefix, "--prefix")
    cluster.command("user", "grant", "shop", "shop")
    cluster.command("user", "revoke", "shop", "root")
    # The search for the leader needs a login too.
    cluster.token = cluster.command("auth", "login").strip()


@row("revoked", "forbidden", size=3, long=True)
def some_of_many(cluster, library, trouble):
    """Some of a client's leases are revoked or forbidden while the leader fails. It loses exactly those locks."""
    login = {}
    if trouble == "forbidden":
        yield lambda: add_limited_user(cluster)
        login = {"USER": "shop", "PASSWORD": "secret"}
    client = library.connect(**login)
    names = [f"{'kept' if number % 3 else 'doomed'}/{library}/{number}" for number in range(18)]
    locks = {name: client.lock(name, TTL) for name in names}
    doomed = set(names[::3])
    # A holder learns of a revocation from its watch. Only a plain lease is sure to be renewed after its end.
    plain = client.begin("lease", ttl=TTL)
    plain.wait_for_items(bool, "the lease is granted")
    client.do("put", key=f"doomed/{library}/plain", lease=plain.items[0])

    def disturb():
        if trouble == "forbidden":
            cluster.command("role", "revoke", "shop", "doomed/", "--prefix")
        else:
            for pair in cluster.pairs("doomed/"):
                cluster.revoke(pair["lease"])
        cluster.inflict("killed", cluster.leader())

    yield disturb
    eventually(lambda: not cluster.count(f"doomed/{library}/"), "the doomed locks are gone")
    plain.value()
    time.sleep(TTL)
    assert find_lost(client, locks) == doomed, f"the client is wrong about {find_lost(client, locks) ^ doomed}"
    for name in locks.keys() - doomed:
        client.expect_held(locks[name])


def interrupt(cluster, what):
    """Causes an outage of a third of the TTL, and waits until the members serve again."""
    if what == "clients":
        cluster.network.hide_members()
    else:
        cluster.inflict("cut_off", *cluster.ids)
    time.sleep(TTL / 3)

    cluster.network.heal()
    cluster.start_all()


@row("clients", "peers", size=3, long=True)
def flapping(cluster, library, what):
    """The members' links fail briefly, again and again. Locks stay, each write is applied once, and a watch sees it."""
    client, numbers = library.connect(), count()
    locks = {number: client.lock(f"locks/{library}/{number}", TTL) for number in range(10)}
    watch, puts = client.watch(f"{library}/"), {}

    for outage in range(8):
        for key in (f"{library}/{next(numbers)}" for _ in range(5)):
            puts[key] = client.begin("put", key=key, lock=locks[0], timeout=120)
        yield lambda: interrupt(cluster, what)
        time.sleep(TTL / 5)
        assert not find_lost(client, locks), f"outage {outage} has cost the locks {find_lost(client, locks)}"

    expect_success(list(puts.values()))
    assert [pair["version"] for pair in cluster.pairs(f"{library}/")] == ["1"] * len(puts), "a put was applied twice"
    watch.wait_for_items(lambda seen: len(seen) >= len(puts), "the watch has all changes")
    assert watch.items == sorted(puts, key=lambda key: puts[key].value()), f"the watch has reported {watch.items}"
    for lock in locks.values():
        client.expect_held(lock)
