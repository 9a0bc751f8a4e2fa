"""Coroutine functions that read their arguments when they are called, and not when they are awaited."""

import asyncio.coroutines
import functools
import inspect
import sys
from collections.abc import Callable, Coroutine
from typing import Any, NoReturn, TypeVar, cast

Function = TypeVar("Function", bound=Callable[..., Coroutine[Any, Any, Any]])


def eager(function: Function) -> Function:
    """Makes a function that returns a coroutine behave like a coroutine function, whose errors are raised by `await`."""

    @functools.wraps(function)
    def call(*args: Any, **kwargs: Any) -> Coroutine[Any, Any, Any]:
        try:
            return function(*args, **kwargs)
        except Exception as error:  # noqa: BLE001
            return _raise(error)

    # Frameworks would otherwise call it in a thread, and never await the result.
    if sys.version_info >= (3, 12):
        inspect.markcoroutinefunction(call)
    else:
        call._is_coroutine = asyncio.coroutines._is_coroutine  # type: ignore[attr-defined]
    return cast(Function, call)


async def _raise(error: Exception) -> NoReturn:
    raise error
