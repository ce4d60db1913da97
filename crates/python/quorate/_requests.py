"""The parts of requests."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

Data = str | bytes
"""A key or a value. Text is stored as UTF-8."""

Level = Literal["linearizable", "log", "lease", "lease-or-index", "leader-local", "bounded", "session", "eventual"]
"""Which writes a read is guaranteed to see."""

LevelName = Level | Literal["leader-lease"]
"""A level as a request names it. Answers call "leader-lease" "lease"."""

Route = Literal["any", "nearest", "leader", "follower"] | int
"""Which members may answer a read. A number is the id of a member."""


@dataclass(frozen=True)
class Prefix:
    """All keys that begin with `prefix`."""

    prefix: Data


@dataclass(frozen=True)
class Interval:
    """The keys from `start` up to but not including `end`. Without an end, there is no upper bound."""

    start: Data
    end: Data | None = None


Keys = Data | Prefix | Interval
"""One key, or a range of keys."""


@dataclass(frozen=True)
class Guard:
    """Makes a write fail with `LockLost` once a lock has ended. It can be pickled, and works with any client."""

    owner_key: bytes
    token: int


@dataclass
class Put:
    """Sets a key in a transaction."""

    key: Data
    value: Data
    lease: int = 0
    prev_kv: bool = False


@dataclass
class Delete:
    """Deletes keys in a transaction."""

    keys: Keys
    prev_kv: bool = False


@dataclass
class Get:
    """Reads keys in a transaction."""

    keys: Keys
    limit: int = 0
    descending: bool = False
    keys_only: bool = False


Op = Put | Delete | Get
"""An operation in a transaction. It sees the effects of the operations before it."""


@dataclass
class Compare:
    """A condition of a transaction, such as `Compare("seat", "version", "<", 3)`.

    The numbers of a missing key are 0, and every comparison with its value is false.
    """

    keys: Keys
    target: Literal["value", "version", "create_revision", "mod_revision", "lease"]
    operator: Literal["==", "!=", "<", ">"]
    operand: Data | int

    @staticmethod
    def exists(key: Data) -> Compare:
        """Holds if the key exists."""
        return Compare(key, "version", ">", 0)

    @staticmethod
    def missing(key: Data) -> Compare:
        """Holds if the key does not exist."""
        return Compare(key, "version", "==", 0)

    @staticmethod
    def value(key: Data, value: Data) -> Compare:
        """Holds if the key exists and has this value."""
        return Compare(key, "value", "==", value)
