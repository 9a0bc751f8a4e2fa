"""Finds where a running handler is. Any thread may ask, also while the event loop is blocked."""

import asyncio
import sys
from traceback import walk_stack
from types import FrameType
from typing import Any

from . import _traceback


def of_thread(thread_id: int) -> str:
    return _traceback.describe_handler(_callers(sys._current_frames().get(thread_id)))


def of_task(task: asyncio.Task[Any]) -> str:
    text = _traceback.describe_handler(_running(task) or _awaiting(task))
    # The handler may be waiting for a task of its own, which blocks the event loop.
    other = asyncio.current_task(task.get_loop())
    if text and other is not None and other is not task and (frames := _running(other)):
        text += f"\nThe event loop was running another task:\n{_traceback.format_frames(frames)}"
    return text


def _callers(innermost: FrameType | None) -> list[FrameType]:
    """Returns a frame and its callers, outermost first."""
    if innermost is None:
        return []
    return [frame for frame, _ in walk_stack(innermost)][::-1]


def _running(task: asyncio.Task[Any]) -> list[FrameType]:
    """Returns the frames of a task, if a thread is executing it."""
    root = getattr(task.get_coro(), "cr_frame", None)
    for innermost in sys._current_frames().values():
        frames = _callers(innermost)
        if root is not None and root in frames:
            return frames[frames.index(root) :]
    return []


def _awaiting(task: asyncio.Task[Any]) -> list[FrameType]:
    """Returns the frames of a suspended task. `Task.get_stack` has only the outermost one."""
    frames = []
    awaited: object = task.get_coro()
    while frame := getattr(awaited, "cr_frame", None) or getattr(awaited, "gi_frame", None):
        frames.append(frame)
        awaited = getattr(awaited, "cr_await", None) or getattr(awaited, "gi_yieldfrom", None)
    return frames
