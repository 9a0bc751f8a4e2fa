"""Formats an exception or a stack as the detail of a failed attempt."""

import contextlib
import os
import sysconfig
from collections.abc import Iterable, Iterator
from itertools import dropwhile
from traceback import FrameSummary, StackSummary, TracebackException, format_tb, walk_tb
from types import FrameType, TracebackType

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
        return _describe_frames(error.__traceback__)
    _remove_own_frames(trace)
    chain = list(_chain(error, trace))
    # Five exceptions fit, with two lines each. The last one is the root cause.
    del chain[4:-1]
    return "".join([*chain, "\n" if chain else "", *trace.format()])


def _describe_frames(trace: TracebackType | None) -> str:
    """Formats only the frames, and omits their source if it cannot be read."""
    try:
        return "".join(format_tb(trace))
    except Exception:  # noqa: BLE001
        # A module's loader can fail. Python 3.15 also warns about some modules, which `-W error` makes an exception.
        places = ((frame.f_code, line) for frame, line in walk_tb(trace))
        return "".join(f'  File "{code.co_filename}", line {line}, in {code.co_name}\n' for code, line in places)


def describe_handler(frames: list[FrameType]) -> str:
    """Like `describe`, for the frames of a running handler, outermost first. Returns "" if none is the handler's."""
    # The frames before this package's belong to the thread or the event loop.
    stack = _summarize(dropwhile(lambda frame: not frame.f_code.co_filename.startswith(_PACKAGE), frames))
    if not stack:
        return ""
    return "".join([_origin("Timed out", stack), "\nTraceback (most recent call last):\n", *stack.format()])


def format_frames(frames: list[FrameType]) -> str:
    return "".join(_summarize(frames).format())


def _summarize(frames: Iterable[FrameType]) -> StackSummary:
    return _without_own_frames(StackSummary.extract((frame, frame.f_lineno) for frame in frames))


def _without_own_frames(stack: StackSummary) -> StackSummary:
    frames = (frame for frame in stack if not frame.filename.startswith(_PACKAGE))
    # This package calls middleware through contextlib.
    return StackSummary(dropwhile(lambda frame: frame.filename == contextlib.__file__, frames))


def _remove_own_frames(trace: TracebackException) -> None:
    pending = [trace]
    for current in pending:
        current.stack = _without_own_frames(current.stack)
        pending += filter(None, [current.__cause__, current.__context__, *(current.exceptions or ())])


def _chain(error: BaseException | None, trace: TracebackException | None) -> Iterator[str]:
    """Yields the origin of each exception, outermost first. In a group, it follows the first member."""
    while error is not None and trace is not None:
        if trace.stack:
            yield _origin(f"{type(error).__name__} raised", trace.stack)
        if isinstance(error, BaseExceptionGroup) and trace.exceptions:
            error, trace = error.exceptions[0], trace.exceptions[0]
        elif trace.__cause__:
            error, trace = error.__cause__, trace.__cause__
        else:
            error, trace = error.__context__, trace.__context__


def _origin(event: str, stack: StackSummary) -> str:
    """Names the last frame. If that is in a library, it also names the application's last frame."""
    caller = next((frame for frame in reversed(stack) if not frame.filename.startswith(_LIBRARIES)), stack[0])
    text = f"{event} at {_location(stack[-1])}\n"
    return text if caller is stack[-1] else f"{text}  called from {_location(caller)}\n"


def _location(frame: FrameSummary) -> str:
    return f"{frame.filename}:{frame.lineno} in {frame.name}"
