"""Ends a process that a handler or a hook has forked, before it continues as a second worker."""

import os
import sys
import traceback
from collections.abc import Sequence
from contextlib import suppress
from types import TracebackType
from typing import Any


class EndChild:
    """A child that is forked inside this block exits when it leaves the block, as a program does at its end.

    It skips the exit handlers, like a child of `multiprocessing`, because their resources belong to the parent.
    """

    __slots__ = ("_pid",)

    def __enter__(self) -> None:
        self._pid = os.getpid()

    def __exit__(self, _type: object, error: BaseException | None, _traceback: TracebackType | None) -> None:
        if os.getpid() == self._pid:
            return
        code = 1
        try:
            code = _report(error)
            for stream in (sys.stdout, sys.stderr):
                with suppress(Exception):
                    stream.flush()
        finally:
            os._exit(code)


def instances(objects: Sequence[object], *classes: type) -> list[Any]:
    """Selects objects that need care in a fork. Unlike `isinstance`, it evaluates no lazy object."""
    # The check of an abstract class would be slow, and could run the application's code.
    return [one for wanted in classes for one in objects if type.__subclasscheck__(wanted, type(one))]


def instances_named(objects: Sequence[object], path: str) -> list[Any]:
    """Like `instances`, for a class such as `psycopg.Connection`, whose module may not be imported."""
    module, _, name = path.rpartition(".")
    wanted = getattr(sys.modules.get(module), name, None)
    return instances(objects, wanted) if isinstance(wanted, type) else []


def _report(error: BaseException | None) -> int:
    """Prints an error as the interpreter would, and returns the exit code."""
    if error is None:
        return 0
    if not isinstance(error, SystemExit):
        traceback.print_exception(error)
        return 1
    if error.code is None or isinstance(error.code, int):
        return (error.code or 0) & 0xFF
    print(error.code, file=sys.stderr)
    return 1
