"""The attempt that a handler is running."""

import contextvars
import json
import math
from asyncio import CancelledError, Task
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from contextlib import suppress
from dataclasses import dataclass, fields
from datetime import datetime
from functools import cached_property
from typing import Any, TypeVar, Unpack, cast, overload

from . import _drivers, _json
from ._drivers import Connection
from ._errors import LeaseLost, Suspended
from ._headers import BATCH_HEADER, BATCH_SUMMARY_HEADER, TOPIC_HEADER
from ._options import Duration
from ._send import Message
from ._step_callers import AWAITING, BLOCKING, run
from ._step_options import OnTimeout, StepOptions, cancels
from ._step_store import Store
from ._steps import Steps

T = TypeVar("T")

_UNWIND_SECONDS = 10

_LEASE = (
    "jsonb_to_record($1::text::jsonb) AS a (queue text, msg_id bigint, read_ct integer, holder integer, result text)"
)
_ACK = f"SELECT vtq.ack_one(a.queue, a.msg_id, a.read_ct, a.holder)::text FROM {_LEASE}"
_ACK_WITH_RESULT = (
    f"SELECT vtq.ack_with_result(a.queue, a.msg_id, a.read_ct, a.result::jsonb, a.holder)::text FROM {_LEASE}"
)


@dataclass(frozen=True)
class BatchSummary:
    """The counts of a batch when its follow-up was enqueued. `dropped` members were cancelled, purged or superseded."""

    batch_id: int
    name: str | None = None
    total: int = 0
    succeeded: int = 0
    dead: int = 0
    dropped: int = 0
    is_cancelled: bool = False


class Context:
    """Describes the current attempt. A handler receives it if its first parameter has this type."""

    _has_seen_cancel = False
    """Whether the handler has learned of its cancellation. vtq's own checks read `_cancel_cause`, which does not set it."""
    _has_result = False
    """Whether the handler and its middleware have ended, although the attempt may still wait for their threads."""
    _suspension: dict[str, Any] | None = None
    """The keys of the result frame, once a step has suspended the job."""
    _fatal: Exception | None = None
    """An error of a step that is the outcome of the delivery, even if the handler has caught it."""
    _saves_failure = True
    """The job's default for that option of its steps."""
    _declares_result = False
    """Whether the job has a return annotation other than `None`, or else `keep_result` in its definition."""
    _thread_id: int | None = None
    """The thread of a synchronous handler, while it runs."""
    _task: Task[Any] | None = None
    """The task of an asynchronous handler, while it runs."""
    _nested_task: Task[Any] | None = None
    """The coroutine that a synchronous handler is running for a Django task."""

    def __init__(
        self,
        frame: dict[str, Any],
        send: Callable[[str], None],
        encode_result: Callable[[Any], str],
        store: Store | None = None,
    ) -> None:
        self._frame = frame
        self._send = send
        self._encode_result = encode_result
        self._store = store
        self._is_acknowledged = False
        self._cancel_cause: str | None = None
        self._error_code: str | None = None
        self._error: BaseException | None = None
        self._variables: contextvars.Context | None = None
        """The handler's context variables, in which the hooks run."""
        self._on_done: Callable[[], None] | None = None
        """Called once the database has recorded the attempt's success."""
        self.queue: str = frame["queue"]
        self.kind: str = frame["kind"]
        self.msg_id = int(frame["msg_id"])
        self.attempt: int = frame["attempt"]
        self.max_attempts: int = frame["max_attempts"]
        self.read_ct: int = frame["read_ct"]
        self.shard: int = frame["shard"]

    def __repr__(self) -> str:
        return f"<Context {self.kind} {self.queue}/{self.msg_id}, attempt {self.attempt} of {self.max_attempts}>"

    @cached_property
    def headers(self) -> dict[str, Any]:
        headers = _json.loads(self._frame["headers"] or "{}")
        return headers if isinstance(headers, dict) else {}

    @property
    def enqueued_at(self) -> datetime:
        return datetime.fromisoformat(self._frame["enqueued_at"])

    @property
    def topic(self) -> str | None:
        """The topic, if the message was published."""
        return self.headers.get(TOPIC_HEADER)

    @property
    def batch_id(self) -> int | None:
        """The batch of which the job is a member. Pass it to `Job.using` to add members."""
        return self.headers.get(BATCH_HEADER)

    @property
    def batch_summary(self) -> BatchSummary | None:
        """The counts of a batch, if the job is its follow-up."""
        summary = self.headers.get(BATCH_SUMMARY_HEADER)
        return BatchSummary(*(summary[field.name] for field in fields(BatchSummary))) if summary else None

    @property
    def step_try(self) -> int | None:
        """Inside the function of a step with `attempts`, the number of its try, from 1. Elsewhere it is `None`."""
        return self._steps.current_try()

    @property
    def cancelled(self) -> bool:
        """True after a timeout, a lost lease, or the drain timeout of a shutdown.

        Once it has been true, returning no longer completes the job: a timeout fails the attempt, and a shutdown
        releases the job. So check it before each item of work, and not after the last one.
        """
        if self._cancel_cause is None:
            return False
        self._has_seen_cancel = True
        return True

    def raise_if_cancelled(self) -> None:
        """Raises `asyncio.CancelledError` if the attempt is cancelled. Call it in long synchronous handlers."""
        if self.cancelled:
            raise CancelledError(self._cancel_cause)

    def report_progress(self, percent: float | None = None, note: str | None = None) -> None:
        """Reports a percentage from 0 to 100, a note, or both. It does not block, and may be called often."""
        if percent is None and note is None:
            raise TypeError("report_progress needs a percent or a note")
        if percent is not None and not (isinstance(percent, int | float) and math.isfinite(percent)):
            raise TypeError(f"percent must be a finite number, not {percent!r}")
        if note is not None and not isinstance(note, str):
            raise TypeError(f"note must be a string, not {note!r}")
        progress = {
            "percent": None if percent is None else float(percent),
            # JSON parsers reject an unpaired surrogate, such as one from a file name.
            "note": None if note is None else note.encode(errors="replace").decode(),
        }
        self._send(json.dumps({"type": "progress", "id": self._frame["id"], **progress}))

    def complete(self, conn: Connection, result: object = ...) -> None:
        """Acknowledges the job in the open transaction of `conn`, so that both commit together.

        `result` replaces the handler's return value, which comes too late to be stored. If the job declares a result
        and the sender wants it, omitting `result` raises `TypeError`.
        Raises `LeaseLost` if the lease is stale. Let that exception roll back the transaction.
        """
        self._check_ack(_drivers.write(conn, *self._ack(conn, result)))

    async def acomplete(self, conn: Connection, result: object = ...) -> None:
        """Like `complete`, for an asynchronous connection."""
        self._check_ack(await _drivers.awrite(conn, *self._ack(conn, result)))

    @overload
    def step(self, name: str, fn: Callable[[], object], *, returns: type[T], **options: Unpack[StepOptions]) -> T: ...

    @overload
    def step(self, name: str, fn: Callable[[], T], *, returns: object = None, **options: Unpack[StepOptions]) -> T: ...

    def step(self, name: str, fn: Callable[[], Any], *, returns: object = None, **options: Unpack[StepOptions]) -> Any:
        """Calls `fn` and saves its value, or returns the value that an earlier delivery has saved under this name.

        The value is decoded from JSON on the first run too. Its type is `returns`, or else the return annotation of
        `fn`, which may be a `functools.partial`. Without either, as for a lambda, it must be plain JSON.

        After a crash, `fn` can run again. With `conn`, the value is saved in that connection's open transaction, so the
        writes of `fn` commit exactly once. Let `LeaseLost` roll it back, and commit before the job sleeps or waits.

        With `attempts`, `fn` is called up to that many times without using the job's attempts, and the job is suspended
        for the `backoff` in between. Each backoff raises `Suspended`, and the final failure raises `StepFailed`.

        Without `attempts`, the error of `fn` is saved once the handler continues, and later deliveries raise it again.
        With `save_failure=False`, they call `fn` again instead.
        """
        return run(self._steps.checkpoint(BLOCKING, name, fn, returns, options))

    @overload
    async def astep(
        self, name: str, fn: Callable[[], object], *, returns: type[T], **options: Unpack[StepOptions]
    ) -> T: ...

    @overload
    async def astep(
        self, name: str, fn: Callable[[], Awaitable[T]], *, returns: object = None, **options: Unpack[StepOptions]
    ) -> T: ...

    @overload
    async def astep(
        self, name: str, fn: Callable[[], T], *, returns: object = None, **options: Unpack[StepOptions]
    ) -> T: ...

    async def astep(
        self, name: str, fn: Callable[[], Any], *, returns: object = None, **options: Unpack[StepOptions]
    ) -> Any:
        """Like `step`, in a coroutine. If `fn` returns an awaitable, it is awaited."""
        return await self._steps.checkpoint(AWAITING, name, fn, returns, options)

    def sleep(self, name: str, duration: Duration) -> None:
        """Suspends the job for a time, without a slot or an attempt. The handler then runs again from the top."""
        run(self._steps.wait(BLOCKING, name, "sleep", duration))

    async def asleep(self, name: str, duration: Duration) -> None:
        """Like `sleep`, in a coroutine."""
        await self._steps.wait(AWAITING, name, "sleep", duration)

    @overload
    def wait(self, name: str, timeout: Duration | None = None, *, returns: type[T]) -> T: ...

    @overload
    def wait(self, name: str, timeout: Duration | None = None, *, returns: object = None) -> Any: ...

    def wait(self, name: str, timeout: Duration | None = None, *, returns: object = None) -> Any:
        """Returns the value of a signal, or the results of the children from `start`. Until then, the job is suspended.

        Raises `StepTimeout` after `timeout`, which defaults to 7 days, and `ChildFailed` if a child has not succeeded.
        """
        return run(self._steps.wait(BLOCKING, name, "signal", timeout, returns))

    @overload
    async def await_for(self, name: str, timeout: Duration | None = None, *, returns: type[T]) -> T: ...

    @overload
    async def await_for(self, name: str, timeout: Duration | None = None, *, returns: object = None) -> Any: ...

    async def await_for(self, name: str, timeout: Duration | None = None, *, returns: object = None) -> Any:
        """Like `wait`, in a coroutine."""
        return await self._steps.wait(AWAITING, name, "signal", timeout, returns)

    def wait_any(self, name: str, among: Iterable[str], timeout: Duration | None = None) -> str:
        """Waits until one of several signals or sets of children has ended, and returns its name.

        The choice is saved as the step `name`. `wait` then returns the chosen value immediately.
        """
        return cast(str, run(self._steps.wait(BLOCKING, name, "any", timeout, among=among)))

    async def await_any(self, name: str, among: Iterable[str], timeout: Duration | None = None) -> str:
        """Like `wait_any`, in a coroutine."""
        return cast(str, await self._steps.wait(AWAITING, name, "any", timeout, among=among))

    def start(self, name: str, calls: Iterable[Message]) -> None:
        """Enqueues results of `Job.prepare` as children, unless an earlier delivery has done so under this name."""
        run(self._steps.start(BLOCKING, name, calls))

    async def astart(self, name: str, calls: Iterable[Message]) -> None:
        """Like `start`, in a coroutine."""
        await self._steps.start(AWAITING, name, calls)

    @overload
    def call(
        self,
        name: str,
        calls: Iterable[Message[Coroutine[Any, Any, T]]],
        timeout: Duration | None = None,
        *,
        on_timeout: OnTimeout = "continue",
    ) -> list[T]: ...

    @overload
    def call(
        self,
        name: str,
        calls: Iterable[Message[T]],
        timeout: Duration | None = None,
        *,
        on_timeout: OnTimeout = "continue",
    ) -> list[T]: ...

    def call(
        self,
        name: str,
        calls: Iterable[Message],
        timeout: Duration | None = None,
        *,
        on_timeout: OnTimeout = "continue",
    ) -> Any:
        """Runs jobs as children, and returns their results in order. This is `start` followed by `wait`.

        With `on_timeout="cancel"`, the unfinished children are cancelled before `StepTimeout` is raised.
        """
        cancels_children = cancels(on_timeout)
        self.start(name, calls)
        return run(self._steps.wait(BLOCKING, name, "signal", timeout, cancels_children=cancels_children))

    @overload
    async def acall(
        self,
        name: str,
        calls: Iterable[Message[Coroutine[Any, Any, T]]],
        timeout: Duration | None = None,
        *,
        on_timeout: OnTimeout = "continue",
    ) -> list[T]: ...

    @overload
    async def acall(
        self,
        name: str,
        calls: Iterable[Message[T]],
        timeout: Duration | None = None,
        *,
        on_timeout: OnTimeout = "continue",
    ) -> list[T]: ...

    async def acall(
        self,
        name: str,
        calls: Iterable[Message],
        timeout: Duration | None = None,
        *,
        on_timeout: OnTimeout = "continue",
    ) -> Any:
        """Like `call`, in a coroutine."""
        cancels_children = cancels(on_timeout)
        await self.astart(name, calls)
        return await self._steps.wait(AWAITING, name, "signal", timeout, cancels_children=cancels_children)

    @cached_property
    def _steps(self) -> Steps:
        # Two threads can get here at the same time.
        return cast(Steps, self.__dict__.setdefault("_steps", Steps(self)))

    def _cancel(self, cause: str) -> None:
        """Any thread may call this."""
        self._cancel_cause = cause
        if task := self._nested_task:
            # The task's event loop closes when it ends.
            with suppress(RuntimeError):
                task.get_loop().call_soon_threadsafe(self._cancel_nested_task)

    def _cancel_nested_task(self) -> None:
        if self._nested_task:
            self._interrupt(self._nested_task)

    def _interrupt(self, task: Task[Any]) -> None:
        """Passes the cancellation to a task of the handler. Call it on that task's event loop."""
        if task.cancel(self._cancel_cause):
            self._has_seen_cancel = True

    def _raise_if_seen_cancel(self) -> None:
        if self._has_seen_cancel:
            raise CancelledError(self._cancel_cause)

    def _cancel_if_hung(self) -> None:
        """Cancels a handler that outlasts its suspension. It may be waiting for a task that `Suspended` has ended."""

        def cancel() -> None:
            if self._task and self._suspension is not None and not self._task.cancelling():
                self._task.cancel("suspended")

        if (task := self._task) and self._suspension is not None:
            loop = task.get_loop()
            loop.call_soon_threadsafe(loop.call_later, _UNWIND_SECONDS, cancel)

    def _raise_if_ended(self) -> None:
        if self._fatal is not None:
            raise self._fatal
        if self._suspension is not None:
            raise Suspended(f'the job is suspended on step "{self._suspension["step"]}"')

    def _lease(self) -> dict[str, Any]:
        return {key: self._frame[key] for key in ("queue", "msg_id", "read_ct", "holder")}

    def _result_json(self, result: object) -> str | None:
        """Returns the text to store, if the sender has requested a result and there is one."""
        return self._encode_result(result) if result is not None and self._frame.get("wants_result") else None

    def _completion_json(self, result: object) -> str | None:
        """Like `_result_json`, for the argument of `complete`."""
        if result is ... and self._declares_result and self._frame.get("wants_result"):
            raise TypeError(
                f"job {self.kind!r} declares a result, but its return value would come too late to be stored: "
                "pass the result, or None, to complete"
            )
        return self._result_json(None if result is ... else result)

    def _ack(self, conn: Connection, result: object) -> tuple[str, str]:
        if _drivers.is_pool(conn):
            raise TypeError("complete needs the connection that has the transaction, not a pool or an engine")
        self._raise_if_ended()
        text = self._completion_json(result)
        return _ACK if text is None else _ACK_WITH_RESULT, json.dumps({**self._lease(), "result": text})

    def _check_ack(self, acknowledged: str) -> None:
        if acknowledged != "true":
            raise LeaseLost(f"cannot complete {self.queue}/{self.msg_id}: this attempt no longer has its lease")
        self._is_acknowledged = True
