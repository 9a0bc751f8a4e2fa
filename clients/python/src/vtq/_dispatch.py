"""Handles the engine's frames: runs jobs and hooks, and sends one result for each."""

import asyncio
import contextvars
import json
import mmap
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Any, cast

from . import _attempt, _background, _forks, _hooks, _log, _stacks
from ._channel import Channel, Frame
from ._context import Context
from ._hooks import Failure
from ._job import AnyJob
from ._registry import Registry
from ._requests import Requests
from ._threads import Threads, wrap_future

# After the engine has exited, cancelled handlers get this many seconds to clean up.
CLEANUP_SECONDS = 1
_POLL_SECONDS = 0.02


class Dispatcher:
    """Create it on the event loop, and call `read` in another thread. `main` is the task whose end ends the process."""

    def __init__(self, app: Registry, channel: Channel, main: asyncio.Task[Any] | None = None) -> None:
        self._main = main
        self._find = app._find
        self._discover = app._discover
        self._middleware = app._middleware
        self._hooks = app._hooks
        self._channel = channel
        self._requests = Requests(channel)
        self._loop = asyncio.get_running_loop()
        self._wait = _hooks.wait_on(self._loop)
        # Each job gets a copy, so that context variables do not leak between jobs.
        self._variables = contextvars.copy_context()
        self._threads = Threads()
        # The attempts that are running, or whose outcome the engine has yet to report.
        self._attempts: dict[int, Context] = {}
        self._is_ping_pending = False
        self._marker: mmap.mmap | None = None
        self.tasks: dict[int, asyncio.Task[None]] = {}

    def read(self) -> Frame | None:
        """Handles frames until the socket closes. Returns the last frame that reports the engine's state."""
        state = None
        try:
            for frames in self._channel.receive():
                self._start([frame for frame in frames if frame["type"] == "job"])
                if self._requests.waiters:
                    self._requests.answer([frame for frame in frames if frame["type"] == "reply"])
                for frame in frames:
                    match frame["type"]:
                        case "cancel":
                            self._cancel(frame["id"], frame["cause"])
                        case "outcome":
                            self._report(frame)
                        case "marker":
                            self._open_marker(frame["path"])
                        case "ping":
                            self._ping()
                        case "log":
                            self._log(frame)
                        case "ready":
                            state = frame
                            self._in_thread(partial(_hooks.call_all, self._hooks.on_ready, (), self._wait))
                        case "stopped" | "error":
                            state = frame
        finally:
            self._close()
        return state

    async def read_in_thread(self) -> None:
        # The loop's default executor belongs to the handlers.
        await self._await_thread(self.read)

    async def wait_for_cleanup(self) -> None:
        """Call this after `read` has returned. A handler that ignores its cancellation is left running."""
        with suppress(TimeoutError):
            async with asyncio.timeout(CLEANUP_SECONDS):
                while self.tasks or (self._hooks.on_shutdown and self._threads.is_busy()):
                    await asyncio.sleep(0.005)

    def has_busy_thread(self) -> bool:
        return self._threads.is_busy()

    def _open_marker(self, path: str) -> None:
        # This fails if the application has changed its user, for example. Frames work everywhere.
        with suppress(OSError), open(path, "r+b") as file:
            self._marker = mmap.mmap(file.fileno(), 8)

    def _announce(self, frame: Frame) -> None:
        """Tells the engine that a job starts on the event loop, even if this process then crashes."""
        if self._marker is None:
            self._channel.send_now(_started(frame, "loop"))
        else:
            self._marker[:] = (frame["id"] << 1).to_bytes(8, "little")

    def _start(self, frames: list[Frame]) -> None:
        attempts: list[tuple[AnyJob, Context]] = []
        for frame in frames:
            job = self._find(frame["queue"], frame["kind"])
            ctx = Context(frame, self._channel.send, job._encode_result if job else json.dumps, self._requests)
            self._attempts[frame["id"]] = ctx
            if job and job._handlers:
                attempts.append((job, ctx))
            elif job is None and self._discover:
                # An import can be slow, and this thread must keep reading.
                self._threads.submit(partial(self._look_up, self._discover, ctx))
            else:
                self._reject(frame)
        self._launch(attempts)

    def _look_up(self, discover: Callable[[str], None], ctx: Context) -> Callable[[], None]:
        try:
            self._variables.copy().run(discover, ctx.kind)
        except Exception:  # noqa: BLE001
            _log.logger.exception(
                "cannot define the job %s", ctx.kind, extra={"event": "import_failed", "kind": ctx.kind}
            )
        if (job := self._find(ctx.queue, ctx.kind)) is None:
            return partial(self._reject, ctx._frame)
        ctx._encode_result = job._encode_result
        return partial(self._launch, [(job, ctx)])

    def _launch(self, attempts: list[tuple[AnyJob, Context]]) -> None:
        for_loop: list[tuple[AnyJob, Context]] = []
        for_threads: list[tuple[AnyJob, Context]] = []
        for attempt in attempts:
            (for_loop if self._middleware.needs_loop(attempt[0]) else for_threads).append(attempt)
        if for_threads:
            self._channel.send_now("\n".join([_started(ctx._frame, "thread") for _, ctx in for_threads]))
            for job, ctx in for_threads:
                self._threads.submit(partial(self._variables.copy().run, self._run_in_thread, job, ctx))
        if for_loop:
            self._loop.call_soon_threadsafe(self._create_tasks, for_loop)

    def _reject(self, frame: Frame) -> None:
        """A replacement process may have loaded code that differs from the worker's manifest."""
        self._attempts.pop(frame["id"], None)
        error = {"class": "UnknownKind", "message": f"this process has no handler for the kind {frame['kind']}"}
        self._channel.send(json.dumps({"type": "result", "id": frame["id"], "outcome": "retry", "error": error}))

    def _cancel(self, attempt_id: int, cause: str) -> None:
        ctx = self._attempts.get(attempt_id)
        # A handler that has acknowledged its job in a transaction no longer needs the lease.
        if ctx is None or ctx._cancel_cause or (cause == "lease_lost" and ctx._is_acknowledged):
            return
        if cause == "timeout":
            # Reading the source can call a module's own loader, whose failure must not end this thread.
            with suppress(Exception):
                self._send_stack(attempt_id, ctx)
        ctx._cancel(cause)
        if (job := self._find(ctx.queue, ctx.kind)) and job._is_async:
            # The task can be cancelled after its first step, which a second callback follows.
            with suppress(RuntimeError):
                self._loop.call_soon_threadsafe(self._loop.call_soon, self._cancel_task, ctx)

    def _send_stack(self, attempt_id: int, ctx: Context) -> None:
        detail = ""
        if task := ctx._nested_task:
            detail = _stacks.of_task(task)
        elif thread_id := ctx._thread_id:
            detail = _stacks.of_thread(thread_id)
        elif task := self.tasks.get(attempt_id):
            detail = _stacks.of_task(task)
        if detail:
            self._channel.send(json.dumps({"type": "stack", "id": attempt_id, "detail": detail}))

    def _report(self, frame: Frame) -> None:
        """Runs the hooks for an `outcome` frame."""
        job = self._find(frame["queue"], frame["kind"])
        ctx = self._attempts.pop(frame["job_id"], None) or Context(frame, lambda _: None, json.dumps)
        done = f'{{"type":"result","id":{frame["id"]},"outcome":"done"}}'
        if (report := _attempt.reporter(self._hooks, job, ctx, frame, self._wait)) is None:
            return self._channel.send(done)
        self._channel.send_now(_started(frame, "thread"))
        self._in_thread(report, ctx._variables, partial(self._channel.send, done))

    def _in_thread(
        self,
        function: Callable[[], None],
        variables: contextvars.Context | None = None,
        then: Callable[[], None] = lambda: None,
    ) -> None:
        def call() -> Callable[[], None]:
            # An exception in a logging filter, for example, must not end the thread.
            with suppress(Exception):
                function()
            return then

        self._threads.submit(partial((self._variables if variables is None else variables).copy().run, call))

    def _log(self, frame: Frame) -> None:
        with suppress(Exception):
            self._variables.copy().run(_log.log_event, frame)
        self._channel.send(f'{{"type":"logged","id":{frame["id"]}}}')

    def _ping(self) -> None:
        """Lets the event loop answer. If it has not answered the previous ping, names the job that blocks it."""
        if not self._is_ping_pending:
            self._is_ping_pending = True
            with suppress(RuntimeError):
                self._loop.call_soon_threadsafe(self._pong)
            return
        current = asyncio.current_task(self._loop)
        blocker = next((attempt_id for attempt_id, task in self.tasks.copy().items() if task is current), None)
        self._channel.send(json.dumps({"type": "blocking", "id": blocker}))

    def _pong(self) -> None:
        self._is_ping_pending = False
        self._channel.send('{"type":"pong"}')

    def _close(self) -> None:
        for attempt_id, ctx in self._attempts.copy().items():
            if (error := _hooks.error_of(ctx, None)) is not None:
                # The engine has exited before it recorded the outcome.
                _hooks.log(Failure(error, "unknown", ctx))
            else:
                self._cancel(attempt_id, "shutdown")
        self._requests.close()
        self._threads.close()

    def _create_tasks(self, attempts: list[tuple[AnyJob, Context]]) -> None:
        for job, ctx in attempts:
            task = self._loop.create_task(self._run_on_loop(job, ctx), context=self._variables.copy())
            self.tasks[ctx._frame["id"]] = task

    def _cancel_task(self, ctx: Context) -> None:
        if (task := self.tasks.get(ctx._frame["id"])) and not ctx._has_result:
            ctx._interrupt(task)

    def _run_in_thread(self, job: AnyJob, ctx: Context) -> Callable[[], None]:
        return partial(self._finish, ctx, _attempt.run(self._middleware, job, ctx))

    async def _run_on_loop(self, job: AnyJob, ctx: Context) -> None:
        _background.current.set(work := _background.Work())
        frame = await _attempt.arun(self._middleware, job, ctx, self._await_thread, self._announce)
        ctx._has_result = True
        while _has_abandoned_thread(ctx) or (ctx._has_seen_cancel and work.is_running()):
            await asyncio.sleep(_POLL_SECONDS)
        self.tasks.pop(ctx._frame["id"], None)
        # A job that ends the event loop cancels all tasks. Without results, the engine finds that job as after a crash.
        if not (self._main and self._main.cancelling() and isinstance(ctx._error, asyncio.CancelledError)):
            self._finish(ctx, frame)

    async def _await_thread(self, function: Callable[[], Any]) -> Any:
        # The exception travels as a value, because a future cannot carry every type of exception.
        future: Future[tuple[Any, BaseException | None]] = Future()
        future.set_running_or_notify_cancel()

        def call() -> Callable[[], None]:
            try:
                with _forks.EndChild():
                    return partial(future.set_result, (function(), None))
            except BaseException as error:  # noqa: BLE001
                return partial(future.set_result, (None, error))

        self._threads.submit(partial(contextvars.copy_context().run, call))
        result, error = await wrap_future(future)
        if error is not None:
            raise error
        return result

    def _finish(self, ctx: Context, frame: str) -> None:
        if ctx._error is None and not ctx._cancel_cause and not ctx._on_done:
            self._attempts.pop(ctx._frame["id"], None)
        self._channel.send(frame)


def _has_abandoned_thread(ctx: Context) -> bool:
    """Asynchronous middleware can stop waiting for the thread of a synchronous handler, as with `asyncio.timeout`."""
    # An event loop that closes cancels the task, and then waits for it.
    return ctx._thread_id is not None and not cast(asyncio.Task[Any], asyncio.current_task()).cancelling()


def _started(frame: Frame, runs_on: str) -> str:
    return f'{{"type":"started","id":{frame["id"]},"on":"{runs_on}"}}'
