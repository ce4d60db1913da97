"""What a response says, and how it spells that."""

import json
from pathlib import Path

from harness.table import row
from harness.waiting import eventually

LEVELS = ("linearizable", "log", "lease", "lease-or-index", "leader-local", "bounded", "session", "eventual")


@row("reading", "writing", long=["reading"])
def cut_transaction(cluster, library, kind):
    """A transaction reads more than one response can carry. No existing key is reported as missing."""
    keys = [f"documents/{number}" for number in range(10)]
    yield lambda: [cluster.put(key, "x" * 400_000) for key in keys]

    puts = [f"{library}/seen"] if kind == "writing" else []
    txn = library.connect().begin("txn", gets=[*keys, "missing"], puts=puts)
    if failure := txn.failure():
        assert failure.reason == "too_large", failure
        assert failure.maybe_applied or not cluster.count(f"{library}/"), f"the error hides the write: {failure}"
    else:
        assert txn.value() == [400_000] * len(keys) + [None], f"the values have the sizes {txn.value()}"


def evidence_of_commands(cluster, *options):
    evidence = json.loads(cluster.command("get", "key", "--output=json", *options))["evidence"]
    return {
        "level": evidence["level_served"],
        "mechanism": evidence["mechanism"],
        "role": evidence["served_by"]["role"],
    }


def options_of(level):
    return [f"--consistency={level}", *{"bounded": ["--max-age=1m"], "session": ["--min-revision=1"]}.get(level, [])]


@row()
def levels(cluster, library):
    """At each level, the evidence has the commands' spelling."""
    cluster.put("key")
    expected = yield lambda: {level: evidence_of_commands(cluster, *options_of(level)) for level in LEVELS}

    client = library.connect()
    for level, evidence in expected.items():
        got = client.do("get", key="key", level=level)["evidence"]
        # This level chooses its mechanism by the age of the leader's lease.
        allowed = [evidence] if level != "lease-or-index" else [evidence, expected["lease"], expected["linearizable"]]
        assert got in allowed, f"at {level}, the library says {got}, and the commands say {evidence}"


@row(size=3, long=True)
def routes(cluster, library):
    """A read with a route is served by such a member, and its evidence has the commands' spelling."""
    cluster.put("key")
    expected = yield lambda: {
        route: evidence_of_commands(cluster, f"--route={route}") for route in ("leader", "follower")
    }

    client = library.connect()
    for route, evidence in [*expected.items()] * 4:
        got = client.do("get", key="key", route=route)["evidence"]
        assert got == evidence, f"with the route {route}, the library says {got}, and the commands say {evidence}"
    for member in cluster.ids:
        assert client.do("get", key="key", route=str(member))["member"] == member


@row(flags=["--value-bytes-max=1000"])
def reasons(cluster, library):
    """Errors have the reasons that docs/api.md lists, in lower case."""
    yield lambda: (cluster.put("key"), cluster.compact())
    client = library.connect()
    lock = client.lock(f"locks/{library}")
    cluster.delete(f"locks/{library}/")

    calls = {
        "compacted": client.begin("get", key="key", revision=1),
        "future_revision": client.begin("get", key="key", revision=1_000_000),
        "too_large": client.begin("put", key="key", size=2000),
        "invalid": client.begin("put", key=""),
        "lock_lost": client.begin("put", key="key", lock=lock),
    }
    for reason, call in calls.items():
        assert call.reason() == reason, f"expected {reason}, but got {call.failure()}"
        assert not call.failure().maybe_applied, f"{call.failure()} claims an unknown outcome"

    yield lambda: cluster.enable_auth(shop="secret")
    for reason, login in {"no_credentials": {}, "login_failed": {"USER": "shop", "PASSWORD": "wrong"}}.items():
        failure = library.connect(**login).begin("get", key="key").failure()
        assert failure and failure.reason == reason, f"expected {reason}, but got {failure}"


@row(size=3, long=True)
def without_quorum(cluster, library):
    """Without a quorum, a linearizable read fails and names the cause, while an eventual read works."""
    client = library.connect()
    client.do("put", key="key")
    yield lambda: cluster.inflict("cut_off", *cluster.ids)

    def names_cause():
        return client.begin("get", key="key", timeout=3).reason() in ("no_leader", "no_quorum", "not_ready")

    eventually(names_cause, "a read fails with no_leader, no_quorum or not_ready")
    assert client.do("get", key="key", level="eventual")["evidence"]["level"] == "eventual"


@row(flags=["--log-level=quorate=debug"], lacks={"python": "request_id"})
def request_id(cluster, library):
    """The id that a caller gives to a request is in the member's log."""
    library.connect().do("put", key="key", request_id=f"order-of-{library}")
    eventually(lambda: f"order-of-{library}" in Path("member1.log").read_text(), "the log has the request's id")


@row(size=3, lacks={"python": "status"}, long=True)
def status(cluster, library):
    """While a member is down, a program gets the reports of the others, which name the leader."""
    client = library.connect()
    yield lambda: cluster.inflict("killed", cluster.follower())

    def has_reports():
        return client.do("status") == {str(member): cluster.leader() for member in cluster.healthy()}

    eventually(has_reports, lambda: f"the live members name the leader, instead of {client.do('status')}")
