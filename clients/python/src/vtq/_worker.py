"""The life cycle of a worker whose handlers run in this process: startup, signals and shutdown."""

import asyncio
import os
import threading
from collections.abc import Mapping, Sequence
from concurrent.futures import Future
from contextlib import nullcontext
from dataclasses import dataclass, fields
from typing import Any, TypedDict

from . import _background, _greenlets, _signals
from ._dispatch import CLEANUP_SECONDS, Dispatcher
from ._engine import Engine, describe_exit
from ._errors import EngineError
from ._log import has_output, logger
from ._options import Duration, reject_unknown, seconds
from ._registry import Registry
from ._send import to_json
from ._threads import wrap_future

_DURATION_FLAGS = {"drain_timeout": "--drain-timeout", "grace": "--grace", "visibility_timeout": "--vt"}


class WorkerOptions(TypedDict, total=False):
    queues: str | Sequence[str] | Mapping[str, int]
    """The queues to process, optionally with their concurrency. A string has the syntax of `vtq start --queues`."""
    concurrency: int
    """The number of concurrent jobs in each queue. The default is 10."""
    once: bool
    """Stop when no job is ready or running."""
    drain_timeout: Duration
    """How long a shutdown waits for running handlers. The default is 20 seconds."""
    grace: Duration
    """How long a handler may continue after its timeout before it counts as stuck. The default is 5 seconds."""
    visibility_timeout: Duration
    """Overrides the queues' setting."""
    flags: Sequence[str]
    """Other flags of `vtq start`."""


@dataclass(frozen=True)
class Summary:
    """The number of outcomes that a worker has recorded."""

    done: int = 0
    retried: int = 0
    dead: int = 0
    released: int = 0


class Worker:
    def __init__(self, app: Registry, options: WorkerOptions) -> None:
        self._app = app = app._adapted()
        self._manifest = app._manifest()
        self._arguments = arguments(app, options)
        self._is_forced = False
        self._has_returned = threading.Event()

    def run(self) -> Summary:
        try:
            return asyncio.run(self.arun(signals=True, owns_process=True))
        finally:
            self._has_returned.set()

    async def arun(self, *, signals: bool, owns_process: bool = False) -> Summary:
        _greenlets.check(watches_signals=signals and threading.current_thread() is threading.main_thread())
        if owns_process:
            _background.track_calls()
        async with self._app._hooks.lifespan():
            return await self._serve(signals, owns_process)

    async def _serve(self, signals: bool, owns_process: bool) -> Summary:
        is_main_thread = threading.current_thread() is threading.main_thread()
        owns_process = owns_process and is_main_thread
        self._engine = Engine(self._app._connection_string(), self._arguments)
        self._engine.channel.send(worker_manifest(self._app, self._manifest, owns_process=owns_process))
        dispatcher = Dispatcher(self._app, self._engine.channel)
        result: Future[Summary] = Future()
        result.set_running_or_notify_cancel()
        finished = wrap_future(result)

        with _signals.watch(self._on_signal) if signals and is_main_thread else nullcontext():
            args = (dispatcher, result, owns_process)
            threading.Thread(target=self._supervise, args=args, name="vtq-reader", daemon=True).start()
            try:
                await asyncio.wait([finished])
            except asyncio.CancelledError:
                self._stop()
                await finished
                raise
            finally:
                self._engine.channel.disconnect()
                if not owns_process:
                    self._has_returned.set()
                await dispatcher.wait_for_cleanup()
        return finished.result()

    def _stop(self) -> None:
        self._engine.channel.send('{"type":"stop"}')

    def _on_signal(self, count: int) -> None:
        if count == 1:
            self._stop()
        else:
            self._is_forced = True
            self._engine.channel.disconnect()

    def _supervise(self, dispatcher: Dispatcher, result: Future[Summary], owns_process: bool) -> None:
        try:
            try:
                last_frame = dispatcher.read()
            finally:
                code = self._engine.close()
            result.set_result(self._summarize(last_frame, code))
        except Exception as error:  # noqa: BLE001
            result.set_exception(error)
            if self._has_returned.wait(2 * CLEANUP_SECONDS):
                return
            # A handler is blocking the event loop, so the error cannot be raised.
            log_failure(error)
            if owns_process:
                os._exit(error.exit_code if isinstance(error, EngineError) else 1)

    def _summarize(self, state: dict[str, Any] | None, code: int) -> Summary:
        if state and state["type"] == "error":
            raise EngineError(state["message"])
        if state and state["type"] == "stopped":
            if code != 0:
                raise EngineError("the shutdown interrupted running jobs, or could not record their outcomes", 3)
            return Summary(*(state[field.name] for field in fields(Summary)))
        if self._is_forced:
            raise EngineError("a second signal stopped the worker without waiting for running jobs", 130)
        if state is None and -code in _signals.SIGNALS:
            # A signal to the process group arrived before the engine could handle it.
            return Summary()
        raise EngineError(f"the vtq process {describe_exit(code)}")


def log_failure(error: Exception) -> None:
    logger.error("the worker has stopped: %s", error, extra={"event": "failed"})


def worker_manifest(
    app: Registry, manifest: dict[str, Any], *, owns_process: bool = False, pid: int | None = None
) -> str:
    worker = {
        "has_logger": has_output(),
        "owns_process": owns_process,
        "finds_kinds": app._discover is not None,
        "renews_credentials": app._renews_credentials,
        "pid": pid,
    }
    return to_json({**manifest, "worker": worker})


def arguments(app: Registry, options: WorkerOptions) -> list[str]:
    """Returns the flags of `vtq start`."""
    reject_unknown(options, WorkerOptions)
    all_queues = app._served_queues()
    if isinstance(flags := options.get("flags", ()), str):
        raise TypeError(f"flags must be a list of strings, not {flags!r}")

    queues = options.get("queues", all_queues)
    concurrency = options.get("concurrency", 10)
    if isinstance(queues, Mapping):
        pools = [f"{queue}: {slots}" for queue, slots in queues.items()]
    else:
        names = queues.split(";") if isinstance(queues, str) else queues
        pools = [pool if ":" in pool else f"{pool}: {concurrency}" for pool in names if pool.strip()]

    app._check_handlers(name.strip() for pool in pools for name in pool.partition(":")[0].split(","))

    arguments = ["--queues", "; ".join(pools), *flags]
    for name, value in options.items():
        if name in _DURATION_FLAGS:
            arguments += [_DURATION_FLAGS[name], f"{round(seconds(name, value) * 1000)}ms"]
    if options.get("once"):
        arguments.append("--once")
    return arguments
