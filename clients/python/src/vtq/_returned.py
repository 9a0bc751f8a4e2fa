"""Keeps a job from counting as done when its handler has returned its work instead of doing it."""

import asyncio
from collections.abc import Awaitable, Coroutine
from concurrent.futures import Future
from types import AsyncGeneratorType, GeneratorType


def of_function(kind: str, value: object) -> object:
    """Returns the result of a synchronous handler. It waits for a future of an executor."""
    if value is None:
        return None
    if isinstance(value, Future):
        return of_function(kind, value.result())
    # Any other awaitable may be a handle of work that is meant to run elsewhere, as with Ray and Dask.
    if isinstance(value, Coroutine | asyncio.Future):
        what = "a coroutine" if _close_if_coroutine(value) else "an awaitable"
        raise TypeError(f"job {kind!r} returned {what}: define it and its decorators with async def")
    return _unless_generator(kind, value)


async def of_coroutine(kind: str, value: object) -> object:
    """Returns the result of an asynchronous handler. It awaits a task, a future or any other awaitable.

    Rejecting those would leave a task running beside the retry, and fail a job that returns a model of an ORM whose
    models are awaitable.
    """
    if isinstance(value, Future):
        value = asyncio.wrap_future(value)
    if isinstance(value, Awaitable) and not isinstance(value, Coroutine):
        value = await value
    if _close_if_coroutine(value):
        raise TypeError(f"job {kind!r} returned a coroutine, whose body has not run: await it")
    return _unless_generator(kind, value)


def _close_if_coroutine(value: object) -> bool:
    """Prevents Python's warning that the coroutine was never awaited."""
    if not isinstance(value, Coroutine):
        return False
    value.close()
    return True


def _unless_generator(kind: str, value: object) -> object:
    if isinstance(value, GeneratorType | AsyncGeneratorType):
        raise TypeError(f"job {kind!r} returned a generator, whose body has not run: iterate over it in the handler")
    return value
