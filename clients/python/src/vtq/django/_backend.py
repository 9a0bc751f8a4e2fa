"""Runs Django's tasks as jobs. The kind of a task is its module path."""

import copy
import os
import re
import socket
import traceback
from collections.abc import Callable, Iterable, Iterator
from datetime import UTC, datetime
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary

from django import db
from django.core.exceptions import ImproperlyConfigured
from django.utils import timezone
from django.utils.module_loading import autodiscover_modules

from .. import App, Context, Failure, PayloadError, SendOptions
from . import _results
from ._database import connection_string
from ._tasks import InvalidTask, TaskResultDoesNotExist, backends, base, signals

# Django creates a backend for each thread, so the tasks that have been defined are recorded here.
_tasks: dict[str, Any] = {}
_queues: set[tuple[str, str]] = set()
# The result of each attempt in this process, until its outcome has been reported.
_running: WeakKeyDictionary[Context, Any] = WeakKeyDictionary()


def close_old_connections(ctx: Context) -> Iterator[None]:
    """Middleware that closes expired and broken database connections, as Django does for each request."""
    db.close_old_connections()
    try:
        yield
    finally:
        db.close_old_connections()


class Backend(backends.BaseTaskBackend):  # type: ignore[misc, name-defined]
    """Enqueues tasks in the current transaction. `OPTIONS` has `database`, `keep_result` and `queues`."""

    supports_async_task = True
    supports_defer = True
    supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        if unknown := set(self.options).difference(("database", "keep_result", "queues")):
            raise ImproperlyConfigured(
                f"TASKS has the unknown option {min(unknown)!r}: use database, keep_result or queues"
            )
        self.database: str = self.options.get("database", db.DEFAULT_DB_ALIAS)
        self._queue_options: dict[str, dict[str, Any]] = self.options.get("queues", {})
        self._keep_result = self.options.get("keep_result")
        self.supports_get_result = bool(self._keep_result)
        self._senders: dict[tuple[str, str], Any] = {}

    def validate_task(self, task: Any) -> None:
        super().validate_task(task)
        priorities = self._queue_options.get(task.queue_name, {}).get("priorities", [0])
        if task.priority not in priorities:
            raise InvalidTask(
                f"Queue {task.queue_name!r} has the priorities {priorities}, but not {task.priority}. "
                f"Add it to OPTIONS['queues'][{task.queue_name!r}]['priorities'] in TASKS."
            )
        _tasks.setdefault(task.module_path, task)
        _queues.add((self.alias, task.queue_name))

    def enqueue(self, task: Any, args: Any, kwargs: Any) -> Any:
        self.validate_task(task)
        result = self._result(task, args, kwargs)
        options = SendOptions(priority=int(task.priority), keep_result=self._keep_result)
        if task.run_after is not None:
            options["visible_at"] = task.run_after.astimezone(UTC)
        key = (task.queue_name, task.module_path)
        if key not in self._senders:
            self._senders[key] = App().job(queue=task.queue_name, kind=task.module_path)(self._handler(task))
        sender = self._senders[key].using(**options)
        msg_id = sender.enqueue(db.connections[self.database], result.args, result.kwargs)
        _update(result, id=f"{task.queue_name}/{msg_id}", enqueued_at=timezone.now())
        signals.task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> Any:
        if not self.supports_get_result:
            raise NotImplementedError(f"the task backend {self.alias!r} stores no results: set OPTIONS['keep_result']")
        parts = re.fullmatch(r"([a-z0-9_-]+)/([0-9]{1,18})", result_id)
        if not parts or (self.queues and parts[1] not in self.queues):
            raise TaskResultDoesNotExist(result_id)
        record = _results.read(self.database, parts[1], int(parts[2]))
        autodiscover_modules("tasks")
        if record is None or record.get("task") not in _tasks:
            raise TaskResultDoesNotExist(result_id)

        task = _tasks[record["task"]].using(queue_name=parts[1], backend=self.alias)
        result = self._result(task, record["args"], record["kwargs"])
        times = {name: datetime.fromisoformat(time) for name, time in record.items() if name.endswith("_at")}
        _update(result, id=result_id, status=base.TaskResultStatus(record["status"]), **times)
        _update(result, _return_value=record.get("return_value"))
        result.worker_ids.extend([record.get("worker_id", "")] * record["attempts"])
        for path, text in record["errors"]:
            result.errors.append(base.TaskError(exception_class_path=path or "builtins.Exception", traceback=text))
        return result

    def app(self, patterns: Iterable[str] = ()) -> App:
        """Returns an app with the tasks that have been imported, including each application's `tasks` module.

        The app also has these tasks in the queues that match `patterns`.
        """
        autodiscover_modules("tasks")
        names = self.queues or {queue for alias, queue in _queues if alias == self.alias}
        options = {name: self._queue_options.get(name, {}) for name in sorted({*names, *self._queue_options})}
        app = App(connection_string(self.database), queues=options)
        app.middleware(close_old_connections)
        app.on_error(self._report_failure)
        # Task.using can send a task to any queue.
        for queue in (*options, *dict.fromkeys(patterns)):
            for path, task in _tasks.items():
                app.job(queue=queue, kind=path)(self._handler(task))
        return app

    def _handler(self, task: Any) -> Callable[..., Any]:
        def handle(ctx: Context, args: list[Any], kwargs: dict[str, Any]) -> Any:
            return _record(self._execute(task, ctx, args, kwargs))

        return handle

    def _execute(self, task: Any, ctx: Context, args: list[Any], kwargs: dict[str, Any]) -> Any:
        result = _running[ctx] = self._running_result(task, ctx, args, kwargs)
        signals.task_started.send(type(self), task_result=result)
        leading = [base.TaskContext(task_result=result)] if task.takes_context else []
        try:
            value = task.call(*leading, *args, **kwargs)
        except BaseException as error:
            ctx._error_code = _class_path(error) if self.supports_get_result else None
            raise
        # The task has succeeded only once that is recorded, so the running result stays as it is.
        finished = copy.copy(result)
        _update(finished, status=base.TaskResultStatus.SUCCESSFUL, finished_at=timezone.now(), _return_value=value)
        ctx._on_done = partial(self._send_finished, finished)
        return finished

    def _report_failure(self, failure: Failure) -> None:
        """Sends `task_finished` with the recorded status, which is READY if the task will run again."""
        ctx, error = failure.context, failure.error
        if (result := _running.get(ctx)) is None:
            # The task ran in a process that has ended, or it never started.
            try:
                call = failure.arguments
            except PayloadError:
                return
            result = self._running_result(_tasks[ctx.kind], ctx, call["args"], call["kwargs"])
        text = "".join(traceback.format_exception(error))
        result.errors.append(base.TaskError(exception_class_path=_class_path(error), traceback=text))
        if failure.outcome == "dead":
            _update(result, status=base.TaskResultStatus.FAILED, finished_at=timezone.now())
        else:
            _update(result, status=base.TaskResultStatus.READY)
        # Django's own receiver logs the exception that is being handled.
        original = error.__traceback__
        try:
            raise error
        except BaseException:  # noqa: BLE001
            error.__traceback__ = original
            self._send_finished(result)

    def _send_finished(self, result: Any) -> None:
        db.close_old_connections()
        try:
            signals.task_finished.send(type(self), task_result=result)
        finally:
            db.close_old_connections()

    def _running_result(self, task: Any, ctx: Context, args: list[Any], kwargs: dict[str, Any]) -> Any:
        result = self._result(task, args, kwargs)
        now = timezone.now()
        _update(result, id=f"{ctx.queue}/{ctx.msg_id}", status=base.TaskResultStatus.RUNNING)
        _update(result, enqueued_at=ctx.enqueued_at, started_at=now, last_attempted_at=now)
        # Django counts attempts by the length of this list.
        result.worker_ids.extend([f"{socket.gethostname()}:{os.getpid()}"] * ctx.attempt)
        return result

    def _result(self, task: Any, args: Any, kwargs: Any) -> Any:
        times = dict.fromkeys(("enqueued_at", "started_at", "finished_at", "last_attempted_at"))
        return base.TaskResult(
            task=task,
            id="",
            status=base.TaskResultStatus.READY,
            args=args,
            kwargs=kwargs,
            backend=self.alias,
            errors=[],
            worker_ids=[],
            **times,
        )


def _class_path(error: BaseException) -> str:
    return f"{type(error).__module__}.{type(error).__qualname__}"


def _record(result: Any) -> dict[str, Any]:
    """Returns what `get_result` needs to know about a successful task."""
    names = ("args", "kwargs", "status", "attempts", "return_value")
    times = ("enqueued_at", "started_at", "last_attempted_at", "finished_at")
    record = {name: getattr(result, name) for name in (*names, *times)}
    return record | {"task": result.task.module_path, "worker_id": result.worker_ids[-1]}


def _update(result: Any, **values: Any) -> None:
    """Changes a `TaskResult`, which is frozen."""
    for name, value in values.items():
        object.__setattr__(result, name, value)
