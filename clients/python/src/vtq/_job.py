"""A job: a handler with its queue, kind and default options."""

import copy
import functools
from collections.abc import Callable, Coroutine, Iterable, Sequence
from datetime import datetime, timedelta
from inspect import Parameter
from typing import Any, Concatenate, Generic, ParamSpec, Protocol, Self, TypeVar, Unpack, cast, overload

from . import _drivers, _operate, _options, _patterns, _progress, _schedules, _send, _tracing, _waiting
from ._annotations import written_return
from ._codec import Codec
from ._context import Context
from ._drivers import Connection
from ._eager import eager
from ._errors import AppError, Defer, ResultError
from ._handler import Handler
from ._headers import KIND_HEADER, UNSET_HEADER
from ._hooks import FailureHook, Hooks
from ._middleware import Middleware
from ._operate import JobInfo, SignalOutcome
from ._options import Duration, SendOptions
from ._progress import Progress
from ._results import Stored
from ._schedules import Schedule
from ._send import Message, MsgId
from ._signature import Signature, UnknownArgument

Arguments = ParamSpec("Arguments")
HandlerArguments = ParamSpec("HandlerArguments")
Result = TypeVar("Result", covariant=True)  # noqa: PLC0105
Value = TypeVar("Value")
OnFailure = TypeVar("OnFailure", bound=FailureHook)

# These match the limits for an unknown kind in crates/vtq/src/worker/handler/kind.rs, and add up to about an hour.
_MAX_DEFERRALS = 65
_MAX_DEFERRAL_SECONDS = 60

_SUBSCRIPTION_OPTIONS = ("priority", "max_attempts", "backoff", "timeout")
_SCHEDULE_OPTIONS = (*_SUBSCRIPTION_OPTIONS, "delay", "headers", "unique_key", "group_key", "exclusive_key")


class Owner(Protocol):
    """What a job needs from its app."""

    _middleware: Middleware
    _hooks: Hooks

    def _import_modules(self) -> None: ...


class Job(Generic[Arguments, HandlerArguments, Result]):
    """A function decorated with `App.job`. Calling it runs the function directly."""

    def __init__(
        self,
        app: Owner,
        function: Callable[HandlerArguments, Result],
        queue: str,
        kind: str,
        schedule: Schedule | None,
        topics: Sequence[str],
        options: SendOptions,
    ) -> None:
        if _patterns.is_pattern(queue) and (schedule or topics):
            raise TypeError(f"job {kind!r} has a schedule or a subscription, so its queue cannot be a pattern")
        functools.update_wrapper(self, function, updated=())
        self.queue = queue
        self.kind = kind
        self._queues: Sequence[str] = [queue]
        """The queues and patterns that `in_queue` can select."""
        self._is_queue_selected = False
        self._saves_failure = True
        self._app = app
        self._declaration = function
        # At most one. The copies that `using` returns share the list, so they see a handler that is attached later.
        self._handlers = [] if isinstance(self, DeclaredJob) else [Handler(kind, function)]
        self._schedule = schedule
        self._topics = topics
        self._on_dead_letter: list[FailureHook] = []
        self._options = options
        self._sql_options = _options.to_sql(options)
        # Annotations are resolved on first use, because they can name classes that are defined later.
        self._signature = functools.cache(lambda: Signature(kind, function))

    def __repr__(self) -> str:
        return f"<Job {self.kind} in queue {self.queue}>"

    def __call__(self, /, *args: HandlerArguments.args, **kwargs: HandlerArguments.kwargs) -> Result:
        return cast(Result, self._handler().function(*args, **kwargs))

    def on_dead_letter(self, function: OnFailure) -> OnFailure:
        """Adds a final-failure handler, which gets a `Failure` after a worker has dead-lettered this job.

        It runs at most once per dead letter, and not if the arguments cannot be decoded.
        """
        self._on_dead_letter.append(function)
        return function

    def using(self, **options: Unpack[SendOptions]) -> Self:
        """Returns a copy of the job that is enqueued with these options."""
        job = copy.copy(self)
        job._options = _options.merge(self._options, options)
        job._sql_options = _options.to_sql(job._options)
        return job

    def in_queue(self, queue: str) -> Self:
        """Returns a copy of the job for one of its queues, or for a queue that matches its pattern."""
        _options.typed("queue", queue, str)
        if _patterns.is_pattern(queue) or not any(_patterns.matches(own, queue) for own in self._queues):
            raise ValueError(
                f"job {self.kind!r} needs the name of a queue that matches {' or '.join(map(repr, self._queues))}, "
                f"not {queue!r}: workers run it only there. To add a queue, define the job with a list in queue"
            )
        job = copy.copy(self)
        job.queue, job._is_queue_selected = queue, True
        return job

    def enqueue(self, conn: Connection, /, *args: Arguments.args, **kwargs: Arguments.kwargs) -> MsgId:
        """Enqueues the job in the current transaction of `conn`."""
        # A forgotten connection would otherwise be reported as a missing argument of the job.
        _drivers.sync_driver(conn)
        return _send.send(conn, self.prepare(*args, **kwargs))

    @eager
    def aenqueue(
        self, conn: Connection, /, *args: Arguments.args, **kwargs: Arguments.kwargs
    ) -> Coroutine[Any, Any, MsgId]:
        """Like `enqueue`, for an asynchronous connection."""
        _drivers.async_driver(conn)
        return _send.asend(conn, self.prepare(*args, **kwargs))

    def prepare(self, /, *args: Arguments.args, **kwargs: Arguments.kwargs) -> Message[Result]:
        """Validates the arguments, and returns a message for a bulk send, a batch or a step's children."""
        return self._message(self._queue_name(), args, kwargs)

    @overload
    def result(
        self: "Job[..., ..., Coroutine[Any, Any, Value]]", conn: Connection, msg_id: int, /, *, timeout: Duration
    ) -> Value: ...

    @overload
    def result(self, conn: Connection, msg_id: int, /, *, timeout: Duration) -> Result: ...

    def result(self, conn: Connection, msg_id: int, /, *, timeout: Duration) -> Any:
        """Waits for a job that was enqueued with `keep_result`, and returns the handler's return value.

        Raises `ResultError` if the job has ended without a result or has another kind, and `TimeoutError` if it has
        not ended in time. With a timeout of 0, it checks once.
        """
        return self._own_result(msg_id, _waiting.wait(conn, *self._wait_arguments(msg_id, timeout)))

    @overload
    async def aresult(
        self: "Job[..., ..., Coroutine[Any, Any, Value]]", conn: Connection, msg_id: int, /, *, timeout: Duration
    ) -> Value: ...

    @overload
    async def aresult(self, conn: Connection, msg_id: int, /, *, timeout: Duration) -> Result: ...

    async def aresult(self, conn: Connection, msg_id: int, /, *, timeout: Duration) -> Any:
        """Like `result`, for an asynchronous connection."""
        return self._own_result(msg_id, await _waiting.await_result(conn, *self._wait_arguments(msg_id, timeout)))

    def progress(self, conn: Connection, msg_id: int, /) -> Progress | None:
        """Returns the latest progress, or `None` unless a running attempt has reported some."""
        return _progress.read(conn, self._selected_queue(), msg_id)

    async def aprogress(self, conn: Connection, msg_id: int, /) -> Progress | None:
        """Like `progress`, for an asynchronous connection."""
        return await _progress.aread(conn, self._selected_queue(), msg_id)

    def lookup(
        self, conn: Connection, msg_id: int | None = None, /, *, unique_key: str | None = None
    ) -> JobInfo | None:
        """Returns a queued, running, completed or dead job of this kind, or `None`.

        A completed job is found while the queue's archive has it. A cancelled job is not found.
        A `unique_key` names the newest queued job, or else the newest completed or dead one.
        """
        return _operate.parse_one(_drivers.fetch(conn, *self._requests().lookup(msg_id, unique_key)))

    async def alookup(
        self, conn: Connection, msg_id: int | None = None, /, *, unique_key: str | None = None
    ) -> JobInfo | None:
        """Like `lookup`, for an asynchronous connection."""
        return _operate.parse_one(await _drivers.afetch(conn, *self._requests().lookup(msg_id, unique_key)))

    def cancel(
        self, conn: Connection, msg_id: int | None = None, /, *, unique_key: str | None = None, keep: bool = False
    ) -> bool:
        """Removes a queued or running job of this kind, by its ID or its unique key. Returns whether there was one.

        With `keep`, `vtq retry --restore` can restore the job for 24 hours. That needs the grant `operate`.
        """
        statement = _operate.cancel_statement(keep)
        return _drivers.write(conn, statement, self._requests().cancel(msg_id, unique_key)) == "true"

    async def acancel(
        self, conn: Connection, msg_id: int | None = None, /, *, unique_key: str | None = None, keep: bool = False
    ) -> bool:
        """Like `cancel`, for an asynchronous connection."""
        statement = _operate.cancel_statement(keep)
        return await _drivers.awrite(conn, statement, self._requests().cancel(msg_id, unique_key)) == "true"

    def reschedule(
        self,
        conn: Connection,
        msg_id: int | None = None,
        /,
        *,
        unique_key: str | None = None,
        delay: Duration | None = None,
        visible_at: datetime | None = None,
    ) -> bool:
        """Makes a queued job of this kind due after `delay`, or at `visible_at`. It keeps its ID, attempts and keys.

        A `unique_key` names the newest queued job. Returns `False` if the job is running, suspended or not queued.
        """
        statement, request = self._requests().reschedule(msg_id, unique_key, delay, visible_at)
        return _drivers.write(conn, statement, request) == "true"

    async def areschedule(
        self,
        conn: Connection,
        msg_id: int | None = None,
        /,
        *,
        unique_key: str | None = None,
        delay: Duration | None = None,
        visible_at: datetime | None = None,
    ) -> bool:
        """Like `reschedule`, for an asynchronous connection."""
        statement, request = self._requests().reschedule(msg_id, unique_key, delay, visible_at)
        return await _drivers.awrite(conn, statement, request) == "true"

    def cancel_all(self, conn: Connection, payload: object, /, *, keep: bool = False) -> int:
        """Removes the queued and running jobs of this kind whose payload contains `payload`. Returns the count.

        For example, `{"customer": 7}` selects the jobs with that argument. A list matches any list that has its
        elements. A tuple must be equal, and so must a list that fills a parameter's tuple. `keep` is as in `cancel`.
        """
        return int(_drivers.write(conn, _operate.CANCEL_ALL, self._cancel_all_request(payload, keep)))

    async def acancel_all(self, conn: Connection, payload: object, /, *, keep: bool = False) -> int:
        """Like `cancel_all`, for an asynchronous connection."""
        return int(await _drivers.awrite(conn, _operate.CANCEL_ALL, self._cancel_all_request(payload, keep)))

    def signal(self, conn: Connection, msg_id: int, name: str, value: object = None) -> SignalOutcome:
        """Sends a named value to a job in the current transaction of `conn`, before or while the job waits for it.

        A `duplicate` keeps the first value. It is `too_late` if the job has seen its wait time out, and `unknown` if the
        job is completed or does not exist.
        """
        return cast(SignalOutcome, _drivers.write(conn, _operate.SIGNAL, self._requests().signal(msg_id, name, value)))

    async def asignal(self, conn: Connection, msg_id: int, name: str, value: object = None) -> SignalOutcome:
        """Like `signal`, for an asynchronous connection."""
        request = self._requests().signal(msg_id, name, value)
        return cast(SignalOutcome, await _drivers.awrite(conn, _operate.SIGNAL, request))

    def signal_by_key(self, conn: Connection, unique_key: str, name: str, value: object = None) -> SignalOutcome:
        """Like `signal`, for the queued job of this kind with this unique key, or else the newest dead letter."""
        request = self._requests().signal_by_key(unique_key, name, value)
        return cast(SignalOutcome, _drivers.write(conn, _operate.SIGNAL_BY_KEY, request))

    async def asignal_by_key(self, conn: Connection, unique_key: str, name: str, value: object = None) -> SignalOutcome:
        """Like `signal_by_key`, for an asynchronous connection."""
        request = self._requests().signal_by_key(unique_key, name, value)
        return cast(SignalOutcome, await _drivers.awrite(conn, _operate.SIGNAL_BY_KEY, request))

    def saved_steps(self, conn: Connection, msg_id: int, /) -> dict[str, Any]:
        """Returns the JSON value of each step that a queued, running or dead job has finished, by the step's name."""
        return _operate.parse_steps(_drivers.fetch(conn, _operate.SAVED_STEPS, self._requests().steps(msg_id)))

    async def asaved_steps(self, conn: Connection, msg_id: int, /) -> dict[str, Any]:
        """Like `saved_steps`, for an asynchronous connection."""
        return _operate.parse_steps(await _drivers.afetch(conn, _operate.SAVED_STEPS, self._requests().steps(msg_id)))

    def dead_letters(self, conn: Connection, /, limit: int = 100, before: JobInfo | int | None = None) -> list[JobInfo]:
        """Returns a page of this kind's dead letters, newest first.

        `before` is the last item of the previous page. Its ID also works, while that dead letter exists.
        """
        request = self._requests().page(limit, before)
        return _operate.parse_page(_drivers.fetch(conn, _operate.DEAD_LETTERS, request), before)

    async def adead_letters(
        self, conn: Connection, /, limit: int = 100, before: JobInfo | int | None = None
    ) -> list[JobInfo]:
        """Like `dead_letters`, for an asynchronous connection."""
        request = self._requests().page(limit, before)
        return _operate.parse_page(await _drivers.afetch(conn, _operate.DEAD_LETTERS, request), before)

    def retry_dead_letters(
        self, conn: Connection, /, msg_ids: Iterable[int] | None = None, *, limit: int | None = None
    ) -> int:
        """Enqueues these dead letters again, or all of this kind. Returns the count.

        `limit` retries at most that many, oldest first. A dead letter is skipped while another job has its unique key.
        """
        request = self._requests().retry(msg_ids, limit)
        return int(_drivers.write(conn, _operate.RETRY, request))

    async def aretry_dead_letters(
        self, conn: Connection, /, msg_ids: Iterable[int] | None = None, *, limit: int | None = None
    ) -> int:
        """Like `retry_dead_letters`, for an asynchronous connection."""
        request = self._requests().retry(msg_ids, limit)
        return int(await _drivers.awrite(conn, _operate.RETRY, request))

    def purge_dead_letters(
        self, conn: Connection, /, msg_ids: Iterable[int] | None = None, *, older_than: Duration | None = None
    ) -> int:
        """Deletes these dead letters, or all of this kind. Returns the count. `vtq undo` can restore them.

        `older_than` keeps those that were dead-lettered more recently.
        """
        request = self._requests().purge(msg_ids, older_than)
        return int(_drivers.write(conn, _operate.PURGE, request))

    async def apurge_dead_letters(
        self, conn: Connection, /, msg_ids: Iterable[int] | None = None, *, older_than: Duration | None = None
    ) -> int:
        """Like `purge_dead_letters`, for an asynchronous connection."""
        request = self._requests().purge(msg_ids, older_than)
        return int(await _drivers.awrite(conn, _operate.PURGE, request))

    def schedule_add(self, conn: Connection, schedule: str | timedelta | Schedule, /) -> bool:
        """Adds a schedule for the job, or replaces the one with the same name. Returns whether it is new."""
        return _drivers.write(conn, _schedules.ADD, self._schedule_record(schedule)) == "true"

    async def aschedule_add(self, conn: Connection, schedule: str | timedelta | Schedule, /) -> bool:
        """Like `schedule_add`, for an asynchronous connection."""
        return await _drivers.awrite(conn, _schedules.ADD, self._schedule_record(schedule)) == "true"

    def schedule_remove(self, conn: Connection, name: str | None = None, /) -> bool:
        """Removes a schedule, whose name defaults to the job's kind. Returns whether it existed."""
        return _drivers.write(conn, _schedules.REMOVE, self._schedule_name(name)) == "true"

    async def aschedule_remove(self, conn: Connection, name: str | None = None, /) -> bool:
        """Like `schedule_remove`, for an asynchronous connection."""
        return await _drivers.awrite(conn, _schedules.REMOVE, self._schedule_name(name)) == "true"

    def _schedule_record(self, schedule: str | timedelta | Schedule) -> str:
        given = _schedules.of(schedule)
        entry = self._manifest_schedule(given)
        if not given.name and (given.arguments or self.queue != self._queues[0]):
            raise ValueError(
                f"a schedule of job {self.kind!r} with arguments or a selected queue needs a name, "
                "because it would replace the job's other schedule without one: pass Schedule(name=...)"
            )
        return _schedules.to_record(entry)

    def _schedule_name(self, name: str | None) -> str:
        return self.kind if name is None else cast(str, _options.typed("name", name, str))

    def _cancel_all_request(self, payload: object, keep: bool) -> str:
        forms = self._signature().encode_filter(payload)
        request = self._requests().cancel_all(payload, forms, keep)
        self._signature().check_filter(payload)
        return request

    def _requests(self) -> _operate.Requests:
        return _operate.Requests(self._selected_queue(), self.kind)

    def _selected_queue(self) -> str:
        """Only sends and schedules default to the first queue."""
        if len(self._queues) > 1 and not self._is_queue_selected:
            raise TypeError(
                f"job {self.kind!r} has the queues {', '.join(map(repr, self._queues))}, each with its own IDs and keys: "
                "select a queue with in_queue"
            )
        return self._queue_name()

    @property
    def _is_async(self) -> bool:
        return self._handler().is_async

    @functools.cached_property
    def _declares_result(self) -> bool:
        annotation = written_return(self._declaration)
        if annotation is Parameter.empty:
            return "keep_result" in self._sql_options
        return annotation not in (None, type(None), "None")

    def _handler(self) -> Handler:
        if not self._handlers:
            self._app._import_modules()
        if not self._handlers:
            name = getattr(self, "__name__", self.kind)
            raise AppError(
                f"job {self.kind!r} in queue {self.queue!r} is declared, but has no handler: attach one with "
                f"@{name}.handler in a module that App(include=...) names, or select only other queues"
            )
        return self._handlers[0]

    def _call(self, ctx: Context, payload: Any) -> Any:
        handler = self._handler()
        ctx._saves_failure, ctx._declares_result = self._saves_failure, self._declares_result
        return self._signature().call(handler.function, (ctx,) if handler.takes_context else (), payload)

    def _check(self) -> None:
        """Reports an invalid signature now, instead of in the first attempt."""
        self._signature()
        if self._handlers and self._handlers[0].function is not self._declaration:
            self._handlers[0].check(self._declaration)

    def _queue_name(self) -> str:
        if _patterns.is_pattern(self.queue):
            raise TypeError(f"job {self.kind!r} has the queue pattern {self.queue!r}: select a queue with in_queue")
        return self.queue

    def _wait_arguments(self, msg_id: int, timeout: Duration) -> tuple[str, int, float]:
        _options.typed("msg_id", msg_id, int)
        # An invalid ID would fail the statement that all waiters share.
        if not 0 <= msg_id < 2**63:
            raise ValueError(f"msg_id must be from 0 to 2**63 - 1, not {msg_id}")
        return self._selected_queue(), int(msg_id), _options.seconds("timeout", timeout)

    def _result_codec(self) -> Codec:
        return self._signature().result

    def _encode_result(self, value: object) -> str:
        return self._signature().result.encode_result(value)

    def _own_result(self, msg_id: int, stored: Stored) -> Any:
        if stored.kind not in (None, self.kind):
            problem = f"job {self.queue}/{msg_id} has the kind {stored.kind!r}, not {self.kind!r}"
            raise ResultError(problem, "other_kind")
        return self._decode_result(stored.text)

    def _decode_result(self, text: str | None) -> Any:
        return None if text is None else self._signature().result.decode(text)

    def _decode(self, ctx: Context) -> Any:
        """Returns the payload for an attempt. A newer worker may know an argument, so the job waits as for a kind."""
        try:
            return self._receive(ctx)
        except UnknownArgument as error:
            if (deferrals := ctx.read_ct - ctx.attempt) >= _MAX_DEFERRALS:
                raise
            raise Defer(min(2**deferrals, _MAX_DEFERRAL_SECONDS), str(error)) from None

    def _receive(self, ctx: Context) -> Any:
        # Most messages lack the header, and their headers are not parsed.
        unset = ctx.headers.get(UNSET_HEADER) if UNSET_HEADER in (ctx._frame["headers"] or "") else None
        return self._signature().receive(ctx, unset)

    def _arguments(self, ctx: Context) -> dict[str, Any]:
        return self._signature().named(self._receive(ctx))

    def _message(self, queue: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Message:
        options = dict(self._sql_options)
        headers = _tracing.current_headers()
        if self._app._hooks.on_enqueue:
            headers |= self._app._hooks.headers()
        headers = {**headers, **options.pop("headers", {}), KIND_HEADER: self.kind}
        if "keep_result" in options:
            # Reports an unsupported return type before the job can run.
            _ = self._signature().result
        payload = self._signature().encode(args, kwargs)
        return Message(queue, self.kind, payload.text, payload.headers(headers), options, self._result_codec)

    def _also_in(self, queue: str) -> Self:
        """Returns the job as a worker runs it in another of its queues. The schedule and the topics use the first."""
        job = copy.copy(self)
        job.queue, job._schedule, job._topics = queue, None, ()
        return job

    def _manifest_subscription(self, pattern: str) -> dict[str, Any]:
        situation = f"job {self.kind!r} has a subscription"
        _options.require_only(self._sql_options, _SUBSCRIPTION_OPTIONS, situation)
        return {**_options.to_manifest(self._sql_options), "queue": self.queue, "pattern": pattern, "kind": self.kind}

    def _manifest_schedule(self, schedule: Schedule) -> dict[str, Any]:
        _options.require_only(self._sql_options, _SCHEDULE_OPTIONS, f"job {self.kind!r} has a schedule")
        payload = self._signature().encode_named(schedule.arguments)
        return {
            **_options.to_manifest(self._sql_options),
            "headers": payload.headers(self._sql_options.get("headers", {})),
            "name": schedule.name or self.kind,
            "cron": _schedules.expression(schedule.cron),
            "queue": self._queue_name(),
            "kind": self.kind,
            "payload": payload.text,
            "timezone": schedule.timezone,
            "missed": schedule.missed,
            "missed_cap": schedule.missed_cap,
            **_schedules.durations(schedule),
        }


class DeclaredJob(Job[Arguments, Arguments, Result]):
    """A stub decorated with `App.declare`. A program can enqueue it without importing its handler."""

    @overload
    def handler(
        self, function: Callable[Arguments, Coroutine[Any, Any, Result]], /
    ) -> Callable[Arguments, Coroutine[Any, Any, Result]]: ...

    @overload
    def handler(self, function: Callable[Arguments, Result], /) -> Callable[Arguments, Result]: ...  # type: ignore[overload-overlap]

    @overload
    def handler(
        self, function: Callable[Concatenate[Context, Arguments], Coroutine[Any, Any, Result]], /
    ) -> Callable[Concatenate[Context, Arguments], Coroutine[Any, Any, Result]]: ...

    @overload
    def handler(
        self, function: Callable[Concatenate[Context, Arguments], Result], /
    ) -> Callable[Concatenate[Context, Arguments], Result]: ...

    def handler(self, function: Callable[..., Any], /) -> Callable[..., Any]:
        """Attaches the job's handler, and returns it unchanged.

        It has the stub's parameters, defaults and return type. It may also take a `Context` first, and may be a
        coroutine function. A disagreement raises `TypeError` when a worker starts, and in the test helpers.
        """
        if self._handlers:
            raise ValueError(f"job {self.kind!r} already has the handler {self._handlers[0].function!r}")
        self._handlers.append(Handler(self.kind, function))
        return function

    def __call__(self, /, *args: Arguments.args, **kwargs: Arguments.kwargs) -> Result:
        raise TypeError(f"job {self.kind!r} is only a declaration: call its enqueue method, or call its handler")


AnyJob = Job[..., ..., Any]
