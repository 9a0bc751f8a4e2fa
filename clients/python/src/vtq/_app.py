"""An application: its jobs, queues, middleware and hooks."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Concatenate, Protocol, TypeVar, Unpack, overload

from . import _engine
from ._context import Context
from ._hooks import FailureHook, Hooks
from ._job import AnyJob, Arguments, Job, Result, Schedule
from ._middleware import Middleware, MiddlewareFunction
from ._options import SendOptions
from ._send import to_json
from ._worker import Summary, Worker, WorkerOptions, log_failure

Function = TypeVar("Function", bound=MiddlewareFunction)
OnFailure = TypeVar("OnFailure", bound=FailureHook)
OnReady = TypeVar("OnReady", bound=Callable[[], object])


class JobDecorator(Protocol):
    @overload
    def __call__(
        self, function: Callable[Concatenate[Context, Arguments], Result], /
    ) -> Job[Arguments, Concatenate[Context, Arguments], Result]: ...

    @overload
    def __call__(self, function: Callable[Arguments, Result], /) -> Job[Arguments, Arguments, Result]: ...


class App:
    """A set of jobs.

    `database_url` is used by `migrate` and by workers, and defaults to the variable `DATABASE_URL`. `queues` maps
    queue names to the options of `vtq.create_queue`.
    """

    def __init__(
        self, database_url: str | None = None, *, queues: Mapping[str, Mapping[str, Any]] | None = None
    ) -> None:
        self._database_url = database_url
        self._queue_options = dict(queues or {})
        self._jobs: dict[tuple[str, str], AnyJob] = {}
        self._middleware = Middleware()
        self._hooks = Hooks()

    @overload
    def job(
        self, function: Callable[Concatenate[Context, Arguments], Result], /
    ) -> Job[Arguments, Concatenate[Context, Arguments], Result]: ...

    @overload
    def job(self, function: Callable[Arguments, Result], /) -> Job[Arguments, Arguments, Result]: ...

    @overload
    def job(
        self,
        /,
        *,
        queue: str = "default",
        kind: str | None = None,
        schedule: str | Schedule | None = None,
        subscribe: str | Sequence[str] = (),
        **options: Unpack[SendOptions],
    ) -> JobDecorator: ...

    def job(
        self,
        function: Callable[..., Any] | None = None,
        /,
        *,
        queue: str = "default",
        kind: str | None = None,
        schedule: str | Schedule | None = None,
        subscribe: str | Sequence[str] = (),
        **options: Unpack[SendOptions],
    ) -> Any:
        """Defines a job. `kind` defaults to the function's name, and `options` apply to each of its messages.

        `queue` may be a pattern, such as `tenant_*`. `subscribe` has the patterns of the topics that the job receives.
        """

        def define(function: Callable[..., Any]) -> AnyJob:
            if not callable(function):
                raise TypeError(f"job takes a function or named options, such as kind={function!r}")
            name = function.__name__ if kind is None else kind
            if (queue, name) in self._jobs:
                raise ValueError(f"queue {queue!r} already has a job of the kind {name!r}: pass another kind")
            cron = Schedule(schedule) if isinstance(schedule, str) else schedule
            topics = [subscribe] if isinstance(subscribe, str) else list(subscribe)
            self._jobs[queue, name] = Job(self, function, queue, name, cron, topics, options)
            return self._jobs[queue, name]

        return define if function is None else define(function)

    def middleware(self, function: Function) -> Function:
        """Adds a generator function that takes the context. The handler runs at its `yield`."""
        self._middleware.add(function)
        return function

    def on_ready(self, function: OnReady) -> OnReady:
        """Adds a function that is called once, when a worker has connected to the database."""
        self._hooks.on_ready.append(function)
        return function

    def on_error(self, function: OnFailure) -> OnFailure:
        """Adds a function that gets a `Failure` for each failed attempt, after its outcome is recorded."""
        self._hooks.on_error.append(function)
        return function

    def on_dead_letter(self, function: OnFailure) -> OnFailure:
        """Adds a function that gets a `Failure` for each job that a worker of this app dead-letters."""
        self._hooks.on_dead_letter.append(function)
        return function

    def migrate(self) -> None:
        """Installs or upgrades the schema, and creates or updates the app's queues, schedules and subscriptions."""
        _engine.migrate(self._database_url, to_json(self._manifest()))

    def run(self, **options: Unpack[WorkerOptions]) -> Summary:
        """Runs a worker in this process until SIGTERM or SIGINT. Raises `EngineError` unless it stops cleanly."""
        return Worker(self, options).run()

    async def arun(self, *, signals: bool = True, **options: Unpack[WorkerOptions]) -> Summary:
        """Runs a worker on the current event loop. Cancelling the call starts a graceful shutdown.

        Pass `signals=False` if other code, such as a web server, handles SIGTERM and SIGINT.
        """
        try:
            return await Worker(self, options).arun(signals=signals)
        except Exception as error:
            # A server may not await this task until it shuts down.
            log_failure(error)
            raise

    def _manifest(self) -> dict[str, Any]:
        kinds: dict[str, list[str]] = {queue: [] for queue in self._queue_options}
        schedules: dict[str, dict[str, Any]] = {}
        for job in self._jobs.values():
            # Reports an invalid signature now, instead of in the first attempt.
            job._signature()
            kinds.setdefault(job.queue, []).append(job.kind)
            if job._schedule:
                schedule = job._manifest_schedule(job._schedule)
                if schedules.setdefault(schedule["name"], schedule) is not schedule:
                    raise ValueError(f"two schedules have the name {schedule['name']!r}: pass Schedule(name=...)")
        queues = [{"name": name, "kinds": kinds[name], "options": self._queue_options.get(name)} for name in kinds]
        manifest = {"protocol": _engine.PROTOCOL, "queues": queues, "schedules": list(schedules.values())}
        if subscriptions := [job._manifest_subscription(topic) for job in self._jobs.values() for topic in job._topics]:
            manifest["subscriptions"] = subscriptions
        return manifest
