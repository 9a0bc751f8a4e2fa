"""Keeps a cancelled coroutine's attempt open while a thread that it has started still runs."""

import asyncio
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import ContextVar
from typing import Any, ParamSpec, TypeVar

P = ParamSpec("P")
T = TypeVar("T")

calls: ContextVar[set[Future[Any]]] = ContextVar("vtq_calls")
"""The unfinished calls that the current job has passed to the default executor."""


class _Executor(ThreadPoolExecutor):
    def submit(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        future = super().submit(function, *args, **kwargs)
        if (unfinished := calls.get(None)) is not None:
            unfinished.add(future)
            future.add_done_callback(unfinished.discard)
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        # A stuck call must not keep `asyncio.run` from returning.
        super().shutdown(wait=False, cancel_futures=cancel_futures)


def install() -> None:
    """Replaces the default executor of an event loop that belongs to the worker."""
    asyncio.get_running_loop().set_default_executor(_Executor(thread_name_prefix="asyncio"))


async def wait(unfinished: set[Future[Any]]) -> None:
    while any(not future.done() for future in unfinished.copy()):
        await asyncio.sleep(0.02)
