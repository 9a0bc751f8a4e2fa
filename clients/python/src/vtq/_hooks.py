"""Calls the application's hooks, and reports recorded outcomes to its logger and to Sentry."""

import asyncio
import inspect
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext
from dataclasses import dataclass, field
from typing import Any, Literal, Protocol

from . import _forks, _generators, _outcome, _sentry
from ._context import Context
from ._errors import AttemptError, PayloadError
from ._log import logger

Outcome = Literal["retry", "dead", "released", "superseded", "done", "lease_lost", "unknown"]


class _FailedJob(Protocol):
    _on_dead_letter: list["FailureHook"]

    def _arguments(self, ctx: Context) -> dict[str, Any]: ...


@dataclass(frozen=True)
class Failure:
    """An attempt that has failed, and the outcome that the database has recorded for it."""

    error: BaseException
    """The handler's exception, a `TimeoutError`, or an `AttemptError` if this process has no exception."""
    outcome: Outcome
    """Usually `retry` or `dead`."""
    context: Context
    _job: _FailedJob | None = field(default=None, repr=False)

    @property
    def arguments(self) -> dict[str, Any]:
        """The job's arguments by name. Raises `PayloadError` if they cannot be decoded."""
        if self._job is None:
            raise PayloadError(f"the app has no job of the kind {self.context.kind!r}")
        return self._job._arguments(self.context)


FailureHook = Callable[[Failure], object]
HeadersHook = Callable[[], Mapping[str, Any] | None]
Wait = Callable[[Awaitable[object]], object]
"""Blocks a thread until a coroutine has run."""


class Hooks:
    def __init__(self) -> None:
        self.on_enqueue: list[HeadersHook] = []
        self.on_startup: list[Callable[[], object]] = []
        self.on_shutdown: list[Callable[[], object]] = []
        self.on_ready: list[Callable[[], object]] = []
        self.on_error: list[FailureHook] = []
        self.on_dead_letter: list[FailureHook] = []

    def headers(self) -> dict[str, Any]:
        headers: dict[str, Any] = {}
        for hook in self.on_enqueue:
            if not isinstance(added := hook(), Mapping | None):
                raise TypeError(
                    f"the on_enqueue hook {_name(hook)} must return a mapping or None, not {type(added).__name__}"
                )
            headers.update(added or {})
        return headers

    @asynccontextmanager
    async def lifespan(self) -> AsyncIterator[None]:
        """Runs the startup hooks before the block. If they succeed, it runs the shutdown hooks after it.

        A startup hook that has yielded always continues, also if a later one fails.
        """
        async with AsyncExitStack() as stack:
            for hook in self.on_startup:
                if generator := _generators.of(await _called(hook)):
                    await _generators.advance(generator)
                    stack.push_async_callback(_finish, hook, generator)
            for hook in self.on_shutdown:
                stack.push_async_callback(_shut_down, hook)
            yield

    def report(self, failure: Failure, wait: Wait) -> None:
        ctx, is_dead = failure.context, failure.outcome == "dead"
        with _sentry.failure_scope(ctx, failure.error, failure.outcome) if _sentry.is_enabled() else nullcontext():
            log(failure)
            call_all(self.on_error, (failure,), wait, ctx)
            if is_dead and failure._job and failure._job._on_dead_letter and _is_decodable(failure):
                call_all(failure._job._on_dead_letter, (failure,), wait, ctx)
            if is_dead:
                call_all(self.on_dead_letter, (failure,), wait, ctx)


def error_of(ctx: Context, recorded: dict[str, str] | None) -> BaseException | None:
    """Returns the error to report for an attempt, given the error that the engine has recorded."""
    if recorded and recorded["class"] == "timed_out":
        timeout = TimeoutError(recorded["message"])
        # The cancellation's traceback shows where the handler was.
        timeout.__cause__ = ctx._error
        return timeout
    if ctx._error is not None and _outcome.is_failure(ctx, ctx._error):
        return ctx._error
    return AttemptError(recorded["message"], recorded["class"]) if recorded else None


def log(failure: Failure) -> None:
    ctx, is_dead = failure.context, failure.outcome == "dead"
    fields = {name: getattr(ctx, name) for name in ("queue", "kind", "msg_id", "attempt", "max_attempts")}
    text = "job %s (%s/%d) failed on attempt %d of %d" + (", and was dead-lettered" if is_dead else "")
    if failure.outcome == "released":
        text = "job %s (%s/%d) was interrupted and released, which has not used attempt %d of %d"
    logger.log(
        logging.ERROR if is_dead else logging.WARNING,
        text,
        *(ctx.kind, ctx.queue, ctx.msg_id, ctx.attempt, ctx.max_attempts),
        exc_info=failure.error,
        extra={"event": "dead_lettered" if is_dead else "attempt_failed", "outcome": failure.outcome, **fields},
    )


def call_all(
    hooks: Iterable[Callable[..., object]], arguments: tuple[object, ...], wait: Wait, ctx: Context | None = None
) -> None:
    """Calls each hook, even if an earlier one raises. `ctx` is the attempt that they are about."""
    for hook in hooks:
        try:
            with _forks.EndChild():
                result = hook(*arguments)
            _has_run(wait(result) if inspect.isawaitable(result) else result)
        except BaseException:  # noqa: BLE001
            _log_hook_failure(hook, ctx)


def wait_on(loop: asyncio.AbstractEventLoop) -> Wait:
    return lambda result: asyncio.run_coroutine_threadsafe(awaited(result), loop).result()


async def awaited(result: Awaitable[object]) -> object:
    with _forks.EndChild():
        return await result


async def _called(hook: Callable[[], object]) -> object:
    return await result if inspect.isawaitable(result := hook()) else result


async def _finish(hook: object, generator: _generators.AnyGenerator) -> None:
    try:
        if await _generators.advance(generator):
            raise TypeError("a startup hook must yield only once")
    except Exception:  # noqa: BLE001
        _log_hook_failure(hook)


async def _shut_down(hook: Callable[[], object]) -> None:
    try:
        _has_run(await _called(hook))
    except Exception:  # noqa: BLE001
        _log_hook_failure(hook)


def _has_run(result: object) -> None:
    if _generators.of(result):
        raise TypeError("the hook is a generator, so its body has not run: only a startup hook can yield")


def _name(hook: object) -> object:
    return getattr(hook, "__name__", hook)


def _log_hook_failure(hook: object, ctx: Context | None = None) -> None:
    job = f" for job {ctx.kind} ({ctx.queue}/{ctx.msg_id})" if ctx else ""
    fields = {"queue": ctx.queue, "kind": ctx.kind, "msg_id": ctx.msg_id} if ctx else {}
    logger.exception("the hook %s failed%s", _name(hook), job, extra={"event": "hook_failed", **fields})


def _is_decodable(failure: Failure) -> bool:
    try:
        return failure.arguments is not None
    except Exception:  # noqa: BLE001
        return False
