"""Calls a handler inside an application's middleware."""

import contextvars
import inspect
import sys
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    AsyncExitStack,
    ExitStack,
    asynccontextmanager,
    contextmanager,
)
from typing import Any, Protocol

from . import _returned, _sentry, _tracing
from ._context import Context

MiddlewareFunction = Callable[[Context], Iterator[None] | AsyncIterator[None]]
RunInThread = Callable[[Callable[[], Any]], Awaitable[Any]]


class _Runnable(Protocol):
    kind: str

    @property
    def _is_async(self) -> bool: ...

    def _call(self, ctx: Context, payload: Any) -> Any: ...


class Middleware:
    """Asynchronous middleware runs on the event loop. It encloses synchronous middleware, which runs with the handler."""

    def __init__(self) -> None:
        self._sync: list[Callable[[Context], AbstractContextManager[None]]] = []
        self._async: list[Callable[[Context], AbstractAsyncContextManager[None]]] = []

    def add(self, function: MiddlewareFunction) -> None:
        if inspect.isasyncgenfunction(function):
            self._async.append(asynccontextmanager(function))
        elif inspect.isgeneratorfunction(function):
            self._sync.append(contextmanager(function))
        else:
            raise TypeError(f"middleware {function!r} must be a generator function that yields once")

    def needs_loop(self, job: _Runnable) -> bool:
        return job._is_async or bool(self._async)

    def call(self, job: _Runnable, ctx: Context, payload: Any) -> Any:
        """Calls a job for which `needs_loop` is false."""
        with ExitStack() as stack:
            _enter_integrations(stack, ctx)
            return self._call_sync(job, ctx, payload)

    async def acall(self, job: _Runnable, ctx: Context, payload: Any, run_in_thread: RunInThread) -> Any:
        async with AsyncExitStack() as stack:
            _enter_integrations(stack, ctx)
            for enter_async in self._async:
                await stack.enter_async_context(enter_async(ctx))
            if not job._is_async:
                return await run_in_thread(lambda: self._call_sync(job, ctx, payload))
            for enter in self._sync:
                # Django's middleware must wait for another thread. `contextmanager` has copied the attribute.
                if for_coroutines := getattr(enter, "_vtq_for_coroutines", None):
                    await stack.enter_async_context(asynccontextmanager(for_coroutines)(ctx))
                else:
                    stack.enter_context(enter(ctx))
            try:
                result = await job._call(ctx, payload)
                return None if result is None else await _returned.of_coroutine(job.kind, result)
            finally:
                _leave_handler(ctx)

    def _call_sync(self, job: _Runnable, ctx: Context, payload: Any) -> Any:
        ctx._thread_id = threading.get_ident()
        try:
            return self._call_in_middleware(job, ctx, payload)
        finally:
            ctx._thread_id = None

    def _call_in_middleware(self, job: _Runnable, ctx: Context, payload: Any) -> Any:
        with ExitStack() as stack:
            for enter in self._sync:
                stack.enter_context(enter(ctx))
            try:
                return _returned.of_function(job.kind, job._call(ctx, payload))
            finally:
                _leave_handler(ctx)


def _leave_handler(ctx: Context) -> None:
    ctx._task = None
    ctx._variables = contextvars.copy_context()
    if (steps := vars(ctx).get("_steps")) and (error := sys.exception()):
        steps.note_error(error)
    # Middleware sees a suspension or a fatal error, even if the handler has caught it or has raised something else.
    ctx._raise_if_ended()


def _enter_integrations(stack: ExitStack | AsyncExitStack, ctx: Context) -> None:
    if _sentry.is_enabled():
        stack.enter_context(_sentry.job_scope(ctx))
    if _tracing.is_enabled():
        stack.enter_context(_tracing.continue_trace(ctx))
    # A failure in middleware, or a handler that never returns, is reported with these variables.
    ctx._variables = contextvars.copy_context()
