"""Detects a queue of `multiprocessing` that a process of `--preload` has left locked, such as loguru's.

Releasing the lock would not help, because that process may have written half a message.
"""

import sys
import time
from collections.abc import Sequence
from typing import Any

from ._forks import instances

_CHECK_SECONDS = 0.05
_LOST_AFTER_SECONDS = 5


class Queues:
    def __init__(self, objects: Sequence[object]) -> None:
        module = sys.modules.get("multiprocessing.queues")
        self._queues = instances(objects, module.Queue, module.SimpleQueue) if module else []
        self._empty_since: dict[Any, float] = {}
        """Has each queue that has not been seen unlocked since a process ended."""

    def watch(self) -> None:
        """Call it when the end of a process may have interrupted a handler."""
        self._empty_since = dict.fromkeys(self._queues, time.monotonic()) | self._empty_since

    def next_check(self) -> float | None:
        """Returns the seconds after which to call `has_lost_lock`, if that is necessary."""
        return _CHECK_SECONDS if self._empty_since else None

    def has_lost_lock(self) -> bool:
        now = time.monotonic()
        for queue in list(self._empty_since):
            if queue._reader.closed or _is_free(queue._wlock):
                del self._empty_since[queue]
            elif queue._reader.poll():
                # A live writer keeps the lock while it waits for a slow reader.
                self._empty_since[queue] = now
        return any(now - since > _LOST_AFTER_SECONDS for since in self._empty_since.values())


def _is_free(lock: Any) -> bool:
    if not lock.acquire(timeout=_CHECK_SECONDS):
        return False
    lock.release()
    return True
