"""Keeps a cancelled coroutine's attempt open while an executor's call or a subprocess that it has started still runs.

asyncio has no hook for either, so this module replaces methods of an event loop that belongs to the worker.
"""

import asyncio
from collections.abc import Awaitable, Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextvars import ContextVar
from typing import Any, ParamSpec, TypeVar, cast

P = ParamSpec("P")
T = TypeVar("T")

_StartSubprocess = Callable[..., Awaitable[tuple[asyncio.SubprocessTransport, Any]]]


class Work:
    """What one job has started outside of the event loop. Cancelling the job's task stops none of it."""

    def __init__(self) -> None:
        self._calls: set[Future[Any]] = set()
        self._subprocesses: list[asyncio.SubprocessTransport] = []

    def add_call(self, call: Future[Any]) -> None:
        self._calls.add(call)
        call.add_done_callback(self._calls.discard)

    def add_subprocess(self, transport: asyncio.SubprocessTransport) -> None:
        self._subprocesses = [*self._running_subprocesses(), transport]

    def is_running(self) -> bool:
        return bool(self._calls or self._running_subprocesses())

    def _running_subprocesses(self) -> list[asyncio.SubprocessTransport]:
        return [transport for transport in self._subprocesses if transport.get_returncode() is None]


current: ContextVar[Work] = ContextVar("vtq_work")


class _DefaultExecutor(ThreadPoolExecutor):
    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        # A stuck call must not keep `asyncio.run` from returning.
        super().shutdown(wait=False, cancel_futures=cancel_futures)


class _TrackingExecutor(Executor):
    def __init__(self, executor: Executor, work: Work) -> None:
        self._executor = executor
        self._work = work

    def submit(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        call = self._executor.submit(function, *args, **kwargs)
        self._work.add_call(call)
        return call


def track_calls() -> None:
    """Adds each call of `run_in_executor`, which `asyncio.to_thread` uses too, to the current job's work."""
    loop = asyncio.get_running_loop()
    run_in_executor, set_default_executor = loop.run_in_executor, loop.set_default_executor
    default: Executor

    def set_default(executor: ThreadPoolExecutor) -> None:
        nonlocal default
        set_default_executor(executor)
        default = executor

    def run(executor: Executor | None, func: Callable[..., T], *args: Any) -> asyncio.Future[T]:
        if work := current.get(None):
            executor = _TrackingExecutor(default if executor is None else executor, work)
        return run_in_executor(executor, func, *args)

    set_default(_DefaultExecutor(thread_name_prefix="asyncio"))
    cast(Any, loop).set_default_executor = set_default
    cast(Any, loop).run_in_executor = run


def track_subprocesses() -> None:
    """Adds each subprocess to the current job's work. Call it only in a process that the engine can replace.

    Jobs may share a subprocess, such as a browser, so only the end of the whole process may stop it.
    """
    loop = cast(Any, asyncio.get_running_loop())
    loop.subprocess_exec = _tracking(loop.subprocess_exec)
    loop.subprocess_shell = _tracking(loop.subprocess_shell)


def _tracking(start: _StartSubprocess) -> _StartSubprocess:
    async def start_and_track(*args: Any, **kwargs: Any) -> tuple[asyncio.SubprocessTransport, Any]:
        transport, protocol = await start(*args, **kwargs)
        if work := current.get(None):
            work.add_subprocess(transport)
        return transport, protocol

    return start_and_track
