"""Quorate: a replicated key-value store with locks and elections.

    store = quorate.connect("db1:7401,db2:7401,db3:7401")
    with store.lock("ledger") as lock:
        lock.put("balance", "150")

`Node` is a member inside this process, `quorate.aio` is for asyncio, and `quorate.testing` starts clusters for tests.
"""

from . import _native, aio
from ._answers import (
    Conflict,
    DeleteAnswer,
    DeleteResult,
    Event,
    Evidence,
    GetAnswer,
    Header,
    KeyValue,
    LeaderAnswer,
    LeaseInfo,
    Member,
    PutAnswer,
    PutResult,
    RangeAnswer,
    RangeResult,
    Status,
    TxnAnswer,
    UpdateAnswer,
    Verdict,
)
from ._blocking import Client, Leadership, Lease, Lock, Mirror, Node, Registration, Store, connect
from ._client import Tls
from ._errors import (
    Closed,
    Compacted,
    Error,
    Forked,
    Invalid,
    LeaseNotFound,
    LockLost,
    NotAcquired,
    PermissionDenied,
    StartCause,
    Unauthenticated,
    Unavailable,
    UnknownOutcome,
)
from ._log import log_to_stderr
from ._mirror import Snapshot
from ._requests import Compare, Data, Delete, Get, Guard, Interval, Keys, Level, Op, Prefix, Put, Route
from ._scan import Scan
from ._stream import Stream

__version__ = _native.VERSION

__all__ = [
    "Client",
    "Closed",
    "Compacted",
    "Compare",
    "Conflict",
    "Data",
    "Delete",
    "DeleteAnswer",
    "DeleteResult",
    "Error",
    "Event",
    "Evidence",
    "Forked",
    "Get",
    "GetAnswer",
    "Guard",
    "Header",
    "Interval",
    "Invalid",
    "KeyValue",
    "Keys",
    "LeaderAnswer",
    "Leadership",
    "Lease",
    "LeaseInfo",
    "LeaseNotFound",
    "Level",
    "Lock",
    "LockLost",
    "Member",
    "Mirror",
    "Node",
    "NotAcquired",
    "Op",
    "PermissionDenied",
    "Prefix",
    "Put",
    "PutAnswer",
    "PutResult",
    "RangeAnswer",
    "RangeResult",
    "Registration",
    "Route",
    "Scan",
    "Snapshot",
    "StartCause",
    "Status",
    "Store",
    "Stream",
    "Tls",
    "TxnAnswer",
    "Unauthenticated",
    "Unavailable",
    "UnknownOutcome",
    "UpdateAnswer",
    "Verdict",
    "aio",
    "connect",
    "log_to_stderr",
]
