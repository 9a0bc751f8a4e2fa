"""The generators of hooks that are written like a FastAPI lifespan."""

from collections.abc import AsyncGenerator, Generator
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from types import AsyncGeneratorType, GeneratorType
from typing import Any

AnyGenerator = Generator[Any, None, Any] | AsyncGenerator[Any, None]

_ENDED = object()


def of(result: object) -> AnyGenerator | None:
    """Returns the generator that a hook has returned, also if `contextlib` has wrapped it.

    Other context managers do not count, because a hook may return a connection or a file that it has opened.
    """
    if isinstance(result, AbstractContextManager | AbstractAsyncContextManager):
        result = getattr(result, "gen", None)
    return result if isinstance(result, GeneratorType | AsyncGeneratorType) else None


def step(generator: Generator[Any, None, Any]) -> bool:
    """Runs a generator to its next `yield`. Returns false if it ends instead."""
    return next(generator, _ENDED) is not _ENDED


async def advance(generator: AnyGenerator) -> bool:
    """Like `step`, for both types of generator."""
    return step(generator) if isinstance(generator, Generator) else await anext(generator, _ENDED) is not _ENDED
