"""A key lives as long as its lease, its TTL or its registration."""

import time

from harness.table import row
from harness.waiting import eventually

HOUR = 3600


@row(size=3, long=True)
def kept_lease(cluster, library):
    """A kept lease and its keys survive the leader's death. Its holder learns of a revocation."""
    prefix, client, ttl = f"{library}/", library.connect(), 10
    holding = client.begin("lease", ttl=ttl)
    holding.wait_for_items(bool, "the lease is granted")
    [lease] = holding.items
    client.do("put", key=f"{prefix}put", lease=lease)
    client.do("txn", puts=[f"{prefix}txn"], lease=lease)

    yield lambda: cluster.inflict("killed", cluster.leader())
    time.sleep(1.5 * ttl)  # A new leader may extend the lease.
    assert not holding.done(), "the holder considers its lease lost"
    assert [int(pair.get("lease", 0)) for pair in cluster.pairs(prefix)] == [lease] * 2, "the lease lacks its keys"

    cluster.revoke(lease)
    holding.value(ttl)


@row(lacks={"rust": "ttl", "python": "ttl"})
def ttl_in_transaction(cluster, library):
    """The puts of a transaction get their TTL."""
    library.connect().do("txn", puts=[f"{library}/a", f"{library}/b"], ttl=HOUR)

    leases = [cluster.ask("lease/timetolive", ID=pair.get("lease", 0)) for pair in cluster.pairs(f"{library}/")]
    assert [int(lease.get("grantedTTL", 0)) for lease in leases] == [HOUR] * 2, f"the keys have the leases {leases}"


@row(long=True)
def registration(cluster, library):
    """A registered key returns after a deletion, and after an outage beyond its TTL. It ends with its client."""
    prefix, client = f"{library}/", library.connect()
    client.do("register", key=f"{prefix}short", ttl=4)
    assert cluster.count(prefix), "the key is missing"

    cluster.delete(prefix)
    eventually(lambda: cluster.count(prefix), "the deleted key is back")

    cluster.network.isolate(library.host)
    eventually(lambda: not cluster.count(prefix), "the key has expired")
    yield cluster.network.heal
    eventually(lambda: cluster.count(prefix), "the expired key is back")

    client.do("register", key=f"{prefix}long", ttl=HOUR)
    client.do("close")
    eventually(lambda: not cluster.count(prefix), "the keys of the closed client are gone")


@row()
def displaced_registration(cluster, library):
    """Another client overwrites a registered key. The library logs that, and escapes the key's control characters."""
    key = f"{library}/a\nforged \x1b[2J"
    library.connect().do("register", key=key, ttl=HOUR)
    cluster.put(key, "other")

    eventually(lambda: any("forged" in line for line in library.log_lines()), "the library has logged the key")
    [line] = [line for line in library.log_lines() if "forged" in line]
    assert "overwritten" in line and f"{library}/a" in line and "\x1b" not in line, f"the library has logged {line!r}"
