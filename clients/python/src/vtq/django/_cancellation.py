"""Calls a task so that it can notice the cancellation of its attempt."""

import asyncio
from contextvars import ContextVar
from inspect import iscoroutinefunction
from typing import Any

from asgiref.sync import async_to_sync

from .. import Context, _returned

_current: ContextVar[Context] = ContextVar("vtq_task")


def raise_if_cancelled() -> None:
    """Raises `asyncio.CancelledError` if the running task's attempt is cancelled. Call it in long synchronous tasks.

    It does nothing outside of a task, or with another backend.
    """
    if ctx := _current.get(None):
        ctx.raise_if_cancelled()


def call(ctx: Context, task: Any, args: list[Any], kwargs: dict[str, Any]) -> Any:
    token = _current.set(ctx)
    try:
        if iscoroutinefunction(task.func):
            return async_to_sync(_acall)(ctx, task, args, kwargs)
        return _returned.of_function(ctx.kind, task.call(*args, **kwargs))
    finally:
        _current.reset(token)


async def _acall(ctx: Context, task: Any, args: list[Any], kwargs: dict[str, Any]) -> Any:
    ctx._nested_task = asyncio.current_task()
    try:
        ctx.raise_if_cancelled()
        return await _returned.of_coroutine(ctx.kind, await task.acall(*args, **kwargs))
    finally:
        ctx._nested_task = None
