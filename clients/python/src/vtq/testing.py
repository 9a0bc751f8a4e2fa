"""Helpers for testing jobs."""

import asyncio
import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from datetime import UTC, datetime
from importlib import import_module
from typing import Any, Protocol, Unpack

from . import _drivers, _errors, _inline, _outcome
from ._app import App
from ._codec import encode_by_value
from ._context import BatchSummary, Context
from ._drivers import Connection
from ._headers import BATCH_HEADER, BATCH_SUMMARY_HEADER, KIND_HEADER, TOPIC_HEADER, UNSET_HEADER
from ._job import AnyJob, Job
from ._step_callers import AWAITING
from ._step_memory import MemoryStore
from ._worker import Summary, Worker, WorkerOptions

__all__ = [
    "FakeContext",
    "adrain",
    "aenqueued",
    "arun",
    "arun_jobs",
    "assert_enqueued",
    "context",
    "drain",
    "enqueued",
    "run",
    "run_jobs",
]

_DEFAULT_MAX_ATTEMPTS = 10

# vtq.find returns at most 1,000 messages per call.
_ENQUEUED = f"""
WITH RECURSIVE a AS (SELECT * FROM jsonb_to_record($1::text::jsonb) AS a (queue text, filter jsonb)),
pages (oldest, payloads) AS (
    SELECT NULL::bigint, ARRAY[]::jsonb[]
    UNION ALL
    SELECT page.* FROM pages, a, LATERAL (
        SELECT min(f.msg_id), array_agg(jsonb_build_array(f.message::text, f.headers -> '{UNSET_HEADER}') ORDER BY f.msg_id)
        FROM vtq.find(a.queue, a.filter, 1000, pages.oldest) AS f HAVING count(*) > 0
    ) AS page
)
SELECT coalesce(json_agg(p.payload ORDER BY pages.oldest, p.place), '[]')::text
FROM pages, unnest(pages.payloads) WITH ORDINALITY AS p (payload, place)
"""


class _DjangoTask(Protocol):
    @property
    def module_path(self) -> str: ...

    @property
    def queue_name(self) -> str: ...


class FakeContext(Context):
    """A context that needs no database. `progress` has the percent and the note of each `report_progress` call."""

    def __init__(self, frame: dict[str, Any]) -> None:
        self._memory = MemoryStore({})
        super().__init__(frame, self._record_progress, json.dumps, self._memory)
        self.progress: list[tuple[float | None, str | None]] = []

    def complete(self, conn: Connection, result: object = ...) -> None:
        self._completion_json(result)
        self._is_acknowledged = True

    async def acomplete(self, conn: Connection, result: object = ...) -> None:
        self.complete(conn, result)

    def replay(self) -> "FakeContext":
        """Returns the context of the job's next delivery. It has the steps that this one has saved."""
        ctx = FakeContext(self._frame | {"read_ct": self.read_ct + 1})
        ctx.headers = self.headers
        ctx._memory.steps.update(self._memory.steps)
        return ctx

    def _record_progress(self, line: str) -> None:
        frame = json.loads(line)
        self.progress.append((frame.get("percent"), frame.get("note")))


def context(
    *,
    attempt: int = 1,
    max_attempts: int = _DEFAULT_MAX_ATTEMPTS,
    headers: Mapping[str, Any] | None = None,
    cancelled: bool = False,
    topic: str | None = None,
    batch_id: int | None = None,
    batch_summary: BatchSummary | None = None,
    steps: Mapping[str, object] | None = None,
    timed_out: Sequence[str] = (),
) -> FakeContext:
    """Returns a context that needs no database. Its `complete` method writes nothing.

    `steps` has the values of finished steps, such as signals and the lists of children's results. Sleeps and backoffs are
    skipped, the waits in `timed_out` raise `vtq.StepTimeout`, and a wait for any other name raises `vtq.Suspended`.
    """
    frame = {"queue": "default", "kind": "test", "msg_id": 1, "shard": 0, "enqueued_at": datetime.now(UTC).isoformat()}
    ctx = FakeContext(frame | {"id": 1, "attempt": attempt, "read_ct": attempt, "max_attempts": max_attempts})
    own = {TOPIC_HEADER: topic, BATCH_HEADER: batch_id, BATCH_SUMMARY_HEADER: batch_summary and asdict(batch_summary)}
    ctx.headers = {**(headers or {}), **{name: value for name, value in own.items() if value is not None}}
    ctx._cancel_cause = "timeout" if cancelled else None
    for name, value in (steps or {}).items():
        ctx._memory.steps[name] = {"state": "done", "value": encode_by_value(value, f"step {name!r}").text}
    for name in [timed_out] if isinstance(timed_out, str) else timed_out:
        ctx._memory.steps[name] = {"state": "timed_out", "error": "it timed out"}
    return ctx


def run(job: AnyJob, /, *args: Any, **kwargs: Any) -> Any:
    """Runs a handler without a database, and returns its result or raises its exception.

    The arguments pass through JSON, and the middleware runs. The first argument may be a `context()`. If the job has
    `keep_result`, the result also passes through JSON. A handler that returns after it has seen its cancellation raises
    `asyncio.CancelledError`, unless it has called `complete`.
    """
    _load(job)
    if job._app._middleware.needs_loop(job):
        return asyncio.run(arun(job, *args, **kwargs))
    ctx, payload = _deliver(job, args, kwargs)
    try:
        value = job._app._middleware.call(job, ctx, payload)
    except Exception as error:
        _reopen_steps(ctx, error)
        raise
    return _received(job, ctx, value)


async def arun(job: AnyJob, /, *args: Any, **kwargs: Any) -> Any:
    """Like `run`, in an asynchronous test."""
    ctx, payload = _deliver(job, args, kwargs)
    try:
        value = await job._app._middleware.acall(job, ctx, payload, asyncio.to_thread)
    except Exception as error:
        await ctx._steps.finish(AWAITING, error, is_retried=_outcome.is_retried(ctx, error))
        _reopen_steps(ctx, error)
        raise
    return _received(job, ctx, value)


def enqueued(conn: Connection, job: AnyJob | _DjangoTask) -> list[dict[str, Any]]:
    """Returns the arguments of the job's queued messages, oldest first. It includes uncommitted sends on `conn`."""
    return _decode(job, _drivers.fetch(conn, _ENQUEUED, _filter(_job_of(job))))


async def aenqueued(conn: Connection, job: AnyJob | _DjangoTask) -> list[dict[str, Any]]:
    """Like `enqueued`, for an asynchronous connection."""
    return _decode(job, await _drivers.afetch(conn, _ENQUEUED, _filter(_job_of(job))))


def assert_enqueued(conn: Connection, job: AnyJob | _DjangoTask, /, **arguments: Any) -> None:
    """Asserts that the job has a queued message with at least these arguments."""
    __tracebackhide__ = True
    found = enqueued(conn, job)
    if not any(arguments.items() <= candidate.items() for candidate in found):
        kind = _job_of(job).kind
        raise AssertionError(f"job {kind!r} was not enqueued with {arguments}; its queued messages have {found}")


def run_jobs(
    conn: Connection,
    app: App,
    *,
    queues: str | Sequence[str] | None = None,
    skip_delays: bool = False,
    limit: int = 1000,
) -> Summary:
    """Runs the jobs that `conn` can see, including its uncommitted ones, one at a time until none is ready.

    Retries, batches, results, middleware and failure hooks work as in a worker. No engine starts, no schedule fires,
    and the startup and shutdown hooks do not run. With `skip_delays`, delayed jobs and retries run without waiting.
    It raises `RuntimeError` if jobs are still ready after `limit` attempts. Sleeps and the backoffs of steps are always
    skipped. A job that waits for a signal stays queued, and continues in the next call after `Job.signal`.

    Synchronous handlers run in this thread. After its timeout, a coroutine is cancelled, and a synchronous handler
    fails if it has seen the cancellation. The writes of a failed attempt are rolled back only if a SQL error has aborted
    the transaction. Its finished steps are kept.
    """
    return _inline.SyncRun(conn, app, queues, skip_delays, limit).run()


async def arun_jobs(
    conn: Connection,
    app: App,
    *,
    queues: str | Sequence[str] | None = None,
    skip_delays: bool = False,
    limit: int = 1000,
) -> Summary:
    """Like `run_jobs`, for an asynchronous connection. Coroutines run on this event loop, and other handlers in a thread."""
    return await _inline.Run(conn, app, queues, skip_delays, limit).all_jobs()


def drain(app: App, **options: Unpack[WorkerOptions]) -> Summary:
    """Runs committed jobs until none is ready. Delayed jobs, and retries that are not yet due, stay queued."""
    return asyncio.run(adrain(app, **options))


async def adrain(app: App, **options: Unpack[WorkerOptions]) -> Summary:
    """Like `drain`, in an asynchronous test."""
    return await Worker(app, {"flags": ["--quiet"], **options, "once": True}).arun(signals=False)


def _load(job: AnyJob) -> None:
    if not isinstance(job, Job):
        raise TypeError(
            f"job must be a vtq.Job, not {type(job).__name__}. "
            "For a Django task, use its call method or vtq.django.testing.run_jobs."
        )
    job._app._import_modules()


def _deliver(job: AnyJob, args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[Context, Any]:
    _load(job)
    job._check()
    if args and isinstance(args[0], Context):
        ctx, args = args[0], args[1:]
    else:
        ctx = context(max_attempts=job._options.get("max_attempts") or _DEFAULT_MAX_ATTEMPTS)
    message = job._message(job.queue, args, kwargs)
    ctx._frame["wants_result"], ctx._encode_result = "keep_result" in message._options, job._encode_result
    membership = {BATCH_HEADER: message._options["batch_id"]} if "batch_id" in message._options else {}
    ctx.queue, ctx.kind, ctx.headers = job.queue, job.kind, message._headers | membership | ctx.headers
    return ctx, job._signature().decode(message._payload, message._headers.get(UNSET_HEADER))


def _reopen_steps(ctx: Context, error: Exception) -> None:
    """Does what a worker's result frame does to the saved failures."""
    if isinstance(ctx, FakeContext) and _errors.requested_outcome(_errors.unwrapped(error)) != "permanent":
        ctx._memory.reopen(ctx._steps.to_reopen(error))


def _received(job: AnyJob, ctx: Context, value: object) -> Any:
    if not ctx._is_acknowledged:
        ctx._raise_if_seen_cancel()
    text = ctx._result_json(value)
    return value if text is None else job._decode_result(text)


def _filter(job: AnyJob) -> str:
    return json.dumps({"queue": job._queue_name(), "filter": {"headers": {KIND_HEADER: job.kind}}})


def _job_of(job: AnyJob | _DjangoTask) -> AnyJob:
    if isinstance(job, Job):
        return job
    if not hasattr(job, "module_path"):
        raise TypeError(f"job must be a vtq.Job or a Django task, not {job!r}")
    sender: AnyJob = import_module("vtq.django._backend").sender(job.queue_name, job.module_path)
    return sender


def _decode(job: AnyJob | _DjangoTask, payloads: str) -> list[dict[str, Any]]:
    signature = _job_of(job)._signature()
    calls = [signature.named(signature.decode(*payload)) for payload in json.loads(payloads)]
    if isinstance(job, Job):
        return calls
    return [import_module("vtq.django._options").named_arguments(job, **call) for call in calls]
