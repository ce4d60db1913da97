"""Fills the members' limits, as other programs would, and makes room again."""

import http.client
import json

from . import grpc
from .cluster import encode
from .waiting import PATIENCE, eventually

HOUR = 3600
MEGABYTE = 1_000_000
# The smallest budgets: 10 MiB for leases, and 4 MiB for stored responses.
SMALL_MEMBER = ("--index-bytes-max=8MiB",)


class Limit:
    """A limit that is full, until `free` is called."""

    # The members' flags that make the limit small.
    flags = ()
    # The reason of the errors that the limit causes.
    reason = "overloaded"

    def __init__(self, cluster):
        self.cluster = cluster

    @classmethod
    def fill(cls, cluster, *members):
        """Fills the limit. A limit of each member is filled on `members`, or on all healthy ones."""
        # The cluster keeps the limit, whose connections would otherwise be closed as garbage.
        limit = cls(cluster)
        cluster.limits.append(limit)
        limit.take_all(members or cluster.healthy())
        return limit

    def take_all(self, members):
        raise NotImplementedError

    def free(self):
        raise NotImplementedError


def until_refused(take, expected):
    """Calls `take` with increasing numbers, until it returns an error that contains the text `expected`."""
    error = None
    for number in range(2000):
        error = take(number)
        if error and expected in error:
            return
    raise AssertionError(f"no request was refused with {expected!r}, and the last error is {error!r}")


def error_of(cluster, member, route, body):
    status, text = cluster.request(member, 7401, f"/v3/{route}", body, PATIENCE)
    return None if status == 200 else text


class Watches(Limit):
    flags = ("--watches-max=60",)

    def take_all(self, members):
        self.connections = []
        for member in members:
            until_refused(lambda _, member=member: self.watch(self.connect(member)), "too many requests")

    def connect(self, member):
        self.connections.append(http.client.HTTPConnection(self.cluster.network.address(member), 7401, PATIENCE))
        return self.connections[-1]

    def watch(self, connection):
        connection.request("POST", "/v3/watch", json.dumps({"create_request": {"key": encode("filler")}}))
        first = connection.getresponse().readline().decode()
        result = json.loads(first).get("result", {})
        if result.get("created") and not result.get("canceled"):
            return None

        connection.close()
        return first

    def free(self):
        for connection in self.connections:
            connection.close()


class Streams(Watches):
    """The memory for calls has room for 32 watch streams, and a few short calls. It must hold four of the largest messages."""

    flags = (
        "--client-bytes-max=512KiB",
        *(f"--{message}-bytes-max=64KiB" for message in ("request", "range")),
        *(f"--{part}-bytes-max=1KiB" for part in ("key", "value")),
    )


class Connections(Watches):
    flags = ("--connections-max=16",)

    def connect(self, member):
        # A member never evicts a busy connection that has renewed a lease, even if that lease does not exist.
        connection = super().connect(member)
        connection.request("POST", "/v3/lease/keepalive", json.dumps({"ID": 1}))
        connection.getresponse().read()
        return connection


class Leases(Limit):
    flags = ("--leases-max=80",)

    def take_all(self, members):
        self.leases = []

        def grant(number):
            self.leases.append(1_000_000 + number)
            return error_of(self.cluster, members[0], "lease/grant", {"ID": self.leases[-1], "TTL": HOUR})

        until_refused(grant, "too many requests")

    def free(self):
        for lease in self.leases[:-1]:
            self.cluster.revoke(lease)


class LeaseMemory(Limit):
    """Roles share this budget, and a few with long keys fill it much faster than 36,000 leases would."""

    flags = SMALL_MEMBER
    reason = "too_large"

    def take_all(self, members):
        self.roles = []

        def add_role(number):
            if error := error_of(self.cluster, members[0], "auth/role/add", {"name": f"filler{number}"}):
                return error
            self.roles.append(f"filler{number}")
            grant = {"name": self.roles[-1], "perm": {"key": encode("x" * MEGABYTE)}}
            return error_of(self.cluster, members[0], "auth/role/grant", grant)

        until_refused(add_role, "space exceeded")

    def free(self):
        for role in self.roles:
            self.cluster.ask("auth/role/delete", role=role)


class Sessions(Limit):
    flags = ("--sessions-max=12",)

    def take_all(self, members):
        self.sessions = []
        until_refused(lambda _: self.open(members[0]), "sessions_max")

    def call(self, member, method, message):
        response = grpc.call(f"{self.cluster.network.address(member)}:7401", method, message)
        assert response.http == 200, f"{method} has the HTTP status {response.http}"
        return response

    def open(self, member):
        response = self.call(member, "Session/Open", {1: 1000 * HOUR})
        if not response.error:
            self.sessions.append(response.number(2))
        return response.error

    def free(self):
        member = self.cluster.leader()
        for session in self.sessions:
            error = self.call(member, "Session/Close", {1: session}).error
            assert not error, error


class StoredResponses(Sessions):
    flags = SMALL_MEMBER

    def take_all(self, members):
        self.sessions = []
        assert not self.open(members[0])

        def store(sequence_number, key):
            session = {1: self.sessions[0], 2: sequence_number, 3: 1}
            put_with_prev_kv = {1: key, 2: "x", 4: 1, 15: {1: session}}
            return self.call(members[0], "Kv/Put", put_with_prev_kv).error

        # A session's oldest write may exceed the budget. Sent last, it also takes the room for small responses.
        for sequence_number in 2, 3, 4, 1:
            self.cluster.put("filler", "x" * 1_390_000)
            error = store(sequence_number, "filler")
            assert not error, error
        assert "stored responses" in store(5, "missing"), "there is still room for small responses"


class Index(Limit):
    flags = ("--index-bytes-max=1MiB", "--history-kept=0s")
    reason = "too_large"

    def take_all(self, members):
        # Each key takes 30 kB, and the index has room for a few dozen.
        def put(number):
            return error_of(self.cluster, members[0], "kv/put", {"key": encode(f"filler/{number:04}{'x' * 30_000}")})

        until_refused(put, "space exceeded")

    def free(self):
        self.cluster.ask("kv/compaction", revision=self.cluster.delete("filler/"))
        self.cluster.put("probe")


class Disk(Limit):
    reason = "no_space"

    def take_all(self, members):
        self.cluster.resize_disk(free_mib=100)
        eventually(lambda: error_of(self.cluster, members[0], "kv/put", {"key": encode("probe")}), "the disk is full")

    def free(self):
        self.cluster.resize_disk(free_mib=1000)
        self.cluster.put("probe")
