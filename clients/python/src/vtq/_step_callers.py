"""How a step does its I/O: by blocking its thread, or by awaiting."""

import asyncio
import inspect
import time
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar, cast

from . import _atomic, _drivers
from ._channel import Frame
from ._drivers import Connection
from ._errors import InvalidStep
from ._pausing_loop import is_in_event_loop
from ._step_store import Delivery, Store

T = TypeVar("T")


class Blocking:
    """Serves the synchronous methods of `Context`. Its coroutines never suspend, so `run` can run them."""

    def check_thread(self, name: str) -> None:
        if is_in_event_loop():
            raise RuntimeError(
                f'step "{name}" would block the event loop: in a coroutine, await astep, asleep, await_for, '
                "await_any, astart or acall"
            )

    def check_connection(self, conn: Connection) -> None:
        _drivers.sync_driver(conn)
        _reject_pool(conn)

    def atomic_blocks(self) -> list[_atomic.Transaction]:
        """Returns the Django transactions that a suspension would roll back."""
        return _atomic.with_writes()

    async def ask(self, store: Store, ctx: Delivery, request: str) -> Frame:
        return store.ask(ctx, request)

    async def write(self, conn: Connection, sql: str, parameter: str) -> str:
        return _drivers.write(conn, sql, parameter)

    async def call(self, name: str, fn: Callable[[], Any]) -> Any:
        if inspect.iscoroutine(value := fn()):
            value.close()
            raise InvalidStep(f'the function of step "{name}" returned a coroutine: await astep instead')
        return value

    async def pause(self, seconds: float) -> None:
        if seconds:
            time.sleep(seconds)  # noqa: ASYNC251


class Awaiting:
    """Serves the asynchronous methods of `Context`."""

    def check_thread(self, name: str) -> None:
        """Any thread with an event loop will do."""

    def check_connection(self, conn: Connection) -> None:
        _drivers.async_driver(conn)
        _reject_pool(conn)

    def atomic_blocks(self) -> list[_atomic.Transaction]:
        """Django has no transactions in coroutines."""
        return []

    async def ask(self, store: Store, ctx: Delivery, request: str) -> Frame:
        return await store.aask(ctx, request)

    async def write(self, conn: Connection, sql: str, parameter: str) -> str:
        return await _drivers.awrite(conn, sql, parameter)

    async def call(self, name: str, fn: Callable[[], Any]) -> Any:
        return await value if inspect.isawaitable(value := fn()) else value

    async def pause(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


Caller = Blocking | Awaiting
BLOCKING = Blocking()
AWAITING = Awaiting()


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Returns the value of a coroutine that never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return cast(T, stop.value)
    raise AssertionError("a synchronous call was suspended")


def _reject_pool(conn: Connection) -> None:
    if _drivers.is_pool(conn):
        raise TypeError("a step needs the connection that has the transaction, not a pool or an engine")
