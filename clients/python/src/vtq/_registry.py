"""What an application has defined. Workers and migrations read it, and `App` adds to it."""

import functools
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Self

from . import _database, _engine, _modules, _options, _patterns
from ._errors import AppError
from ._hooks import Hooks
from ._job import AnyJob
from ._middleware import Middleware
from ._send import to_json

NO_JOBS = 'the app has no jobs: name the modules that define them, as in App(include=["shop.jobs"])'

adapters: list[Callable[[Any], Any]] = []
"""A framework's integration adds a function that takes an app, selects its database, and may add jobs."""


class Registry:
    def __init__(
        self,
        database_url: str | _database.URL | None = None,
        *,
        connect_args: Mapping[str, Any] | None = None,
        queues: Mapping[str, Mapping[str, Any]] | None = None,
        include: str | Sequence[str] = (),
    ) -> None:
        self._database_url = database_url
        self._connect_args = dict(connect_args or {})
        _database.check(database_url, self._connect_args)
        self._include = _modules.checked(include)
        self._queue_options = dict(queues or {})
        self._jobs: dict[tuple[str, str], AnyJob] = {}
        self._middleware = Middleware()
        self._hooks = Hooks()
        self._discover: Callable[[str | None], None] | None = None
        """Defines the jobs that a framework has imported since, after it has tried to import the given kind."""
        self._renews_credentials = False

    def _adapted(self) -> Self:
        """Returns the app to migrate or to run, with all its jobs."""
        self._import_modules()
        return functools.reduce(lambda app, adapt: adapt(app), adapters, self)

    def _migrate(self, timeout: str | None) -> None:
        """`timeout` has the syntax of `vtq migrate --timeout`."""
        app = self._adapted()
        manifest = app._manifest()
        entries = ({"queue": job.queue, "kind": job.kind, "options": job._sql_options} for job in app._jobs.values())
        if jobs := [entry for entry in entries if entry["options"]]:
            manifest["jobs"] = jobs
        _engine.migrate(app._connection_string(), to_json(manifest), timeout)

    def _import_modules(self) -> None:
        _modules.import_all(self._include)

    def _connection_string(self) -> str | None:
        return _database.connection_string(self._database_url, self._connect_args)

    def _served_queues(self) -> list[str]:
        """Returns the queues that have a job. There must be one."""
        if not self._jobs:
            raise AppError(NO_JOBS)
        return list(dict.fromkeys(queue for queue, _ in self._jobs))

    def _jobs_of(self, queue: str) -> list[AnyJob]:
        """`queue` may be a pattern."""
        return [job for job in self._jobs.values() if _patterns.overlap(job.queue, queue)]

    def _check_handlers(self, queues: Iterable[str]) -> None:
        for job in [job for queue in queues for job in self._jobs_of(queue)]:
            job._handler()
            job._check()

    def _find(self, queue: str, kind: str) -> AnyJob | None:
        """A job of the queue itself takes precedence. Patterns are tried in order of definition."""
        return self._jobs.get((queue, kind)) or next(
            (job for job in list(self._jobs.values()) if job.kind == kind and _patterns.matches(job.queue, queue)), None
        )

    def _manifest(self) -> dict[str, Any]:
        kinds: dict[str, list[str]] = {queue: [] for queue in self._queue_options}
        schedules: dict[str, dict[str, Any]] = {}
        for job in self._jobs.values():
            job._check()
            handled = kinds.setdefault(job.queue, [])
            if job._handlers:
                handled.append(job.kind)
            if job._schedule:
                schedule = job._manifest_schedule(job._schedule)
                if schedules.setdefault(schedule["name"], schedule) is not schedule:
                    raise ValueError(f"two schedules have the name {schedule['name']!r}: pass Schedule(name=...)")
        options = {name: _options.of_queue(given) for name, given in self._queue_options.items()}
        queues = [{"name": name, "kinds": kinds[name], "options": options.get(name)} for name in kinds]
        manifest = {"protocol": _engine.PROTOCOL, "queues": queues, "schedules": list(schedules.values())}
        if subscriptions := [job._manifest_subscription(topic) for job in self._jobs.values() for topic in job._topics]:
            manifest["subscriptions"] = subscriptions
        return manifest
