"""Manages Django's database connections around a job, as Django does around a request."""

import functools
import inspect
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any, cast

from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django import db

from .. import Context, Failure, _generators
from .._hooks import FailureHook
from . import _database


def close_old_connections(ctx: Context) -> Iterator[None]:
    """Middleware that closes expired and broken database connections, as Django does for each request."""
    if _is_in_test(ctx):
        yield
        return
    db.close_old_connections()
    try:
        yield
    finally:
        if _database.is_testing():
            # A persistent connection would keep the test runner from dropping the test database.
            db.connections.close_all()
        else:
            db.close_old_connections()


async def own_thread(ctx: Context) -> AsyncIterator[None]:
    """Middleware that gives a coroutine a thread for its queries, as Django does for each ASGI request."""
    if _is_in_test(ctx):
        yield
        return
    async with _thread():
        yield


# The connections of a coroutine are not in the event loop's thread, where synchronous middleware would look for them.
cast(Any, close_old_connections)._vtq_for_coroutines = own_thread

around_call = contextmanager(close_old_connections)


@contextmanager
def borrowed(alias: str) -> Iterator[None]:
    """Closes a connection that the block has opened, so that a task without queries does not hold it while it runs."""
    connection = db.connections[alias]
    was_open = connection.connection is not None
    try:
        yield
    finally:
        if not was_open:
            connection.close()


def around_hook(hook: FailureHook) -> FailureHook:
    """Returns a hook whose connections are managed like a job's connections."""

    @functools.wraps(hook)
    def call(failure: Failure) -> object:
        with around_call(failure.context):
            result = hook(failure)
        return wait(failure, result) if inspect.isawaitable(result) else result

    async def wait(failure: Failure, result: Any) -> None:
        async with asynccontextmanager(own_thread)(failure.context):
            await result

    return call


def around_worker_hook(hook: Callable[[], object]) -> Callable[[], object]:
    """Returns a hook that can query the database. Django rejects synchronous queries on an event loop."""

    @functools.wraps(hook)
    async def call() -> object:
        async with _thread():
            # sync_to_async rejects a coroutine function, but not a function that returns a coroutine.
            if generator := _generators.of(result := await sync_to_async(lambda: hook())()):
                return _in_threads(generator)
            return await result if inspect.isawaitable(result) else None

    return call


async def _in_threads(generator: _generators.AnyGenerator) -> AsyncIterator[None]:
    """Runs each part of a lifespan like a hook."""
    while True:
        async with _thread():
            if isinstance(generator, Generator):
                has_yielded = await sync_to_async(_generators.step)(generator)
            else:
                has_yielded = await _generators.advance(generator)
        if not has_yielded:
            return
        yield


@asynccontextmanager
async def _thread() -> AsyncIterator[None]:
    """Gives `sync_to_async` a new thread, and closes that thread's connections afterwards."""
    async with ThreadSensitiveContext():  # type: ignore[no-untyped-call, unused-ignore]
        try:
            yield
        finally:
            await sync_to_async(db.connections.close_all)()


def _is_in_test(ctx: Context) -> bool:
    """Test helpers run a job on the test's own connections. No worker holds its lease then."""
    return ctx._frame.get("holder") is None
