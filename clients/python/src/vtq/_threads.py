"""The threads for synchronous handlers."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from queue import SimpleQueue
from typing import TypeVar

T = TypeVar("T")


def wrap_future(future: Future[T]) -> asyncio.Future[T]:
    """Like asyncio's function, which in Python 3.14 does not wake the loop if the thread is a greenlet."""
    wrapped = asyncio.wrap_future(future)
    loop = wrapped.get_loop()

    def wake(_: Future[T]) -> None:
        # The loop may have closed.
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(lambda: None)

    future.add_done_callback(wake)
    return wrapped


class Threads:
    """A pool that grows on demand. Unlike `ThreadPoolExecutor`, it lets the process exit while a handler is blocked."""

    def __init__(self) -> None:
        self._calls: SimpleQueue[Callable[[], Callable[[], object]] | None] = SimpleQueue()
        self._lock = threading.Lock()
        self._started = 0
        self._busy = 0

    def submit(self, call: Callable[[], Callable[[], object]]) -> None:
        """Runs `call`, which returns a function that reports its result.

        The thread counts as idle before that report, so the job that follows it does not start another thread.
        """
        with self._lock:
            if self._busy == self._started:
                threading.Thread(target=self._work, name=f"vtq-handler-{self._started}", daemon=True).start()
                self._started += 1
            self._busy += 1
        self._calls.put(call)

    def is_busy(self) -> bool:
        return self._busy > 0

    def close(self) -> None:
        for _ in range(self._started):
            self._calls.put(None)

    def _work(self) -> None:
        while (call := self._calls.get()) is not None:
            report = call()
            with self._lock:
                self._busy -= 1
            report()
