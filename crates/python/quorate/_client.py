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

type _Secret = str | Callable[[], str]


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
        cluster_id: int | None = None,
        timeout: float = 5,
        tls: Tls | None = None,
        user: str | None = None,
        password: str | Callable[[], str] | None = None,
        token: str | Callable[[], str] | None = None,
    ) -> None:
        """Creates a client, which connects at its first request.

        Without `endpoints`, it reads the variables of the commands: `QUORATE_ENDPOINTS`, `QUORATE_CLUSTER_ID`,
        `QUORATE_CLIENT_TLS_CA`, `QUORATE_CLIENT_TLS_CERT`, `QUORATE_CLIENT_TLS_KEY`, `QUORATE_USER`,
        `QUORATE_PASSWORD`, `QUORATE_PASSWORD_FILE`, `QUORATE_TOKEN` and `QUORATE_TOKEN_FILE`. Other arguments take
        precedence over them.

        Args:
            endpoints: The members, as `host:port,host:port` or a list. `srv:NAME` stands for the SRV records of a name.
            cluster_id: The only cluster to use. By default, the client keeps to the one that responds first.
            timeout: The seconds for a request that sets none, with all its retries.
            password: A function is called now, and on another thread whenever the cluster refuses its result.
            token: Replaces `user` and `password`. It can be a function too.
        """
        if endpoints is None:
            endpoints = os.getenv("QUORATE_ENDPOINTS") or _LOCAL_CLUSTER
            tls = tls or tls_from(os.getenv)
            cluster_id = _cluster_id_from_env() if cluster_id is None else cluster_id
            if token is None:
                user, password, token = _login_from_env(user, password)
        if cluster_id is not None and not 0 < cluster_id < 2**64:
            raise create("invalid", f"no cluster has the id {cluster_id}")
        if (user is None) != (password is None) or (user is not None and token is not None):
            raise create("invalid", "a login needs either both user and password, or only a token")
        secret = token if password is None else password
        addresses = [endpoints] if isinstance(endpoints, str) else list(endpoints)
        # A forked child connects again, perhaps in another working directory.
        files = None if tls is None else (_absolute(tls.ca), _absolute(tls.cert), _absolute(tls.key))
        self._open(partial(_connect, addresses, cluster_id, timeout, files, user, secret))


def _cluster_id_from_env() -> int | None:
    text = os.getenv("QUORATE_CLUSTER_ID", "").removeprefix("\ufeff").strip().strip("\"'").strip()
    if text and not text.isdecimal():
        raise create("invalid", "QUORATE_CLUSTER_ID: it must be a decimal number")
    return int(text) if text else None


def _login_from_env(user: str | None, password: _Secret | None) -> tuple[str | None, _Secret | None, _Secret | None]:
    """Returns the user, the password and the token."""
    name = user or os.getenv("QUORATE_USER")
    if not name:
        token = _secret_from_env("QUORATE_TOKEN", str.strip)
        if token is None and os.getenv("QUORATE_PASSWORD_FILE"):
            raise create("invalid", "QUORATE_PASSWORD_FILE: it needs QUORATE_USER")
        return None, password, token

    password = password or _secret_from_env("QUORATE_PASSWORD", lambda text: text.strip("\r\n"))
    if password is None and not user and ":" in name:
        name, password = name.split(":", 1)
    return name, password, None


def _secret_from_env(variable: str, tidy: Callable[[str], str]) -> _Secret | None:
    """A file takes precedence. It is returned as a function, so that it is read again when its secret is refused."""
    if file := _absolute(os.getenv(f"{variable}_FILE", "")):
        return lambda: tidy(Store.read_secret(f"{variable}_FILE", file))
    return tidy(os.getenv(variable, "")) or None


def _absolute(file: str | os.PathLike[str]) -> str:
    """Keeps an empty path, which means no file. `os.path.abspath` would misread `..` after a symbolic link."""
    path = os.fspath(file)
    return os.path.join(os.getcwd(), path) if path and not os.path.isabs(path) else path


def _connect(
    endpoints: list[str],
    cluster_id: int | None,
    timeout: float,
    files: tuple[str, str, str] | None,
    user: str | None,
    secret: str | Callable[[], str] | None,
) -> Store:
    store = new_store()
    first_secret = secret() if callable(secret) else secret
    if requests := store.connect(endpoints, cluster_id, timeout, files, (user, first_secret), callable(secret)):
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
