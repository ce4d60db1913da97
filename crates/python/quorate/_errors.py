"""The exceptions. The class says what a caller can do, and `reason` names the exact cause."""

from threading import current_thread, main_thread
from typing import Literal

StartCause = Literal[
    "settings",  # A setting is wrong.
    "data_dir",  # The data directory cannot be written, or does not fit the settings.
    "data_dir_in_use",  # Another member uses the data directory.
    "address",  # The member cannot listen on one of its addresses.
    "lost_data",  # The data directory is empty, but the cluster of these `members` already exists.
    "recovery",  # The log or the state cannot be recovered.
    "other_cluster",  # The data belongs to another cluster than the settings describe.
    "copy",  # Another process already runs as this member.
    "removed",  # The member was removed from its cluster.
    "other",  # None of the other causes.
]
"""Why a member did not start. Later releases may add causes."""


class Error(Exception):
    """A request has failed. Unless this is an `UnknownOutcome`, the request had no effect."""

    reason: str = ""
    """A stable name for the cause, such as `no_leader`."""
    retryable: bool = False
    """Whether it is safe to send the same request again, and that might succeed. False once a `Node` has ended."""
    start_cause: StartCause | None = None
    """Why `Node.start` has failed. It is None for the errors of other calls."""
    limit: int | None = None
    """The value of the limit that the request has exceeded, if `reason` is `too_large` or `overloaded`."""
    limit_name: str | None = None
    """Which limit that is, such as `limits.value_bytes_max`, or `index_bytes_max` for a full index."""
    retry_after: float | None = None
    """How many seconds to wait before a retry, if `reason` is `overloaded`."""

    _can_heal: tuple[bool, bool] | None = None
    """The extension's verdict for an embedded member, and for a store that fails over."""


class UnknownOutcome(Error):
    """The write may have been applied, or may still be. Read the data before you repeat it."""


class Unavailable(Error):
    """The cluster could not serve the request in time, or not at its consistency level, or its disk is full."""


class Invalid(Error, ValueError):
    """An argument or a setting is wrong, or exceeds a limit. A write to a full index raises this too."""


class LockLost(Error):
    """The lock or the leadership has ended. Stop the work that it protects."""


class NotAcquired(Error):
    """The lock was not granted within the time that `wait` allows."""


class LeaseNotFound(Error):
    """The lease has expired or was revoked."""


class Compacted(Error):
    """The history at this revision has been discarded."""

    revision: int = 0
    """The oldest revision that can still be read."""


class Unauthenticated(Error):
    """The password or the token is missing or wrong."""


class PermissionDenied(Error):
    """The user may not do this."""


class Closed(Error):
    """The store has been closed."""


class Forked(Error):
    """A lock, lease, stream or unshared member cannot work in this forked child."""


_CLASSES: dict[str, type[Error]] = {
    "closed": Closed,
    "compacted": Compacted,
    "deadline": Unavailable,
    "forked": Forked,
    "invalid": Invalid,
    "invalid_token": Unauthenticated,
    "lease_not_found": LeaseNotFound,
    "lock_lost": LockLost,
    "login_failed": Unauthenticated,
    "no_credentials": Unauthenticated,
    "no_space": Unavailable,
    "not_acquired": NotAcquired,
    "permission_denied": PermissionDenied,
    "shutting_down": Unavailable,
    "stopped": Unavailable,
    "too_large": Invalid,
    "wait_timeout": Unavailable,
}


def create(
    reason: str,
    message: str,
    retryable: bool = False,
    maybe_committed: bool = False,
    start_cause: StartCause | None = None,
    can_heal: tuple[bool, bool] | None = None,
) -> Error:
    """Creates the exception for a reason. The extension calls this too."""
    if reason == "closed" and current_thread().daemon and not main_thread().is_alive():
        # The interpreter has closed the store as it exits. This ends the thread without a traceback.
        raise SystemExit
    kind = UnknownOutcome if maybe_committed else _CLASSES.get(reason, Unavailable if retryable else Error)
    error = kind(message)
    error.reason, error.retryable, error.start_cause = reason, retryable, start_cause
    error._can_heal = can_heal
    return error


def can_heal(error: BaseException, *, fails_over: bool) -> bool:
    """Whether a new campaign may succeed after an error. `Error::can_heal` of the Rust library decides."""
    # A task group wraps the errors of its tasks.
    if isinstance(error, BaseExceptionGroup):
        return all(can_heal(each, fails_over=fails_over) for each in error.exceptions)
    if isinstance(error, Error) and error._can_heal:
        return error._can_heal[fails_over]
    # Python code has raised this one, so only its class tells what has happened.
    return isinstance(error, LockLost | LeaseNotFound | Unavailable | UnknownOutcome)
