"""Observes the fixed addresses that a handler process binds. Two processes may be unable to share them."""

import errno
import functools
import os
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Literal

Event = Literal["bound", "in_use"]

_PROTOCOLS = {socket.SOCK_STREAM: "tcp", socket.SOCK_DGRAM: "udp"}


def watch(on_event: Callable[[Event, str], None]) -> None:
    """Calls `on_event` before `socket.bind` returns or raises."""
    if not issubclass(socket.socket, socket.SocketType):
        # gevent or eventlet has replaced the class.
        return
    original = socket.socket.bind

    def report(event: Event, sock: socket.socket, address: Any) -> None:
        # A report must not change the result of the application's call.
        with suppress(Exception):
            if name := _name(sock, address):
                on_event(event, name)

    @functools.wraps(original)
    def bind(sock: socket.socket, address: Any, /) -> None:
        try:
            original(sock, address)
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                report("in_use", sock, address)
            raise
        report("bound", sock, address)

    socket.socket.bind = bind  # type: ignore[assignment, method-assign]


def _name(sock: socket.socket, address: Any) -> str | None:
    """Returns `None` if the system chooses the address."""
    if sock.family in (socket.AF_INET, socket.AF_INET6) and sock.type in _PROTOCOLS:
        port = int(address[1])
        return f"{_PROTOCOLS[sock.type]}:{port}" if port else None
    if sock.family != socket.AF_UNIX or not address:
        return None
    path = os.fsencode(address) if isinstance(address, str) else bytes(address)
    is_abstract = path.startswith(b"\0")
    name = path.replace(b"\0", b"@") if is_abstract else os.path.abspath(path)
    return f"unix:{name.decode(errors='replace')}"
