"""Keeps the handlers and listeners of `logging` working in the processes of `--preload`."""

import atexit
import queue
from collections.abc import Sequence
from logging.handlers import BufferingHandler, QueueListener, SocketHandler, SysLogHandler
from threading import Thread
from typing import Any

from ._forks import instances


class Logging:
    def __init__(self, objects: Sequence[object]) -> None:
        self._listeners = [listener for listener in instances(objects, QueueListener) if listener._thread]
        self._handlers = instances(objects, BufferingHandler, SocketHandler, SysLogHandler)
        self._paused: list[QueueListener] = []

    def threads(self) -> list[Thread]:
        return [listener._thread for listener in self._listeners]

    def pause(self) -> None:
        """Call it before a fork. A `SimpleQueue` cannot be reset afterwards, so no thread may hold its lock."""
        self._paused = [one for one in self._listeners if one._thread and isinstance(one.queue, queue.SimpleQueue)]
        for listener in self._paused:
            listener.stop()

    def resume(self) -> None:
        """Call it in the parent."""
        for listener in self._paused:
            listener.start()

    def renew(self) -> None:
        """Call it in a forked process. The parent writes the records that were pending."""
        for handler in self._handlers:
            if isinstance(handler, BufferingHandler):
                handler.buffer.clear()
            else:
                _disconnect(handler)
        for listener in self._listeners:
            _restart(listener)


def _disconnect(handler: Any) -> None:
    """The handler connects again for its next record."""
    name = "sock" if isinstance(handler, SocketHandler) else "socket"
    # A subclass may connect only in its constructor, perhaps with TLS.
    if (name == "sock" or type(handler) is SysLogHandler) and (connection := getattr(handler, name, None)):
        connection.close()
        setattr(handler, name, None)


def _restart(listener: Any) -> None:
    records = listener.queue
    if isinstance(records, queue.Queue):
        # The queue would wake a thread that this process lacks.
        queue.Queue.__init__(records, records.maxsize)
    elif isinstance(records, queue.SimpleQueue):
        while not records.empty():
            records.get()
    else:
        # A queue of `multiprocessing` still reaches the parent's thread, which a shutdown hook must not stop.
        listener.enqueue_sentinel = lambda: None
        return
    listener._thread = None
    listener.start()
    atexit.register(_stop, listener)


def _stop(listener: Any) -> None:
    # A shutdown hook may have stopped it.
    if listener._thread:
        listener.stop()
