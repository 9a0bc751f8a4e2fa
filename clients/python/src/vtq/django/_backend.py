"""Turns Django's tasks into the jobs of an app. The kind of a task is its module path."""

import copy
import functools
import os
import re
import threading
from collections.abc import Callable, Iterable
from typing import Any

from django import db
from django.apps import apps
from django.core.checks import CheckMessage
from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import import_string

from .. import App, Context, Failure, _engine
from .._job import AnyJob
from .._middleware import Middleware
from . import _checks, _connections, _database, _discovery, _execution, _options, _result_ids, _results, _tasks
from ._tasks import backends, framework

_OPTIONS = ("app", "database", "keep_result", "queues")
_DATABASE_ARGUMENTS = {"host", "database", "dbname", "service"}

# Django creates a backend for each thread, so the aliases and queues that tasks have named are recorded here.
_queues: set[tuple[str, str]] = set()


def _range(priorities: object) -> list[int] | None:
    """Returns the ends of a range of priorities, the largest first."""
    ends = re.fullmatch(r"\s*(-?\d+)\s*\.\.\s*(-?\d+)\s*", priorities) if isinstance(priorities, str) else None
    return sorted(map(int, ends.groups()), reverse=True) if ends else None


def _declares(priorities: str | Iterable[int], priority: int) -> bool:
    """Whether a list or a range of priorities has this one. The migration reports a value that is not valid."""
    if ends := _range(priorities):
        return ends[0] >= priority >= ends[1]
    return isinstance(priorities, str) or priority in priorities


def _largest_first(options: dict[str, Any]) -> dict[str, Any]:
    """A queue delivers its priorities in their declared order, but Django requires that a larger one runs first."""
    priorities = options.get("priorities")
    if ends := _range(priorities):
        return options | {"priorities": f"{ends[0]}..{ends[1]}"}
    if isinstance(priorities, list | tuple | range) and all(isinstance(level, int) for level in priorities):
        return options | {"priorities": sorted(priorities, reverse=True)}
    return options


class Backend(backends.BaseTaskBackend):  # type: ignore[misc, name-defined]
    """Enqueues tasks in the current transaction. `OPTIONS` has `app`, `database`, `keep_result` and `queues`."""

    supports_async_task = True
    supports_defer = True
    supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        if unknown := set(self.options).difference(_OPTIONS):
            raise ImproperlyConfigured(
                f"TASKS has the unknown option {min(unknown)!r}: the options are {', '.join(_OPTIONS)}"
            )
        self.database: str = self.options.get("database", db.DEFAULT_DB_ALIAS)
        self._queue_options: dict[str, dict[str, Any]] = self.options.get("queues", {})
        self._keep_result = self.options.get("keep_result")
        self.supports_get_result = bool(self._keep_result)

    @property
    def task_class(self) -> Any:
        """The decorator `task` of each package gets its own class."""
        return _tasks.creator_of(self).base.Task

    def check(self, **kwargs: Any) -> list[CheckMessage]:
        # With both packages, each has an instance of this backend.
        is_repeat = _tasks.creator_of(self) is not _tasks.default
        queues = {*self.queues, *self._queue_options, *(queue for alias, queue in _queues if alias == self.alias)}
        return [] if is_repeat else list(_checks.check(self.alias, self.database, queues, self._configured_app))

    def validate_task(self, task: Any) -> None:
        package = _tasks.package_of(task)
        package.backends.BaseTaskBackend.validate_task(self, task)
        priorities = self._queue_options.get(task.queue_name, {}).get("priorities", [0])
        if not _declares(priorities, task.priority):
            raise package.InvalidTask(
                f"Queue {task.queue_name!r} has the priorities {priorities}, but not {task.priority}. "
                f"Add it to OPTIONS['queues'][{task.queue_name!r}]['priorities'] in TASKS, "
                "or declare the range '100..-100' there."
            )
        _discovery.add(task)
        _queues.add((self.alias, task.queue_name))

    def enqueue(self, task: Any, args: Any, kwargs: Any) -> Any:
        self.validate_task(task)
        sent = _results.header(task, _result_ids.fingerprint(_result_ids.secrets(self.supports_get_result)[0]))
        record = {"args": args, "kwargs": kwargs, "status": "READY", "attempts": 0, "sent": sent}
        result = _results.build(task, self.alias, "", "", record)
        options = _options.for_call(task, result.args, result.kwargs)
        headers = app._hooks.headers() if (app := self._configured_app()) else {}
        options.update({"keep_result": self._keep_result, "headers": {**headers, _results.HEADER: sent}})
        if task.run_after is not None:
            options.update({"visible_at": task.run_after.astimezone(), "delay": None})
        job = sender(task.queue_name, task.module_path).using(**options)
        msg_id = job.enqueue(db.connections[self.database], result.args, result.kwargs)
        _results.update(result, id=self._result_id(task.queue_name, msg_id), task=task)
        if msg_id.outcome != "skipped":
            _tasks.package_of(task).signals.task_enqueued.send(type(self), task_result=result)
            return result
        # The ID belongs to the job that has the unique key.
        stored = _results.read(self.database, task.queue_name, msg_id) if self.supports_get_result else None
        holder = (stored or {}).get("task", task.module_path)
        if holder != task.module_path:
            # No message has the ID 0.
            return _results.skipped(result, self._result_id(task.queue_name, 0), holder, msg_id)
        return result if stored is None else _results.build(task, self.alias, task.queue_name, result.id, stored)

    def get_result(self, result_id: str) -> Any:
        if not self.supports_get_result:
            raise NotImplementedError(f"the task backend {self.alias!r} stores no results: set OPTIONS['keep_result']")
        does_not_exist = _tasks.creator_of(self).TaskResultDoesNotExist
        if (found := _result_ids.find(self.database, self.queues, str(result_id))) is None:
            raise does_not_exist(result_id)
        queue, msg_id = found
        record = _results.read(self.database, queue, msg_id)
        if record is None or (task := _discovery.find(record.get("task"))) is None:
            raise does_not_exist(result_id)
        return _results.build(task, self.alias, queue, result_id, record)

    def app(self, patterns: Iterable[str] = ()) -> App:
        """Returns an app with the tasks that have been imported, including each application's `tasks` module.

        It also has the jobs, middleware and hooks of the option `app`, and the tasks in the queues that match `patterns`.
        """
        _discovery.import_applications()
        app = _with_django_connections(self._configured_app() or App(), self.database)
        names = self.queues or {queue for alias, queue in _queues if alias == self.alias}
        queues = sorted({*names, *self._queue_options})
        for queue in queues:
            own = _largest_first(self._queue_options.get(queue, {}))
            app._queue_options[queue] = {**app._queue_options.get(queue, {}), **own}
        app.on_error(_connections.around_hook(self._report_failure))
        # Task.using can send a task to any queue.
        app._discover = self._definer(app, [*queues, *dict.fromkeys(patterns)])
        app._discover(None)
        return app

    def _result_id(self, queue: str, msg_id: int, sent: dict[str, Any] | None = None) -> str:
        return _result_ids.as_sent(self.database, queue, msg_id, _result_ids.secrets(self.supports_get_result), sent)

    def _definer(self, app: App, queues: list[str]) -> Callable[[str | None], None]:
        """Returns a function that imports a task by its path, and defines a job for each task that lacks one."""
        lock, defined = threading.Lock(), set[str]()

        def discover(wanted: str | None) -> None:
            if wanted is not None:
                _find_in_worker(wanted)
            with lock:
                for path, task in _discovery.tasks.copy().items():
                    if path not in defined:
                        defined.add(path)
                        self._define(app, task, queues)

        return discover

    def _define(self, app: App, task: Any, queues: list[str]) -> None:
        for queue in queues:
            is_home = (task.backend, task.queue_name) == (self.alias, queue)
            define = app.job(queue=queue, kind=task.module_path, **(_options.for_definition(task) if is_home else {}))
            # Tests build an app often, and a signature is slow to build.
            define(_execution.handler(self, task))._signature = sender("default", task.module_path)._signature

    def _configured_app(self) -> App | None:
        if (path := self.options.get("app")) is None:
            return None
        if not isinstance(path, str) or "." not in path or not isinstance(app := import_string(path), App):
            raise ImproperlyConfigured(
                f"OPTIONS['app'] in TASKS is {path!r}, but must be the path of a vtq.App, such as 'shop.jobs.app'"
            )
        return app

    def _report_failure(self, failure: Failure) -> None:
        if task := _discovery.tasks.get(failure.context.kind):
            _execution.report_failure(self, task, failure)


def configured() -> list[Backend]:
    return [backend for backend in framework.task_backends.all() if isinstance(backend, Backend)]


@functools.lru_cache(maxsize=4096)
def sender(queue: str, path: str) -> AnyJob:
    """Returns a job with the payload of a task, which can be enqueued but not run."""

    def handle(ctx: Context, args: list[Any], kwargs: dict[str, Any]) -> Any: ...

    return App().job(queue=queue, kind=path)(handle)


def adapt(app: App) -> App:
    """Returns the app that a worker or a migration uses instead of `app`."""
    if not apps.ready:
        return app
    ours = configured()
    for backend in ours:
        if backend._configured_app() is app:
            return backend.app()
    has_own_database = app._database_url is not None or bool(app._connect_args.keys() & _DATABASE_ARGUMENTS)
    if _database.is_testing():
        url = app._connection_string() or os.environ.get("DATABASE_URL", "")
        alias = _database.alias_of(url) or (None if has_own_database else _main_alias(ours))
    else:
        alias = None if has_own_database or _engine.names_database(os.environ) else _main_alias(ours)
    return app if alias is None else _on_database(app, alias)


def _find_in_worker(path: str) -> None:
    try:
        _discovery.find(path)
    finally:
        # The module may have run a query, outside of any job.
        db.close_old_connections()


def _main_alias(ours: list[Backend]) -> str | None:
    alias = ours[0].database if ours else db.DEFAULT_DB_ALIAS
    return alias if db.connections[alias].vendor == "postgresql" else None


def _on_database(original: App, alias: str) -> App:
    app = copy.copy(original)
    app._database_url, app._connect_args = _database.connection_string(alias), {}
    # A database backend can issue new credentials, but the engine asks only once.
    app._renews_credentials = True
    return app


def _with_django_connections(original: App, alias: str) -> App:
    """Returns a copy of an app, which manages Django's connections around its jobs and hooks."""
    original._import_modules()
    app = _on_database(original, alias)
    app._queue_options = dict(original._queue_options)
    app._middleware = Middleware()
    if original._middleware._async:
        app.middleware(_connections.own_thread)
    app.middleware(_connections.close_old_connections)
    app._middleware._sync += original._middleware._sync
    app._middleware._async += original._middleware._async
    app._hooks = copy.copy(original._hooks)
    app._hooks.on_startup = list(map(_connections.around_worker_hook, app._hooks.on_startup))
    app._hooks.on_ready = list(map(_connections.around_worker_hook, app._hooks.on_ready))
    app._hooks.on_shutdown = list(map(_connections.around_worker_hook, app._hooks.on_shutdown))
    app._hooks.on_error = list(map(_connections.around_hook, app._hooks.on_error))
    app._hooks.on_dead_letter = list(map(_connections.around_hook, app._hooks.on_dead_letter))
    app._jobs = {key: copy.copy(job) for key, job in original._jobs.items()}
    for job in app._jobs.values():
        job._app = app
        job._on_dead_letter = list(map(_connections.around_hook, job._on_dead_letter))
    return app
