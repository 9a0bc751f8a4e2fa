"""Runs a task as the handler of a job, and sends Django's signals for it."""

import copy
import os
import socket
import traceback
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Protocol
from weakref import WeakKeyDictionary

from django import db
from django.utils import timezone

from .. import Context, Failure, PayloadError
from .._attempt import report_invalid_result
from . import _cancellation, _connections, _results
from ._results import Record, update
from ._tasks import normalize_json, package_of

# The result of each attempt in this process, until its outcome has been reported.
_running: WeakKeyDictionary[Context, Any] = WeakKeyDictionary()


class _Backend(Protocol):
    alias: str
    database: str
    supports_get_result: bool

    def _result_id(self, queue: str, msg_id: int, sent: dict[str, Any] | None = None) -> str: ...


def handler(backend: _Backend, task: Any) -> Callable[..., Any]:
    base, signals = package_of(task).base, package_of(task).signals

    def handle(ctx: Context, args: list[Any], kwargs: dict[str, Any]) -> Any:
        result = _running[ctx] = _running_result(backend, task, ctx, args, kwargs)
        signals.task_started.send(type(backend), task_result=result)
        leading = [base.TaskContext(task_result=result)] if task.takes_context else []
        try:
            value = _cancellation.call(ctx, task, [*leading, *args], kwargs)
        except BaseException as error:
            if backend.supports_get_result:
                ctx._error_code = _class_path(error)
            raise
        # The task has succeeded only once that is recorded, so the running result stays as it is.
        finished = copy.copy(result)
        update(finished, status=base.TaskResultStatus.SUCCESSFUL, finished_at=timezone.now())
        value, problem = _return_value(ctx, value)
        update(finished, _return_value=value, errors=result.errors + _results.return_errors(base, problem))
        ctx._on_done = partial(_send_finished, backend, ctx, finished)
        record = _results.to_record(finished, ctx.headers.get(_results.HEADER))
        return record if problem is None else record | {"return_error": problem}

    return handle


def report_failure(backend: _Backend, task: Any, failure: Failure) -> None:
    """Sends `task_finished` with the recorded status, which is READY if the task will run again."""
    ctx, error = failure.context, failure.error
    base, signals = package_of(task).base, package_of(task).signals
    if (result := _running.get(ctx)) is None:
        # The task ran in a process that has ended, or it never started.
        try:
            call = failure.arguments
        except PayloadError:
            return
        result = _running_result(backend, task, ctx, call["args"], call["kwargs"])
    text = "".join(traceback.format_exception(error))
    path = ctx._error_code if error is ctx._error and backend.supports_get_result else None
    result.errors.append(base.TaskError(exception_class_path=path or _class_path(error), traceback=text))
    if failure.outcome == "dead":
        update(result, status=base.TaskResultStatus.FAILED, finished_at=timezone.now())
    else:
        update(result, status=base.TaskResultStatus.READY)
    # Django's own receiver logs the exception that is being handled.
    original = error.__traceback__
    try:
        raise error
    except BaseException:  # noqa: BLE001
        error.__traceback__ = original
        signals.task_finished.send(type(backend), task_result=result)


def _send_finished(backend: _Backend, ctx: Context, result: Any) -> None:
    with _connections.around_call(ctx):
        package_of(result.task).signals.task_finished.send(type(backend), task_result=result)


def _running_result(backend: _Backend, task: Any, ctx: Context, args: list[Any], kwargs: dict[str, Any]) -> Any:
    record = {
        "args": args,
        "kwargs": kwargs,
        "status": "RUNNING",
        "attempts": ctx.attempt,
        "enqueued_at": ctx.enqueued_at.isoformat(),
        "sent": ctx.headers.get(_results.HEADER),
        "deliveries": _deliveries(backend, ctx),
    }
    result_id = backend._result_id(ctx.queue, ctx.msg_id, ctx.headers.get(_results.HEADER))
    return _results.build(task, backend.alias, ctx.queue, result_id, record)


def _deliveries(backend: _Backend, ctx: Context) -> list[Record]:
    """Returns the earlier deliveries and this one, with the times and workers that `get_result` also reports."""
    recorded: list[Record] = []
    if ctx.read_ct > 1 or ctx._frame.get("wants_result"):
        # The task can run without its history, for example if the role may not read it.
        with suppress(db.Error), _connections.borrowed(backend.database):
            recorded = _results.read_deliveries(backend.database, ctx.queue, ctx.msg_id)
    current = {"started_at": _results.now(), "worker": f"{socket.gethostname()}:{os.getpid()}"}
    current |= next((delivery for delivery in recorded if delivery["read_ct"] == ctx.read_ct), {})
    earlier = [delivery for delivery in recorded if delivery["read_ct"] < ctx.read_ct]
    return [*earlier, current | {"outcome": "running"}] if ctx.attempt else earlier


def _return_value(ctx: Context, value: object) -> tuple[object, str | None]:
    """Converts a value as Django does, or returns why it cannot be stored. vtq also stores values such as dates."""
    with suppress(TypeError, ValueError, RecursionError):
        value = normalize_json(value)
    try:
        ctx._result_json(value)
    except Exception as error:  # noqa: BLE001
        # The task has finished its work, so it does not fail.
        return None, report_invalid_result(ctx, error)
    return value, None


def _class_path(error: BaseException) -> str:
    return f"{type(error).__module__}.{type(error).__qualname__}"
