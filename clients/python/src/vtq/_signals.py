"""Detects the signals that stop a worker, even while a handler blocks the main thread."""

import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from types import FrameType


def available(*names: str) -> tuple[signal.Signals, ...]:
    """Omits the signals that the system lacks, so that the package can be imported on Windows."""
    return tuple(signal.Signals[name] for name in names if hasattr(signal, name))


SIGNALS = available("SIGTERM", "SIGINT", "SIGHUP", "SIGUSR2")
# The engine forwards these signals if the application handles them.
APPLICATION_SIGNALS = available("SIGHUP", "SIGUSR1", "SIGUSR2")
# Signals within this many seconds are one request, because launchers repeat the signals of the terminal.
_RELAY_SECONDS = 0.5

_restorers: list[Callable[[], None]] = []
_forking = threading.local()


def stop_signals() -> list[signal.Signals]:
    # The application may use SIGHUP and SIGUSR2 for something else.
    return [number for number in SIGNALS if number in SIGNALS[:2] or signal.getsignal(number) == signal.SIG_DFL]


def _block_before_fork() -> None:
    """A signal that reaches the child before it has restored its handlers would be lost."""
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS) if _restorers else None


def _unblock_after_fork() -> None:
    if (mask := getattr(_forking, "mask", None)) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _restore_after_fork() -> None:
    """A signal to a process that a handler has forked must stop that process, and not the worker."""
    while _restorers:
        _restorers.pop()()
        # The application's handler is meant for the worker, and may not exit.
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
    _unblock_after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_block_before_fork, after_in_parent=_unblock_after_fork, after_in_child=_restore_after_fork
    )


class _Counter:
    def __init__(self, on_request: Callable[[int], None]) -> None:
        self._on_request = on_request
        self._count = 0
        self._counted_at = 0.0

    def add(self) -> None:
        if self._count == 0 or time.monotonic() - self._counted_at > _RELAY_SECONDS:
            self._count += 1
            self._counted_at = time.monotonic()
            self._on_request(self._count)


@contextmanager
def watch(on_request: Callable[[int], None]) -> Iterator[None]:
    """Calls `on_request` with the number of requests to stop so far. It can report the same number twice.

    Python runs a signal handler only in the main thread, but writes to the wakeup descriptor immediately. This function
    watches both, because `loop.add_signal_handler` replaces the descriptor.
    """
    numbers = stop_signals()
    handled, written = _Counter(on_request), _Counter(on_request)
    reader, writer = os.pipe()
    os.set_blocking(writer, False)

    def handle(_number: int, _frame: FrameType | None) -> None:
        handled.add()

    def read() -> None:
        # Zero is not a signal, and marks the end.
        while (number := os.read(reader, 1)) != b"\0":
            if previous_writer != -1:
                with suppress(OSError):
                    os.write(previous_writer, number)
            if number[0] in numbers:
                written.add()

    def restore() -> None:
        if (current := signal.set_wakeup_fd(previous_writer)) != writer:
            signal.set_wakeup_fd(current)
        for number, handler in zip(numbers, previous_handlers, strict=True):
            signal.signal(number, signal.SIG_DFL if handler is None else handler)

    previous_writer = signal.set_wakeup_fd(writer)
    previous_handlers = [signal.signal(number, handle) for number in numbers]
    _restorers.append(restore)
    thread = threading.Thread(target=read, name="vtq-signals", daemon=True)
    thread.start()
    try:
        yield
    finally:
        _restorers.remove(restore)
        restore()
        os.write(writer, b"\0")
        thread.join()
        os.close(reader)
        os.close(writer)
