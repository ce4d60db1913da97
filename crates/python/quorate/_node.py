"""What only an embedded member has."""

import json
import os
import sys
from functools import partial
from typing import Any

from ._answers import Status, Verdict
from ._calls import request
from ._log import log
from ._native import Call, Store
from ._process import PerProcess, keep_member, new_store, release_idle


class BaseNode(PerProcess):
    id: int
    """The member's id."""
    client_address: str | None
    """The address on which the member serves clients, if it does."""

    def __init__(self, *_: object, **__: object) -> None:
        raise TypeError("use Node.start(data_dir) to start a member")

    def _start(
        self, store: Store, data_dir: str | os.PathLike[str], shared: bool, settings: dict[str, Any]
    ) -> Call[tuple[int, str | None]]:
        settings = {name: value for name, value in settings.items() if value is not None}
        if not settings.keys() & {"members", "join", "peers"}:
            settings = _standalone(settings.get("id", 1), settings.get("advertise_peer")) | settings
        text = json.dumps({"data_dir": data_dir, **settings}, default=os.fspath)
        _warn_in_uwsgi_master()
        starting = store.share_member(text) if shared else store.start_member(text)
        keep_member(store, os.path.abspath(data_dir) + text if shared else None)
        # A forked child of a plain node keeps its parent's store, which refuses all requests there.
        self._open(partial(_share_in_child, store) if shared else lambda: store, store)
        return starting

    def _begin_leave(self) -> Call[None]:
        release_idle(self._store)
        return self._store.leave()

    @request
    def status(self) -> Call[Status]:
        """Returns this member's own view, even without a quorum."""
        return self._store.status()

    @request
    def failed(self) -> Call[str]:
        """Waits until the member stops by itself, as after a disk error, and returns the reason."""
        return self._store.failed()

    @request
    def readyz(self) -> Call[Verdict]:
        """Returns whether the member can serve now, by the checks of `/readyz`. They fail without a quorum."""
        return self._store.readyz()

    @request
    def livez(self) -> Call[Verdict]:
        """Returns whether the member runs, by the checks of `/livez`. They do not depend on other members."""
        return self._store.livez()

    @request
    def metrics(self) -> Call[str]:
        """Returns the member's metrics in Prometheus' text format, without those of the process."""
        return self._store.metrics()


def _warn_in_uwsgi_master() -> None:
    master_pid = getattr(sys.modules.get("uwsgi"), "masterpid", None)
    if master_pid and master_pid() == os.getpid():
        log.warning("uWSGI's master closes the files of a running member when it reloads: start uWSGI with --lazy-apps")


def _share_in_child(parent: Store) -> Store:
    store = new_store()
    store.share_member_of(parent)
    keep_member(store)
    return store


def _standalone(member: int, peer: str | None) -> dict[str, Any]:
    """Describes a cluster of one. Without an address for peers, the member keeps its peer port closed."""
    if peer:
        return {"id": member, "members": {member: {"peer": peer}}}
    return _standalone(member, "127.0.0.1:7501") | {"listen_peer": "127.0.0.1:0"}
