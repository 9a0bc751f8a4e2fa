"""Converts a handler's exception to the outcome in a result frame."""

from asyncio import CancelledError
from typing import Any

from . import _traceback
from ._context import Context
from ._errors import PayloadError, causes, code_of, is_of_wait, message_of, requested_outcome, unwrapped


def of_error(ctx: Context, error: BaseException, *, is_decoding: bool) -> dict[str, Any]:
    cause = unwrapped(error)
    outcome: dict[str, Any] = {"outcome": requested_outcome(cause) or "retry"}
    if (steps := vars(ctx).get("_steps")) and (names := steps.to_reopen(error)):
        outcome["reopen"] = names
    if outcome["outcome"] == "defer":
        return outcome | {"delay": getattr(cause, "delay", None), "reason": message_of(cause) or None}
    if isinstance(cause, PayloadError) and is_decoding:
        outcome["outcome"] = "undecodable"
    elif requested_outcome(cause) == "retry":
        outcome["retry_after"] = getattr(cause, "delay", None)
    elif outcome["outcome"] == "permanent" and (wait := next(filter(is_of_wait, causes(cause)), None)):
        outcome["step"] = getattr(wait, "step", None)
    detail = _traceback.describe(error)
    code = {"code": text} if (text := ctx._error_code or code_of(cause)) else {}
    return outcome | {"error": {"class": type(cause).__name__, "message": message_of(cause), "detail": detail, **code}}


def is_failure(ctx: Context, error: BaseException) -> bool:
    """Returns false if the handler has only deferred its job, or has stopped because it was cancelled."""
    cause = unwrapped(error)
    return requested_outcome(cause) != "defer" and not (ctx._cancel_cause and isinstance(cause, CancelledError))


def is_retried(ctx: Context, error: BaseException) -> bool:
    """Returns whether an error fails the attempt, and leaves the job another one."""
    return requested_outcome(unwrapped(error)) in (None, "retry") and ctx.attempt < ctx.max_attempts
