"""Calls the application's SIGTERM handler when a handler process ends. Until then, the worker's own replaces it."""

import inspect
import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from ._log import logger


def call_handler() -> None:
    handler = signal.getsignal(signal.SIGTERM)
    if not callable(handler):
        return
    try:
        with _surviving_sigterm(), suppress(SystemExit, KeyboardInterrupt):
            handler(signal.SIGTERM, inspect.currentframe())
    except Exception:  # noqa: BLE001
        logger.exception("the SIGTERM handler failed", extra={"event": "hook_failed"})


@contextmanager
def _surviving_sigterm() -> Iterator[None]:
    """Many handlers restore the default action and raise the signal again, which would skip the `atexit` functions."""
    original = signal.signal

    def ignore(_number: int, _frame: object) -> None:
        """Unlike `SIG_IGN`, this is not inherited by subprocesses."""

    def install(signalnum: int, handler: Any) -> Any:
        is_lethal = signalnum == signal.SIGTERM and handler == signal.SIG_DFL
        return original(signalnum, ignore if is_lethal else handler)

    original(signal.SIGTERM, ignore)
    signal.signal = install
    try:
        yield
    finally:
        signal.signal = original
