"""One attempt of a job, from its payload to its result frame and its hooks. Workers and `run_jobs` share this code."""

import json
from asyncio import CancelledError
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from . import _forks, _hooks, _outcome
from ._channel import Frame
from ._context import Context
from ._errors import PermanentError
from ._hooks import Failure, Hooks, Wait
from ._job import AnyJob
from ._middleware import Middleware, RunInThread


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
        payload = job._decode(ctx)
        is_decoding = False
        with _forks.EndChild():
            value = await middleware.acall(job, ctx, payload, run_in_thread)
        return _done(ctx, value)
    except BaseException as error:  # noqa: BLE001
        if steps := vars(ctx).get("_steps"):
            with suppress(CancelledError):
                await steps.finish()
        return _suspended(ctx) or failed(ctx, error, is_decoding=is_decoding)


def failed(ctx: Context, error: BaseException, *, is_decoding: bool = False) -> str:
    ctx._error = error
    outcome = _outcome.of_error(ctx, error, is_decoding=is_decoding)
    return json.dumps({"type": "result", "id": ctx._frame["id"], **outcome})


def reporter(hooks: Hooks, job: AnyJob | None, ctx: Context, outcome: Frame, wait: Wait) -> Callable[[], None] | None:
    """Returns a function that runs the hooks for a recorded outcome, unless there is nothing to report."""
    if (error := _hooks.error_of(ctx, outcome["error"])) is not None:
        return partial(hooks.report, Failure(error, outcome["outcome"], ctx, job), wait)
    if ctx._on_done and outcome["outcome"] == "done":
        return partial(_hooks.call_all, [ctx._on_done], (), wait)
    return None


def _suspended(ctx: Context) -> str | None:
    if ctx._suspension is None:
        return None
    return json.dumps({"type": "result", "id": ctx._frame["id"], "outcome": "suspend", **ctx._suspension})


def _done(ctx: Context, value: object) -> str:
    # Middleware may have caught the suspension.
    ctx._raise_if_suspended()
    try:
        result = ctx._result_json(value)
    except Exception as error:
        # A retry would repeat the handler's work, and then fail in the same way.
        raise PermanentError(str(error)) from error
    suffix = ("" if result is None else f',"result":{result}') + (',"wants_outcome":true' if ctx._on_done else "")
    return f'{{"type":"result","id":{ctx._frame["id"]},"outcome":"done"{suffix}}}'
