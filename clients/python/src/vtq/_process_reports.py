"""Tells the engine about a handler process itself: its addresses, and the error that ends it.

The observation begins when the package is imported, because Django loads the application before it calls a command.
"""

import errno
import faulthandler
import json
import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from . import _addresses, _traceback
from ._channel import Channel, Frame
from ._errors import causes, message_of

# This bounds the memory if each job binds a temporary path.
_MAX_EVENTS = 1000
_STDERR = 2


class _Reports:
    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """Makes the current process the one that reports. The addresses of its parent are not its own."""
        self._pid = os.getpid()
        self._lock = threading.RLock()
        self._channel: Channel | None = None
        self._backlog: list[str] = []
        self._events: set[tuple[_addresses.Event, str]] = set()
        self._last_in_use: str | None = None
        self._is_ending = False

    def connect(self, channel: Channel, manifest: str) -> None:
        """Sends the manifest and the earlier frames in one write, so that the engine has them before it sends a job."""
        with self._lock:
            channel.send_now("\n".join([manifest, *self._backlog]))
            self._channel = channel

    def address(self, event: _addresses.Event, address: str) -> None:
        if self._is_forked():
            return
        with self._lock:
            if event == "in_use":
                self._last_in_use = address
            if (event, address) in self._events or len(self._events) >= _MAX_EVENTS:
                return
            self._events.add((event, address))
            if event == "in_use":
                self._events.discard(("bound", address))
            self._send({"type": event, "address": address})

    @contextmanager
    def fatal_errors(self) -> Iterator[None]:
        """Reports the first exception that leaves such a block, and so ends the process."""
        try:
            yield
        except BaseException as error:
            is_success = isinstance(error, SystemExit) and error.code in (None, 0)
            if not (is_success or self._is_ending or self._is_forked()):
                self._send(self._fatal_frame(error))
            self._is_ending = True
            raise

    def _fatal_frame(self, error: BaseException) -> Frame:
        report = {"class": type(error).__name__, "message": message_of(error), "detail": _traceback.describe(error)}
        frame: Frame = {"type": "fatal", "error": report}
        is_in_use = any(isinstance(cause, OSError) and cause.errno == errno.EADDRINUSE for cause in causes(error))
        if is_in_use and self._last_in_use:
            frame["address"] = self._last_in_use
        return frame

    def _is_forked(self) -> bool:
        return os.getpid() != self._pid

    def _send(self, frame: Frame) -> None:
        if self._channel is None:
            self._backlog.append(json.dumps(frame))
        else:
            self._channel.send_now(json.dumps(frame))


reports = _Reports()

if "VTQ_SOCKET_FD" in os.environ:
    _addresses.watch(reports.address)
    # Enabling it later would replace the signal handlers of an embedded runtime, such as a JVM.
    if not faulthandler.is_enabled():
        with suppress(OSError, RuntimeError, ValueError):
            faulthandler.enable(_STDERR)
