"""Formats an exception as the detail of a failed attempt."""

import contextlib
import os
import sysconfig
from collections.abc import Iterator
from itertools import dropwhile
from traceback import FrameSummary, StackSummary, TracebackException, format_tb

_PACKAGE = os.path.dirname(__file__) + os.sep
_LIBRARIES = tuple(sysconfig.get_path(name) + os.sep for name in ("stdlib", "purelib", "platlib"))


def describe(error: BaseException) -> str:
    """Returns where the exception and its causes were raised, followed by the traceback without this package's frames.

    A dead letter's header keeps only the first 10 lines, and Python prints the frame that raised last.
    """
    try:
        trace = TracebackException.from_exception(error, compact=True)
    except Exception:  # noqa: BLE001
        # An exception's own `__getattr__` can fail.
        return "".join(format_tb(error.__traceback__))
    _remove_own_frames(trace)
    chain = list(_chain(error, trace))
    # Five exceptions fit, with two lines each. The last one is the root cause.
    del chain[4:-1]
    return "".join([*chain, "\n" if chain else "", *trace.format()])


def _remove_own_frames(trace: TracebackException) -> None:
    pending = [trace]
    for current in pending:
        frames = (frame for frame in current.stack if not frame.filename.startswith(_PACKAGE))
        # This package calls middleware through contextlib.
        current.stack = StackSummary(dropwhile(lambda frame: frame.filename == contextlib.__file__, frames))
        pending += filter(None, [current.__cause__, current.__context__, *(current.exceptions or ())])


def _chain(error: BaseException | None, trace: TracebackException | None) -> Iterator[str]:
    """Yields the origin of each exception, outermost first. In a group, it follows the first member."""
    while error is not None and trace is not None:
        if trace.stack:
            yield _origin(type(error).__name__, trace.stack)
        if isinstance(error, BaseExceptionGroup) and trace.exceptions:
            error, trace = error.exceptions[0], trace.exceptions[0]
        elif trace.__cause__:
            error, trace = error.__cause__, trace.__cause__
        else:
            error, trace = error.__context__, trace.__context__


def _origin(name: str, stack: StackSummary) -> str:
    """Names the frame that raised. If a library raised, it also names the application's last frame."""
    caller = next((frame for frame in reversed(stack) if not frame.filename.startswith(_LIBRARIES)), stack[0])
    text = f"{name} raised at {_location(stack[-1])}\n"
    return text if caller is stack[-1] else f"{text}  called from {_location(caller)}\n"


def _location(frame: FrameSummary) -> str:
    return f"{frame.filename}:{frame.lineno} in {frame.name}"
