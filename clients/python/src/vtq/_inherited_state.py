"""What a process of `--preload` renews after its fork, and flushes before it ends. Connections have their own module."""

import atexit
import gc
import io
import logging
import os
import stat
import sys
import threading
import weakref
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from . import _sentry
from ._forks import instances, instances_named
from ._inherited_executors import Executors
from ._inherited_logging import Logging
from ._log import logger

# These libraries start their threads again in a forked process.
_RESTARTED_THREADS = ("sentry", "raven-sentry", "Otel")
# The pools that do not work without their threads, each with a test of whether it has started them.
_FAILING_POOLS: dict[str, Callable[[Any], object]] = {
    "multiprocessing.pool.Pool": lambda pool: pool._state == "RUN",
    "psycopg_pool.ConnectionPool": lambda pool: not pool.closed and type(pool).__name__ != "NullConnectionPool",
}
_TELEMETRY_PROVIDERS = {
    "opentelemetry.sdk.trace": "TracerProvider",
    "opentelemetry.sdk.metrics": "MeterProvider",
    "opentelemetry.sdk._logs": "LoggerProvider",
}


class InheritedState:
    """Create it in the parent, with all objects of the import."""

    def __init__(self, objects: Sequence[object]) -> None:
        self._files = weakref.WeakSet(_written_files(objects))
        self._logging = Logging(objects)
        self._executors = Executors(objects)
        self._pools = {path: instances_named(objects, path) for path in _FAILING_POOLS}
        classes = [getattr(sys.modules.get(module), name, None) for module, name in _TELEMETRY_PROVIDERS.items()]
        self._telemetry = instances(objects, *filter(None, classes))

    def warn_about_threads(self) -> None:
        """Most threads serve the parent or start again, so only the known failures are a warning."""
        if failing := [path for path, pools in self._pools.items() if any(map(_FAILING_POOLS[path], pools))]:
            logger.warning(
                "with --preload, handler processes lack the threads of the import's %s. "
                "Jobs that use such a pool will fail or hang, so create it in a startup hook",
                " and ".join(failing),
                extra={"event": "preload_threads"},
            )
        handled = [threading.current_thread(), *self._logging.threads()]
        others = [thread.name for thread in threading.enumerate() if thread not in handled]
        if names := [name for name in others if not name.startswith(_RESTARTED_THREADS)]:
            logger.info(
                "with --preload, the threads that the import has started do not run in handler processes: %s. "
                "If jobs need them, start them in a startup hook",
                ", ".join(names),
                extra={"event": "preload_threads"},
            )

    def before_fork(self) -> None:
        self._logging.pause()
        # Each process would write the buffered text again.
        _flush([sys.stdout, sys.stderr, *self._files])

    def after_fork_in_parent(self) -> None:
        self._logging.resume()

    @contextmanager
    def adopted(self) -> Iterator[None]:
        """Surrounds the life of a forked process, which ends without the interpreter's cleanup."""
        _forget_exit_functions()
        atexit.register(self._flush_output)
        self._logging.renew()
        self._flush_telemetry_at_exit()
        self._executors.renew()
        # Python reseeds its own generator.
        if numpy_random := sys.modules.get("numpy.random"):
            numpy_random.seed()
        try:
            yield
        finally:
            threading._shutdown()  # type: ignore[attr-defined]
            atexit._run_exitfuncs()

    def _flush_output(self) -> None:
        logging.shutdown()
        # The list omits the objects of the import, which are frozen.
        _flush([*self._files, *_written_files(gc.get_objects())])

    def _flush_telemetry_at_exit(self) -> None:
        for provider in self._telemetry:
            atexit.register(provider.force_flush)
        if _sentry.is_enabled():
            atexit.register(sys.modules["sentry_sdk"].flush)


def _forget_exit_functions() -> None:
    """They belong to the parent. One could delete a temporary directory that the other processes still use."""
    atexit._clear()
    finalize: Any = weakref.finalize
    for finalizer in list(finalize._registry):
        finalizer.atexit = False
    finalize._registered_with_atexit = False


def _written_files(objects: Sequence[object]) -> Iterator[Any]:
    """Omits pipes and sockets, whose flush can block."""
    for file in instances(objects, io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom):
        # The file may be closed, or may wrap an object of any class.
        with suppress(Exception):
            if file.writable() and stat.S_ISREG(os.fstat(file.fileno()).st_mode):
                yield file


def _flush(files: Iterable[Any]) -> None:
    for file in files:
        with suppress(Exception):
            file.flush()
