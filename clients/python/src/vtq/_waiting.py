"""Waits for results. The waiters on one connection or pool share a poller, which runs one statement at a time.

LISTEN is not used, because it is unavailable behind a transaction pooler and through most ORMs.
"""

import asyncio
import os
import threading
import time
from collections.abc import Callable, Hashable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from typing import TypeVar, cast

from . import _drivers, _results
from ._drivers import Connection
from ._results import CHECK, Response, Stored

# The pause between two checks doubles from the first value to the second, and a new waiter resets it.
_MIN_PAUSE = 0.01
_MAX_PAUSE = 0.25

_Waiter = Future[Stored]
_Waiters = dict[_Waiter, int]
_AnyPoller = TypeVar("_AnyPoller", bound="_Poller")

# The lock also guards the waiters of each poller.
_lock = threading.Lock()
_pollers: dict[Hashable, "_Poller"] = {}


def wait(conn: Connection, queue: str, msg_id: int, timeout: float) -> Stored:
    """Returns a message's result. Raises `ResultError` or `TimeoutError`."""
    is_django = _drivers.sync_driver(conn) == "django"
    if timeout == 0:
        return _result_now(queue, msg_id, _drivers.fetch(conn, CHECK, _results.request(queue, [msg_id])))
    if is_django and (response := _ended_in_transaction(conn, queue, msg_id)):
        return response.result(msg_id)
    poller, waiter = _join_thread(conn, queue, msg_id)
    try:
        with suppress(TimeoutError):
            waiter.exception(timeout)
    finally:
        poller.remove(queue, waiter)
        if poller.borrows_connection:
            with poller.checking:
                pass
    return _result_of(waiter, queue, msg_id, timeout)


async def await_result(conn: Connection, queue: str, msg_id: int, timeout: float) -> Stored:
    """Like `wait`, for an asynchronous connection."""
    is_django = _drivers.async_driver(conn) == "django"
    if timeout == 0:
        return _result_now(queue, msg_id, await _drivers.afetch(conn, CHECK, _results.request(queue, [msg_id])))
    if is_django:
        from asgiref.sync import sync_to_async

        if response := await sync_to_async(
            lambda: _ended_in_transaction(_drivers.in_this_thread(conn), queue, msg_id)
        )():
            return response.result(msg_id)
    poller, waiter = _join_thread(conn, queue, msg_id) if is_django else _join_task(conn, queue, msg_id)
    loop, has_ended = asyncio.get_running_loop(), asyncio.Event()
    waiter.add_done_callback(lambda _: loop.call_soon_threadsafe(has_ended.set))
    try:
        with suppress(TimeoutError):
            await asyncio.wait_for(has_ended.wait(), timeout)
    finally:
        poller.remove(queue, waiter)
        if isinstance(poller, _TaskPoller) and poller.borrows_connection:
            async with poller.checking:
                pass
    return _result_of(waiter, queue, msg_id, timeout)


class _Poller:
    """Runs until it has no waiters.

    If `borrows_connection` is true, a waiter returns only after the current check, so that its caller can use the
    connection again.
    """

    _wake: threading.Event | asyncio.Event

    def __init__(self, key: Hashable, *, borrows_connection: bool) -> None:
        self.borrows_connection = borrows_connection
        self._key = key
        self._queues: dict[str, _Waiters] = {}
        self._pause = _MIN_PAUSE
        self._snapshot_at: str | None = None

    def add(self, queue: str, msg_id: int) -> _Waiter:
        """The caller must have the lock."""
        waiter: _Waiter = Future()
        self._queues.setdefault(queue, {})[waiter] = msg_id
        self._pause = _MIN_PAUSE
        self._wake.set()
        return waiter

    def remove(self, queue: str, waiter: _Waiter) -> bool:
        with _lock:
            if self._queues.get(queue, {}).pop(waiter, None) is None:
                return False
            if not self._queues[queue]:
                del self._queues[queue]
            if not self._queues:
                self._wake.set()
            return True

    def _next_round(self) -> dict[str, _Waiters]:
        """Returns the waiters to check. Each queue gets a statement, so that a missing queue affects no other."""
        with _lock:
            self._wake.clear()
            self._pause = min(2 * self._pause, _MAX_PAUSE)
            if not self._queues:
                del _pollers[self._key]
            return {queue: waiters.copy() for queue, waiters in self._queues.items()}

    @contextmanager
    def _reporting_errors(self, queue: str, waiters: _Waiters) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # noqa: BLE001
            for waiter in waiters:
                if self.remove(queue, waiter):
                    waiter.set_exception(error)

    def _deliver(self, queue: str, waiters: _Waiters, text: str) -> None:
        response = Response(queue, text)
        for waiter, msg_id in waiters.items():
            if response.has_ended(msg_id):
                with self._reporting_errors(queue, {waiter: msg_id}):
                    result = response.result(msg_id)
                    if self.remove(queue, waiter):
                        waiter.set_result(result)
        previous, self._snapshot_at = self._snapshot_at, response.snapshot_at
        if response.has_writes:
            raise RuntimeError("cannot wait for a result in a transaction with uncommitted writes: commit first")
        if previous is not None and previous == response.snapshot_at:
            raise RuntimeError("cannot wait for a result in a repeatable read or serializable transaction: pass a pool")


class _ThreadPoller(_Poller):
    def __init__(self, key: Hashable, conn: Connection, django_alias: str | None) -> None:
        super().__init__(key, borrows_connection=django_alias is None and not _drivers.is_pool(conn))
        self.checking = threading.Lock()
        self._wake: threading.Event = threading.Event()
        target, argument = (self._run, conn) if django_alias is None else (self._run_for_django, django_alias)
        threading.Thread(target=target, args=[argument], name="vtq-results", daemon=True).start()

    def _run_for_django(self, alias: str) -> None:
        from django.db import connections

        # Django gives each thread a separate connection.
        try:
            self._run(connections[alias])
        finally:
            connections[alias].close()

    def _run(self, conn: Connection) -> None:
        while True:
            with self.checking:
                if not (queues := self._next_round()):
                    return
                for queue, waiters in queues.items():
                    with self._reporting_errors(queue, waiters):
                        request = _results.request(queue, waiters.values())
                        self._deliver(queue, waiters, _drivers.fetch(conn, CHECK, request))
            time.sleep(_MIN_PAUSE)
            self._wake.wait(self._pause - _MIN_PAUSE)


class _TaskPoller(_Poller):
    def __init__(self, key: Hashable, conn: Connection) -> None:
        super().__init__(key, borrows_connection=not _drivers.is_pool(conn))
        self.checking = asyncio.Lock()
        self._wake: asyncio.Event = asyncio.Event()
        self._task = asyncio.create_task(self._run(conn), name="vtq-results")
        self._task.add_done_callback(self._unregister)

    def _unregister(self, _: object) -> None:
        # An event loop cancels its tasks when it stops.
        with _lock:
            if _pollers.get(self._key) is self:
                del _pollers[self._key]

    async def _run(self, conn: Connection) -> None:
        while True:
            async with self.checking:
                if not (queues := self._next_round()):
                    return
                for queue, waiters in queues.items():
                    with self._reporting_errors(queue, waiters):
                        request = _results.request(queue, waiters.values())
                        self._deliver(queue, waiters, await _drivers.afetch(conn, CHECK, request))
            await asyncio.sleep(_MIN_PAUSE)
            with suppress(TimeoutError):
                await asyncio.wait_for(self._wake.wait(), self._pause - _MIN_PAUSE)


def _join_thread(conn: Connection, queue: str, msg_id: int) -> tuple[_ThreadPoller, _Waiter]:
    conn = _drivers.unscoped(conn)
    alias = conn.alias if _drivers.sync_driver(conn) == "django" else None
    key = id(conn) if alias is None else alias
    return _join(key, lambda: _ThreadPoller(key, conn, alias), queue, msg_id)


def _join_task(conn: Connection, queue: str, msg_id: int) -> tuple[_TaskPoller, _Waiter]:
    conn = _drivers.unscoped(conn)
    key = (id(conn), asyncio.get_running_loop())
    return _join(key, lambda: _TaskPoller(key, conn), queue, msg_id)


def _join(key: Hashable, start: Callable[[], _AnyPoller], queue: str, msg_id: int) -> tuple[_AnyPoller, _Waiter]:
    with _lock:
        if key not in _pollers:
            _pollers[key] = start()
        return cast(_AnyPoller, _pollers[key]), _pollers[key].add(queue, msg_id)


def _ended_in_transaction(django_connection: Connection, queue: str, msg_id: int) -> Response | None:
    """Django's poller has a separate connection, which cannot see a job that has run in a test's transaction."""
    if not django_connection.in_atomic_block or django_connection.needs_rollback:
        return None
    response = Response(queue, _drivers.fetch(django_connection, CHECK, _results.request(queue, [msg_id])))
    return response if response.has_writes and response.is_final(msg_id) else None


def _result_now(queue: str, msg_id: int, text: str) -> Stored:
    response = Response(queue, text)
    if not response.has_ended(msg_id):
        raise TimeoutError(f"job {queue}/{msg_id} has not ended")
    return response.result(msg_id)


def _result_of(waiter: _Waiter, queue: str, msg_id: int, timeout: float) -> Stored:
    if not waiter.done():
        raise TimeoutError(f"job {queue}/{msg_id} has not ended within {timeout:g} s")
    return waiter.result()


def _forget_pollers() -> None:
    """A forked process has none of its parent's threads."""
    global _lock
    _lock = threading.Lock()
    _pollers.clear()


# Windows has no fork.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget_pollers)
