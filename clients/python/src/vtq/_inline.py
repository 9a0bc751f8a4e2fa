"""Runs queued jobs on the caller's connection, without an engine. SQL decides each outcome."""

import asyncio
import contextvars
import itertools
import json
import sys
import threading
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, cast

from . import _attempt, _drivers, _hooks, _options, _patterns, _savepoint, _step_callers
from ._app import App
from ._channel import Frame
from ._context import Context
from ._drivers import Connection
from ._job import AnyJob
from ._pausing_loop import PausingLoop, is_in_event_loop
from ._step_store import Delivery, Store
from ._worker import Summary

_READ = """
SELECT vtq.inline_read(a.queues, a.skip_delays)::text
FROM jsonb_to_record($1::text::jsonb) AS a (queues jsonb, skip_delays boolean)
"""
_SETTLE = "SELECT vtq.inline_settle(a.job, a.result)::text FROM jsonb_to_record($1::text::jsonb) AS a (job jsonb, result jsonb)"
_STEP = "SELECT vtq.inline_step(a.job, a.request)::text FROM jsonb_to_record($1::text::jsonb) AS a (job jsonb, request jsonb)"
# A rollback to an earlier savepoint keeps the transaction's ID, but restores the setting.
_MARK = "SELECT set_config('vtq.inline_mark', pg_current_xact_id() || ' ' || $1::text, true)"
_IS_UNDONE = """
SELECT CASE pg_xact_status(split_part(a.mark, ' ', 1)::xid8)
    WHEN 'aborted' THEN true
    WHEN 'in progress' THEN current_setting('vtq.inline_mark', true) IS DISTINCT FROM a.mark
    ELSE false
END::text
FROM (SELECT $1::text) AS a (mark)
"""
_LEASE_KEYS = ("queue", "msg_id", "read_ct", "wants_result", "timeout")


class Run(Store):
    """One call of `arun_jobs`."""

    _is_async = True

    def __init__(
        self, conn: Connection, app: App, queues: str | Sequence[str] | None, skip_delays: bool, limit: int
    ) -> None:
        self._savepoint = _savepoint.create(conn, is_async=self._is_async)
        if cast(int, _options.typed("limit", limit, int)) < 1:
            raise ValueError(f"limit must be at least 1, not {limit}")
        self._conn = _drivers.unscoped(conn)
        self._app = app = app._adapted()
        self._limit = limit
        self._step_requests: list[str] = []
        self._step_lock = asyncio.Lock()
        self._queues = queues if queues is None or isinstance(queues, str) else list(queues)
        self._skip_delays = bool(skip_delays)
        self._request = self._read_request()

    def _read_request(self) -> str:
        return json.dumps({"queues": _select(self._app, self._queues), "skip_delays": self._skip_delays})

    def _add_imported_jobs(self) -> None:
        """A job may have imported and enqueued a task that was unknown at the start."""
        if self._app._discover:
            count = len(self._app._jobs)
            self._app._discover(None)
            if len(self._app._jobs) > count:
                self._request = self._read_request()

    async def all_jobs(self) -> Summary:
        counts: Counter[str] = Counter()
        attempts = itertools.count(1)
        if self._is_async:
            # Only Django's connection is in the handler's thread. The others belong to this event loop.
            is_django = _drivers.async_driver(self._conn) == "django"
            self._wait_for_step = self._waiter() if is_django else _hooks.wait_on(asyncio.get_running_loop())
        while frames := json.loads(await self._write(_READ, self._request)):
            for frame in frames:
                job = self._app._find(frame["queue"], frame["kind"])
                ctx = Context(frame, lambda _: None, job._encode_result if job else json.dumps, self)
                outcome = frame
                if job and frame["type"] == "job":
                    frame["id"] = next(attempts)
                    outcome = await self._attempt(job, ctx)
                counts[outcome["outcome"]] += 1
                await self._report(job, ctx, outcome)
            self._add_imported_jobs()
        return Summary(counts["done"], counts["retry"], counts["dead"], counts["released"])

    def ask(self, ctx: Delivery, request: str) -> Frame:
        return cast(Frame, self._wait_for_step(self.aask(ctx, request)))

    async def aask(self, ctx: Delivery, request: str) -> Frame:
        async with self._step_lock:
            return await self._answer(ctx, request)

    async def _answer(self, ctx: Delivery, request: str) -> Frame:
        parameter = f'{{"job":{_lease(ctx)},"request":{{{request}}}}}'
        self._step_requests.append(parameter)
        reply: Frame = json.loads(await self._write(_STEP, parameter))
        await self._savepoint.advance()
        return reply

    async def _attempt(self, job: AnyJob, ctx: Context) -> Frame:
        if ctx._frame["id"] > self._limit:
            await self._settle(ctx, '{"type":"result","outcome":"defer","delay":0}')
            raise RuntimeError(
                f"jobs are still ready after {self._limit} attempts, and the next is {job.kind!r} "
                f"({ctx.queue}/{ctx.msg_id}): check whether it always defers or enqueues itself, or pass a higher limit"
            )
        mark = await self._write(_MARK, _lease(ctx))
        await self._savepoint.protect()
        await self._savepoint.begin()
        try:
            result = await self._call(job, ctx)
        finally:
            was_aborted = await self._savepoint.end()
        if isinstance(ctx._error, KeyboardInterrupt):
            raise ctx._error
        if was_aborted and ctx._error is None:
            problem = f"job {job.kind!r} returned after a SQL error had aborted the transaction, so its writes are lost"
            result = _attempt.failed(ctx, RuntimeError(f"{problem}: put a savepoint around a statement that may fail"))
        if await self._write(_IS_UNDONE, mark) == "true":
            raise RuntimeError(
                f"job {job.kind!r} has rolled back the test's transaction, which has undone its own delivery: let it "
                'roll back only a savepoint, such as a Session with join_transaction_mode="create_savepoint"'
            ) from ctx._error
        # A worker records steps outside of the handler's transactions. Repeating a request restores what a rollback has undone.
        while self._step_requests:
            await self._write(_STEP, self._step_requests.pop(0))
        return await self._settle(ctx, f'{result[:-1]},"timed_out":true}}' if ctx._cancel_cause else result)

    async def _settle(self, ctx: Context, result: str) -> Frame:
        result = result.replace(_attempt.UNSTORABLE, "")
        return cast(Frame, json.loads(await self._write(_SETTLE, f'{{"job":{_lease(ctx)},"result":{result}}}')))

    async def _report(self, job: AnyJob | None, ctx: Context, outcome: Frame) -> None:
        if report := _attempt.reporter(self._app._hooks, job, ctx, outcome, self._waiter()):
            await self._savepoint.begin()
            await self._call_sync(partial((ctx._variables or contextvars.copy_context()).copy().run, report))
            await self._savepoint.end()

    async def _call(self, job: AnyJob, ctx: Context) -> str:
        if self._app._middleware.needs_loop(job):
            return cast(str, await self._call_async(partial(self._run_on_loop, job, ctx)))
        with _timeout(ctx, lambda: None):
            run = partial(_attempt.run, self._app._middleware, job, ctx)
            return cast(str, await self._call_sync(lambda: contextvars.copy_context().run(run)))

    async def _run_on_loop(self, job: AnyJob, ctx: Context) -> str:
        task = asyncio.create_task(_attempt.arun(self._app._middleware, job, ctx, self._leave_loop, lambda _: None))

        def interrupt() -> None:
            if job._is_async:
                with suppress(RuntimeError):
                    task.get_loop().call_soon_threadsafe(ctx._interrupt, task)

        with _timeout(ctx, interrupt):
            try:
                return await asyncio.shield(task)
            finally:
                # The caller itself may have been cancelled.
                task.cancel()
                await asyncio.wait([task])

    async def _write(self, sql: str, parameter: str) -> str:
        return await _drivers.awrite(self._conn, sql, parameter)

    async def _call_sync(self, function: Callable[[], Any]) -> Any:
        return await self._leave_loop(function)

    async def _call_async(self, function: Callable[[], Coroutine[Any, Any, Any]]) -> Any:
        return await function()

    async def _leave_loop(self, function: Callable[[], Any]) -> Any:
        """Calls synchronous code from the event loop."""
        return await (asgiref.sync_to_async(function)() if (asgiref := _asgiref()) else asyncio.to_thread(function))

    def _waiter(self) -> _hooks.Wait:
        if asgiref := _asgiref():
            return lambda coroutine: asgiref.async_to_sync(_hooks.awaited)(coroutine)
        return _hooks.wait_on(asyncio.get_running_loop())


class SyncRun(Run):
    """One call of `run_jobs`. Its coroutines never suspend, so synchronous handlers run outside of any event loop."""

    _is_async = False

    def run(self) -> Summary:
        self._loop = PausingLoop()
        self._thread_lock = threading.Lock()
        try:
            return _step_callers.run(self.all_jobs())
        finally:
            self._loop.close()

    def ask(self, ctx: Delivery, request: str) -> Frame:
        with self._thread_lock:
            return _step_callers.run(self._answer(ctx, request))

    async def aask(self, ctx: Delivery, request: str) -> Frame:
        if not _asgiref():
            return self.ask(ctx, request)
        return cast(Frame, await self._leave_loop(partial(self.ask, ctx, request)))

    async def _write(self, sql: str, parameter: str) -> str:
        return _drivers.write(self._conn, sql, parameter)

    async def _call_sync(self, function: Callable[[], Any]) -> Any:
        return function()

    async def _call_async(self, function: Callable[[], Coroutine[Any, Any, Any]]) -> Any:
        if is_in_event_loop():
            raise RuntimeError("run_jobs cannot run a coroutine inside an event loop: await arun_jobs instead")
        return self._wait(function())

    async def _leave_loop(self, function: Callable[[], Any]) -> Any:
        if _asgiref():
            return await super()._leave_loop(function)
        return await self._loop.call_outside(function)

    def _waiter(self) -> _hooks.Wait:
        return self._wait

    def _wait(self, awaitable: Awaitable[Any]) -> Any:
        if asgiref := _asgiref():
            return asgiref.async_to_sync(_hooks.awaited)(awaitable)
        return self._loop.run(_hooks.awaited(awaitable))


def _lease(ctx: Delivery) -> str:
    return json.dumps({key: ctx._frame[key] for key in _LEASE_KEYS})


def _asgiref() -> Any:
    """Django's asynchronous queries reach the test's connection only through asgiref's adapters."""
    return sys.modules.get("asgiref.sync")


@contextmanager
def _timeout(ctx: Context, interrupt: Callable[[], None]) -> Iterator[None]:
    def expire() -> None:
        ctx._cancel("timeout")
        interrupt()

    timer = threading.Timer(min(ctx._frame["timeout"] or threading.TIMEOUT_MAX, threading.TIMEOUT_MAX), expire)
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
        timer.join()


def _select(app: App, queues: str | Sequence[str] | None) -> list[dict[str, Any]]:
    """Returns the manifest's entries for the selected queues."""
    names = app._served_queues() if queues is None else [queues] if isinstance(queues, str) else list(queues)
    app._check_handlers(names)
    entries = []
    for name in names:
        if not (jobs := app._jobs_of(name)):
            raise ValueError(f"the app has no job in the queue {name!r}: its queues are {app._served_queues()}")
        entries += [
            {"name": job.queue if _patterns.matches(name, job.queue) else name, "kinds": [job.kind]} for job in jobs
        ]
    return entries
