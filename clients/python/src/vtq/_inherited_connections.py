"""Keeps the processes of `--preload` from sharing a connection, on which they would read each other's replies."""

import os
import socket
import stat
import subprocess
import sys
from collections.abc import Callable, Container, Sequence
from contextlib import suppress
from typing import Any

from ._forks import instances, instances_named
from ._log import logger

Files = Container[tuple[int, int]]
"""Devices and inodes."""

_POOLING_BACKENDS = ("django.db.backends.postgresql.base", "django.db.backends.oracle.base")
# The clients that do not reconnect, each with a test of whether it is open.
_FAILING_CLIENTS: dict[str, Callable[[Any], object]] = {
    "psycopg.Connection": lambda client: not client.closed,
    "psycopg.AsyncConnection": lambda client: not client.closed,
    "psycopg2.extensions.connection": lambda client: not client.closed,
    "asyncpg.Connection": lambda client: not client.is_closed(),
    "smtplib.SMTP": lambda client: client.sock,
}


class Pools:
    """The pools of Django and SQLAlchemy, which do not notice a fork."""

    def __init__(self, objects: Sequence[object]) -> None:
        sqlalchemy = sys.modules.get("sqlalchemy.engine")
        engines = instances(objects, sqlalchemy.Engine) if sqlalchemy else []
        self._engines = [engine for engine in engines if not _is_in_memory(engine.url)]
        self._abandoned: list[object] = []
        """The destructors of these pools would wait for their threads, or warn about their connections."""

    def close(self) -> None:
        """Call it in the parent, which would otherwise keep idle connections."""
        if (django := sys.modules.get("django.db")) and sys.modules["django.conf"].settings.configured:
            django.connections.close_all()
        for pools in _django_pools():
            while pools:
                pools.popitem()[1].close()
        for engine in self._engines:
            # The event loop of an asynchronous connection has ended.
            engine.dispose(close=not engine.dialect.is_async)

    def forget(self) -> None:
        """Call it in a forked process, because a thread of the parent may have connected again."""
        for pools in _django_pools():
            self._abandoned += pools.values()
            pools.clear()
        for engine in self._engines:
            self._abandoned.append(engine.pool)
            engine.dispose(close=False)


class Pipes:
    """The pipes from which the application may read replies. Processes can share a pipe to which they only write."""

    def __init__(self, objects: Sequence[object]) -> None:
        self._helpers = [one for one in instances(objects, subprocess.Popen) if getattr(one, "stdout", None)]
        module = sys.modules.get("multiprocessing.connection")
        self._readers = [one for one in instances(objects, module.Connection) if one.readable] if module else []

    def peers(self) -> list[str]:
        """Omits the pipes of `multiprocessing`, because executors and log queues have some that do no harm."""
        return [f"subprocess {helper.pid}" for helper in self._helpers if not helper.stdout.closed]

    def descriptors(self) -> list[int]:
        streams = [stream for helper in self._helpers for stream in (helper.stdin, helper.stdout, helper.stderr)]
        return [end.fileno() for end in (*streams, *self._readers) if end and not end.closed]


def failing_clients(objects: Sequence[object]) -> list[str]:
    """Returns the classes of the open connections that are known to fail in a forked process."""
    return [path for path, is_open in _FAILING_CLIENTS.items() if any(map(is_open, instances_named(objects, path)))]


def warn(clients: list[str], pipes: Pipes, kept: Files) -> None:
    """Most clients reconnect, so only the known failures are a warning."""
    if not (peers := sorted({*_connections(kept).values(), *pipes.peers()})):
        return
    text = "with --preload, handler processes cannot use the connections that the import has opened to %s. %s"
    extra = {"event": "preload_connections"}
    if failing := [*clients, *pipes.peers()]:
        advice = f"Jobs that use these will fail, so open them in a startup hook: {', '.join(failing)}"
        logger.warning(text, ", ".join(peers), advice, extra=extra)
    else:
        logger.info(text, ", ".join(peers), "Most clients reconnect. Open any other in a startup hook", extra=extra)


def cut(pipes: Pipes, kept: Files) -> None:
    """Makes each connection look closed by its server. Closing it would let another file take its descriptor."""
    closed, peer = socket.socketpair()
    peer.close()
    with closed:
        closed.setblocking(False)
        for descriptor in (*_connections(kept), *pipes.descriptors()):
            os.dup2(closed.fileno(), descriptor, inheritable=False)


def _connections(kept: Files) -> dict[int, str]:
    """Returns the descriptor and the peer of each connection."""
    found = {}
    for descriptor in map(int, os.listdir("/dev/fd")):
        # The descriptor may be closed by now, or its socket may have no peer.
        with suppress(OSError):
            status = os.fstat(descriptor)
            is_own_socket = stat.S_ISSOCK(status.st_mode) and (status.st_dev, status.st_ino) not in kept
            if is_own_socket and (peer := _peer(descriptor)):
                found[descriptor] = peer
    return found


def _peer(descriptor: int) -> str | None:
    """Returns `None` for a datagram socket, and for a pair such as the one that wakes an event loop."""
    # With this flag, Python does not apply its default timeout, which would change the socket for all processes.
    probe = socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK, fileno=descriptor)
    try:
        if probe.getsockopt(socket.SOL_SOCKET, socket.SO_TYPE) == socket.SOCK_DGRAM:
            return None
        peer = probe.getpeername()
    finally:
        probe.detach()
    return f"{peer[0]}:{peer[1]}" if isinstance(peer, tuple) else os.fsdecode(peer).replace("\0", "@") or None


def _django_pools() -> list[dict[str, Any]]:
    backends = filter(None, map(sys.modules.get, _POOLING_BACKENDS))
    return [getattr(backend.DatabaseWrapper, "_connection_pools", {}) for backend in backends]


def _is_in_memory(url: Any) -> bool:
    """Such a database would be lost with its connection."""
    has_no_file = not url.database or ":memory:" in url.database or url.query.get("mode") == "memory"
    return bool(url.get_backend_name() == "sqlite" and has_no_file)
