"""What requests return. Times are in seconds. The extension fills in the fields by position (src/answers.rs)."""

from dataclasses import dataclass

from ._requests import Level


@dataclass(slots=True)
class Header:
    """Which member answered, and from which state. For a write, `revision` includes the write."""

    cluster_id: int
    member_id: int
    term: int
    revision: int
    applied_index: int
    request_id: str


@dataclass(slots=True)
class KeyValue:
    """A key, its value, and the revisions that wrote it. `lease` is 0 if the key has none."""

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease: int

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        return self.value.decode()


@dataclass(slots=True)
class Evidence:
    """Which guarantee a read got, and how the member established it."""

    level_asked: Level
    level_served: Level
    mechanism: str
    served_by: int
    role: str
    leader_id: int | None
    read_index: int | None
    staleness_bound: float | None
    """The answer includes every write that was acknowledged at least this long before it."""
    leader_contact_age: float | None
    waited_for_quorum: float
    waited_for_apply: float


@dataclass(slots=True)
class _OneKey:
    kv: KeyValue | None

    @property
    def value(self) -> bytes | None:
        """The value, or None if there is none."""
        return self.kv.value if self.kv else None

    @property
    def text(self) -> str | None:
        """The value, decoded as UTF-8."""
        return self.kv.value.decode() if self.kv else None

    def __bool__(self) -> bool:
        return self.kv is not None


@dataclass(slots=True)
class GetAnswer(_OneKey):
    """The answer to `get`. It is true if the key exists."""

    evidence: Evidence
    header: Header


@dataclass(slots=True)
class LeaderAnswer(_OneKey):
    """The leader of an election. It is true if there is one, and `kv.create_revision` is then its token."""

    header: Header


@dataclass(slots=True)
class RangeResult:
    """The result of a `Get`. `more` says that a limit has cut `kvs` short of the `count` matching keys."""

    kvs: list[KeyValue]
    count: int
    more: bool


@dataclass(slots=True)
class RangeAnswer(RangeResult):
    """The answer to `range`."""

    evidence: Evidence
    header: Header


@dataclass(slots=True)
class PutResult:
    """The result of a `Put`: the replaced pair, if the request asked for it."""

    prev_kv: KeyValue | None


@dataclass(slots=True)
class PutAnswer(PutResult):
    """The answer to `put`."""

    header: Header


@dataclass(slots=True)
class DeleteResult:
    """The result of a `Delete`: the number of keys, and their pairs if the request asked for them."""

    deleted: int
    prev_kvs: list[KeyValue]


@dataclass(slots=True)
class DeleteAnswer(DeleteResult):
    """The answer to `delete`."""

    header: Header


@dataclass(slots=True)
class TxnAnswer:
    """The answer to `txn`, with a result for each operation that ran. It is true if all conditions held."""

    succeeded: bool
    results: list[PutResult | DeleteResult | RangeResult]
    header: Header

    def __bool__(self) -> bool:
        return self.succeeded


@dataclass(slots=True)
class UpdateAnswer:
    """The answer to `update`: the value that was written."""

    value: bytes
    header: Header

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        return self.value.decode()


@dataclass(slots=True)
class Event:
    """A change to one key, at the revision `kv.mod_revision`."""

    deleted: bool
    kv: KeyValue
    prev_kv: KeyValue | None


@dataclass(slots=True)
class LeaseInfo:
    """The state of a lease. `remaining` is measured by the leader's clock."""

    id: int
    ttl: float
    remaining: float
    key_count: int


@dataclass(slots=True)
class Member:
    """A member of the cluster."""

    id: int
    peer_address: str
    client_address: str | None
    """The address on which the member serves clients, if it does."""
    is_voter: bool
    is_leader: bool
    is_read_replica: bool
    """Whether the member is meant not to vote. Any other member gets a vote as soon as it has caught up."""
    replaces: int | None
    """The member that is removed when this one gets its vote."""
    is_expected: bool
    """Whether the member was added by a request, and has not been started yet."""


@dataclass(slots=True)
class Conflict:
    """A disagreement about which data is the cluster's. Only an operator can end it."""

    cause: str
    """`"other_cluster"` or `"lost_writes"`."""
    is_serving: bool
    """Whether this member goes on serving. If not, it refuses all requests, and its locks have ended."""
    description: str
    """Names the clusters, and says how to keep either."""


@dataclass(slots=True)
class Status:
    """An embedded member's own view: its role in Raft, the leader, and the number of keys."""

    role: str
    leader_id: int | None
    keys: int
    header: Header
    conflict: Conflict | None = None


@dataclass(slots=True)
class Verdict:
    """The result of `readyz` or `livez`. It is true if all checks have passed."""

    ok: bool
    text: str
    """The text of the member's own page: `ok`, or the list of checks."""

    def __bool__(self) -> bool:
        return self.ok
