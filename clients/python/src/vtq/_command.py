"""The worker commands, whose handlers run in processes that the engine replaces.

The command first loads the app, to learn its queues and its database, and then becomes the engine. The engine runs the
same command line again for each handler process, with the variable `VTQ_SOCKET_FD`. With `--preload`, it runs
that line only once, as the parent of the handler processes.
"""

import argparse
import asyncio
import io
import os
import socket
import sys
from collections.abc import Mapping
from contextlib import AsyncExitStack
from typing import Any

from . import _background, _engine, _greenlets, _preload, _signals, _termination, _worker
from ._app import App
from ._channel import Channel
from ._dispatch import Dispatcher
from ._process_reports import reports
from ._worker import WorkerOptions

_PROCESS_FLAGS = {
    "--processes": "the number of handler processes, which share the concurrency (default: 1)",
    "--max-jobs": "replace a handler process after this many jobs",
    "--max-memory-mb": "replace a handler process whose resident memory exceeds this many mebibytes",
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    for flag, text in _PROCESS_FLAGS.items():
        parser.add_argument(flag, type=int, metavar="N", help=text)
    parser.add_argument(_preload.FLAG, action="store_true", help="fork the handler processes from one import, on Linux")
    parser.add_argument("--reload", action="store_true", help="restart when a source file changes, for development")


def process_flags(parsed: Mapping[str, Any]) -> list[str]:
    """Returns the flags of `add_arguments` that were given."""
    values = {flag: parsed.get(flag.removeprefix("--").replace("-", "_")) for flag in _PROCESS_FLAGS}
    flags = [f"{flag}={value}" for flag, value in values.items() if value is not None]
    return flags + [f"--{name}" for name in ("preload", "reload") if parsed.get(name)]


def start(app: App, options: WorkerOptions, migrate_command: str = "python -m vtq migrate MODULE") -> None:
    """Becomes the engine, or runs jobs until the engine dismisses this handler process."""
    _greenlets.check(watches_signals=True)
    app = app._adapted()
    manifest, arguments = app._manifest(), _worker.arguments(app, options)
    descriptor = os.environ.pop("VTQ_SOCKET_FD", None)
    if descriptor is None:
        flags = [argument for argument in arguments if argument != _preload.FLAG]
        variables = {**_preload.engine_variables(arguments), "VTQ_MIGRATE_COMMAND": migrate_command}
        _engine.become_engine(app._connection_string(), flags, variables)
    connection = socket.socket(fileno=int(descriptor))
    connection.set_inheritable(False)
    if isinstance(sys.stdout, io.TextIOWrapper):
        # Buffered output would be lost when the process is killed.
        sys.stdout.reconfigure(line_buffering=True)
    if _preload.is_parent():
        _preload.Parent(connection, lambda forked: _handle_jobs(app, manifest, forked, os.getpid())).serve()
        _termination.call_handler()
    else:
        _handle_jobs(app, manifest, connection, None)


def _handle_jobs(app: App, manifest: dict[str, Any], connection: socket.socket, forked_pid: int | None) -> bool:
    """Returns whether every handler's thread has finished."""
    # The report comes first, because closing the runner also closes the channel.
    with asyncio.Runner() as runner, reports.fatal_errors():
        dispatcher = runner.run(
            _serve(app, Channel(connection), _worker.worker_manifest(app, manifest, pid=forked_pid))
        )
    _termination.call_handler()
    return not dispatcher.has_busy_thread()


async def _serve(app: App, channel: Channel, manifest: str) -> Dispatcher:
    _background.track_calls()
    _background.track_subprocesses()
    # The engine sends no job before the manifest, and counts an exit before it as a failed start.
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(app._hooks.lifespan())
        dispatcher = Dispatcher(app, channel, asyncio.current_task())
        # The engine decides when to stop. It only needs to know that a signal has reached the handlers' subprocesses.
        with _signals.watch(lambda _: channel.send('{"type":"stop"}')):
            reports.connect(channel, manifest)
            try:
                with reports.fatal_errors():
                    await dispatcher.read_in_thread()
            finally:
                channel.close()
            await dispatcher.wait_for_cleanup()
            # A signal must not interrupt the shutdown hooks.
            await stack.aclose()
    return dispatcher
