"""What only a client has: endpoints, TLS and credentials."""

import os
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from threading import Thread

from ._errors import Forked, create
from ._log import log
from ._native import SecretRequest, Store
from ._process import PerProcess, new_store
from ._stream import Stream

_LOCAL_CLUSTER = "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403"


@dataclass(frozen=True)
class Tls:
    """PEM files: the CA that has signed the members' certificates, and the client's own if they require one."""

    ca: str | os.PathLike[str]
    cert: str | os.PathLike[str] = ""
    key: str | os.PathLike[str] = ""


def tls_from(variable: Callable[[str], str | None]) -> Tls | None:
    files = [variable(f"QUORATE_CLIENT_TLS_{name}") or "" for name in ("CA", "CERT", "KEY")]
    return Tls(*files) if any(files) else None


class BaseClient(PerProcess):
    def __init__(
        self,
        endpoints: str | Iterable[str] | None = None,
        *,
        timeout: float = 5,
        tls: Tls | None = None,
        user: str | None = None,
        password: str | Callable[[], str] | None = None,
        token: str | Callable[[], str] | None = None,
    ) -> None:
        """Creates a client, which connects at its first request.

        Without `endpoints`, it reads `QUORATE_ENDPOINTS`, `QUORATE_CLIENT_TLS_CA`, `QUORATE_CLIENT_TLS_CERT`,
        `QUORATE_CLIENT_TLS_KEY`, `QUORATE_USER` and `QUORATE_PASSWORD`.

        Args:
            endpoints: The members, as `host:port,host:port` or a list. `srv:NAME` stands for the SRV records of a name.
                If this is omitted, the `QUORATE_*` variables supply the endpoints, and the defaults for `tls`, `user`
                and `password`.
            timeout: The seconds for a request that sets none, with all its retries.
            password: A function is called now, and on another thread whenever the cluster refuses its result.
            token: Replaces `user` and `password`. It can be a function too.
        """
        if endpoints is None:
            endpoints = os.getenv("QUORATE_ENDPOINTS") or _LOCAL_CLUSTER
            tls = tls or tls_from(os.getenv)
            if token is None:
                user = user or os.getenv("QUORATE_USER") or None
                password = password or (os.getenv("QUORATE_PASSWORD") if user else None)
        if (user is None) != (password is None) or (user is not None and token is not None):
            raise create("invalid", "a login needs either both user and password, or only a token")
        secret = token if password is None else password
        addresses = [endpoints] if isinstance(endpoints, str) else list(endpoints)
        # A forked child connects again, perhaps in another working directory.
        files = None if tls is None else (_absolute(tls.ca), _absolute(tls.cert), _absolute(tls.key))
        self._open(partial(_connect, addresses, timeout, files, user, secret))


def _absolute(file: str | os.PathLike[str]) -> str:
    """Keeps an empty path, which means no file. `os.path.abspath` would misread `..` after a symbolic link."""
    path = os.fspath(file)
    return os.path.join(os.getcwd(), path) if path and not os.path.isabs(path) else path


def _connect(
    endpoints: list[str],
    timeout: float,
    files: tuple[str, str, str] | None,
    user: str | None,
    secret: str | Callable[[], str] | None,
) -> Store:
    store = new_store()
    first_secret = secret() if callable(secret) else secret
    if requests := store.connect(endpoints, timeout, files, user, first_secret, callable(secret)):
        Thread(target=_reload, args=(Stream(requests), secret), name="quorate-secret", daemon=True).start()
    return store


def _reload(requests: Stream[SecretRequest], secret: Callable[[], str]) -> None:
    """Calls the user's function for the extension, whose threads never run Python."""
    # Unlike a thread, a greenlet survives a fork.
    with suppress(Forked):
        for request in requests:
            try:
                request.answer(secret())
            except Exception:
                log.exception("cannot reload the password or token")
                request.answer(None)
