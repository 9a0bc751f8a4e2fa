"""An application: its jobs, queues, middleware and hooks."""

import inspect
from collections.abc import Callable, Sequence
from datetime import timedelta
from typing import Any, Concatenate, Protocol, TypeVar, Unpack, overload

from . import _options, _schedules
from ._context import Context
from ._hooks import FailureHook, HeadersHook
from ._job import AnyJob, Arguments, DeclaredJob, Job, Result
from ._middleware import MiddlewareFunction
from ._options import Duration, SendOptions
from ._registry import Registry
from ._schedules import Schedule
from ._step_options import check_save_failure
from ._worker import Summary, Worker, WorkerOptions, log_failure

Function = TypeVar("Function", bound=MiddlewareFunction)
OnFailure = TypeVar("OnFailure", bound=FailureHook)
OnEnqueue = TypeVar("OnEnqueue", bound=HeadersHook)
Hook = TypeVar("Hook", bound=Callable[[], object])


class _Unrelated:
    pass


class _TakesAnything(Protocol[Arguments, Result]):
    """A function whose first parameter is `object` or `Any`. It would accept a `Context`, but does not get one."""

    @overload
    def __call__(self, *args: Arguments.args, **kwargs: Arguments.kwargs) -> Result: ...

    @overload
    def __call__(self, first: _Unrelated, /, *args: Any, **kwargs: Any) -> Any: ...


class DeclareDecorator(Protocol):
    def __call__(self, stub: Callable[Arguments, Result], /) -> DeclaredJob[Arguments, Result]: ...


class JobDecorator(Protocol):
    @overload
    def __call__(self, function: _TakesAnything[Arguments, Result], /) -> Job[Arguments, Arguments, Result]: ...

    @overload
    def __call__(
        self, function: Callable[Concatenate[Context, Arguments], Result], /
    ) -> Job[Arguments, Concatenate[Context, Arguments], Result]: ...

    @overload
    def __call__(self, function: Callable[Arguments, Result], /) -> Job[Arguments, Arguments, Result]: ...


class App(Registry):
    """A set of jobs.

    `migrate` and workers connect to `database_url`, which defaults to the variable `DATABASE_URL`. It is a URL or a
    keyword string of libpq, or a URL of SQLAlchemy. `connect_args` adds or overrides keyword settings of psycopg or
    asyncpg, such as `sslmode` and `sslrootcert`. As in asyncpg, `ssl=True` verifies the certificate and the host name.
    If these settings name a host, a database or a service, `DATABASE_URL` is not used.

    `queues` maps queue names to the options of `vtq.create_queue`.

    `include` names the modules that define jobs, handlers and hooks. A package includes all its modules. Workers,
    `migrate` and the test helpers import them. Enqueueing does not.
    """

    @overload
    def job(self, function: _TakesAnything[Arguments, Result], /) -> Job[Arguments, Arguments, Result]: ...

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
        queue: str | Sequence[str] = "default",
        kind: str | None = None,
        schedule: str | timedelta | Schedule | None = None,
        subscribe: str | Sequence[str] = (),
        save_failure: bool = True,
        **options: Unpack[SendOptions],
    ) -> JobDecorator: ...

    def job(
        self,
        function: Callable[..., Any] | None = None,
        /,
        *,
        queue: str | Sequence[str] = "default",
        kind: str | None = None,
        schedule: str | timedelta | Schedule | None = None,
        subscribe: str | Sequence[str] = (),
        save_failure: bool = True,
        **options: Unpack[SendOptions],
    ) -> Any:
        """Defines a job. `kind` defaults to the function's name, and `options` apply to each of its messages.

        `queue` may be a pattern, such as `tenant_*`, or a list. Sends default to the first of a list, and `Job.in_queue`
        selects another. `subscribe` has the patterns of the topics that the job receives. `save_failure` is the default
        for that option of `Context.step`.
        """
        define = self._definer(Job, queue, kind, schedule, subscribe, save_failure, options)
        return define if function is None else define(function)

    @overload
    def declare(self, stub: Callable[Arguments, Result], /) -> DeclaredJob[Arguments, Result]: ...

    @overload
    def declare(
        self,
        /,
        *,
        queue: str | Sequence[str] = "default",
        kind: str | None = None,
        schedule: str | timedelta | Schedule | None = None,
        subscribe: str | Sequence[str] = (),
        save_failure: bool = True,
        **options: Unpack[SendOptions],
    ) -> DeclareDecorator: ...

    def declare(
        self,
        stub: Callable[..., Any] | None = None,
        /,
        *,
        queue: str | Sequence[str] = "default",
        kind: str | None = None,
        schedule: str | timedelta | Schedule | None = None,
        subscribe: str | Sequence[str] = (),
        save_failure: bool = True,
        **options: Unpack[SendOptions],
    ) -> Any:
        """Like `job`, for a stub that has the job's parameters and return type, and is never called.

        Attach the handler with `DeclaredJob.handler`. A worker that serves the job's queue does not start without it.
        mypy requires a stub that returns a value to have a body, such as `raise NotImplementedError`.
        """
        define = self._definer(DeclaredJob, queue, kind, schedule, subscribe, save_failure, options)
        return define if stub is None else define(stub)

    def middleware(self, function: Function) -> Function:
        """Adds a generator function that takes the context. The handler runs at its `yield`.

        Synchronous middleware runs in the handler's thread. Asynchronous middleware runs on the event loop, and encloses it.
        """
        self._middleware.add(function)
        return function

    def on_enqueue(self, function: OnEnqueue) -> OnEnqueue:
        """Adds a function that returns headers for each job that is enqueued or prepared, such as the current tenant.

        It is called without arguments in the caller's context, and may return `None`. The option `headers` overrides it.
        """
        if inspect.iscoroutinefunction(function):
            raise TypeError(f"the on_enqueue hook {function!r} cannot be a coroutine function: define it with def")
        self._hooks.on_enqueue.append(function)
        return function

    def on_startup(self, function: Hook) -> Hook:
        """Adds a function that is called once in each process that runs handlers, before its first job.

        It runs on the handlers' event loop, and may be a coroutine function. If it raises, the worker does not start.
        A generator function runs until its `yield`, and continues after the shutdown hooks.
        """
        self._hooks.on_startup.append(function)
        return function

    def on_shutdown(self, function: Hook) -> Hook:
        """Like `on_startup`, but after the process's last job, and in reverse order. An exception is logged.

        A handler process has the worker's grace period to run these hooks. They do not run if the startup has failed,
        or if the process is killed because a handler is stuck.
        """
        self._hooks.on_shutdown.append(function)
        return function

    def on_ready(self, function: Hook) -> Hook:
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

    def migrate(self, *, timeout: Duration | None = None) -> None:
        """Installs or upgrades the schema, and creates or updates the app's queues, schedules and subscriptions.

        It fails once other sessions have blocked it for `timeout`, which defaults to 10 minutes. It logs what it waits
        for, and the options, schedules and subscriptions of the app's queues that the app does not declare.
        """
        self._migrate(None if timeout is None else f"{round(_options.seconds('timeout', timeout) * 1000)}ms")

    def run(self, **options: Unpack[WorkerOptions]) -> Summary:
        """Runs a worker in this process until SIGTERM or SIGINT. Raises `EngineError` unless it stops cleanly."""
        return Worker(self, options).run()

    async def arun(self, *, signals: bool = True, **options: Unpack[WorkerOptions]) -> Summary:
        """Runs a worker on the current event loop. Cancelling the call starts a graceful shutdown.

        It takes over SIGTERM and SIGINT until it returns. Pass `signals=False` to leave them to other code.
        """
        try:
            return await Worker(self, options).arun(signals=signals)
        except Exception as error:
            # A server may not await this task until it shuts down.
            log_failure(error)
            raise

    def _definer(
        self,
        job_class: type[AnyJob],
        queue: str | Sequence[str],
        kind: str | None,
        schedule: str | timedelta | Schedule | None,
        subscribe: str | Sequence[str],
        save_failure: bool,
        options: SendOptions,
    ) -> Callable[[Callable[..., Any]], AnyJob]:
        check_save_failure(save_failure)

        def define(function: Callable[..., Any]) -> AnyJob:
            if not callable(function):
                raise TypeError(f"job takes a function or named options, such as kind={function!r}")
            name = function.__name__ if kind is None else kind
            queues = (
                [queue] if isinstance(queue, str) or not isinstance(queue, Sequence) else list(dict.fromkeys(queue))
            )
            if not queues or not all(isinstance(one, str) for one in queues):
                raise TypeError(f"the queue of job {name!r} must be a name, a pattern or a list of them, not {queue!r}")
            if taken := next((one for one in queues if (one, name) in self._jobs), None):
                raise ValueError(f"queue {taken!r} already has a job of the kind {name!r}: pass another kind")
            cron = None if schedule in (None, False) else _schedules.of(schedule)
            topics = [subscribe] if isinstance(subscribe, str) else list(subscribe)
            job = self._jobs[queues[0], name] = job_class(self, function, queues[0], name, cron, topics, options)
            job._queues = queues
            job._saves_failure = save_failure
            self._jobs |= {(other, name): job._also_in(other) for other in queues[1:]}
            return job

        return define
