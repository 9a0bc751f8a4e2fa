"""One attempt of a job, from its payload to its result frame and its hooks. Workers and `run_jobs` share this code."""

import json
from asyncio import CancelledError, current_task
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from . import _forks, _hooks, _outcome
from ._channel import Frame
from ._context import Context
from ._hooks import Failure, Hooks, Wait
from ._job import AnyJob
from ._log import logger
from ._middleware import Middleware, RunInThread
from ._step_callers import AWAITING

UNSTORABLE = ',"result":"\\u0000"'
"""Makes an engine that does not know `result_error` record an invalid result too."""


def run(middleware: Middleware, job: AnyJob, ctx: Context) -> str:
    """Runs a job that needs no event loop, and returns its result frame."""
    is_decoding = True
    try:
        payload = job._decode(ctx)
        is_decoding = False
        with _forks.EndChild():
            value = middleware.call(job, ctx, payload)
        return _done(ctx, value)
    except BaseException as error:  # noqa: BLE001
        return _suspended(ctx) or failed(ctx, error, is_decoding=is_decoding)


async def arun(
    middleware: Middleware, job: AnyJob, ctx: Context, run_in_thread: RunInThread, on_start: Callable[[Frame], None]
) -> str:
    """Like `run`, on the event loop."""
    is_decoding = True
    try:
        ctx.raise_if_cancelled()
        on_start(ctx._frame)
        ctx._task = current_task() if job._is_async else None
        payload = job._decode(ctx)
        is_decoding = False
        with _forks.EndChild():
            value = await middleware.acall(job, ctx, payload, run_in_thread)
        return _done(ctx, value)
    except BaseException as error:  # noqa: BLE001
        if steps := vars(ctx).get("_steps"):
            with suppress(CancelledError):
                await steps.finish(AWAITING, error, is_retried=_outcome.is_retried(ctx, error))
        return _suspended(ctx) or failed(ctx, error, is_decoding=is_decoding)


def failed(ctx: Context, error: BaseException, *, is_decoding: bool = False) -> str:
    ctx._error = error = error if ctx._fatal is None else ctx._fatal
    if steps := vars(ctx).get("_steps"):
        steps.warn_if_stuck()
    return _result(ctx, _outcome.of_error(ctx, error, is_decoding=is_decoding))


def reporter(hooks: Hooks, job: AnyJob | None, ctx: Context, outcome: Frame, wait: Wait) -> Callable[[], None] | None:
    """Returns a function that runs the hooks for a recorded outcome, unless there is nothing to report."""
    if (error := _hooks.error_of(ctx, outcome["error"])) is not None:
        return partial(hooks.report, Failure(error, outcome["outcome"], ctx, job), wait)
    if ctx._on_done and outcome["outcome"] == "done":
        return partial(_hooks.call_all, [ctx._on_done], (), wait, ctx)
    return None


def report_invalid_result(ctx: Context, error: Exception) -> str:
    """Logs why a return value cannot be stored, and returns that reason as text that PostgreSQL can store."""
    reason = str(error).replace("\0", " ").encode(errors="replace").decode()
    logger.warning(
        "job %s (%s/%s) is done, but its result is not stored: %s",
        *(ctx.kind, ctx.queue, ctx.msg_id, reason),
        extra={"event": "result_invalid", "queue": ctx.queue, "kind": ctx.kind, "msg_id": ctx.msg_id},
    )
    return reason


def _suspended(ctx: Context) -> str | None:
    if ctx._suspension is None:
        return None
    return _result(ctx, {"outcome": "suspend", **ctx._suspension})


def _result(ctx: Context, outcome: Frame) -> str:
    if outcome["outcome"] in ("defer", "suspend") and not ctx._has_seen_cancel:
        outcome = outcome | {"overrides_timeout": True}
    return json.dumps({"type": "result", "id": ctx._frame["id"], **outcome})


def _done(ctx: Context, value: object) -> str:
    # Middleware may have caught the suspension.
    ctx._raise_if_ended()
    overrides = "" if ctx._has_seen_cancel else ',"overrides_timeout":true'
    try:
        result = ctx._result_json(value)
        suffix = "" if result is None else f',"result":{result}'
    except Exception as error:  # noqa: BLE001
        # The handler has finished its work, so the job does not fail.
        suffix = f'{UNSTORABLE},"result_error":{json.dumps(report_invalid_result(ctx, error))}'
    suffix += ',"wants_outcome":true' if ctx._on_done else ""
    return f'{{"type":"result","id":{ctx._frame["id"]},"outcome":"done"{overrides}{suffix}}}'
