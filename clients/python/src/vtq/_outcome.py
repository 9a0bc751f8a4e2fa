"""Converts a handler's exception to the outcome in a result frame."""

from asyncio import CancelledError
from typing import Any

from . import _traceback
from ._context import Context
from ._errors import PayloadError, causes, code_of, message_of


def of_error(ctx: Context, error: BaseException, *, is_decoding: bool) -> dict[str, Any]:
    cause = _unwrapped(error)
    outcome: dict[str, Any] = {"outcome": _requested(cause) or "retry"}
    if (steps := vars(ctx).get("_steps")) and (names := steps.to_reopen(error)):
        outcome["reopen"] = names
    if outcome["outcome"] == "defer":
        return outcome | {"delay": getattr(cause, "delay", None), "reason": message_of(cause) or None}
    if isinstance(cause, PayloadError) and is_decoding:
        outcome["outcome"] = "undecodable"
    elif _requested(cause) == "retry":
        outcome["retry_after"] = getattr(cause, "delay", None)
    elif outcome["outcome"] == "permanent" and (wait := next(filter(_is_of_wait, causes(cause)), None)):
        outcome["step"] = getattr(wait, "step", None)
    detail = _traceback.describe(error)
    code = {"code": text} if (text := ctx._error_code or code_of(cause)) else {}
    return outcome | {"error": {"class": type(cause).__name__, "message": message_of(cause), "detail": detail, **code}}


def is_failure(ctx: Context, error: BaseException) -> bool:
    """Returns false if the handler has only deferred its job, or has stopped because it was cancelled."""
    cause = _unwrapped(error)
    return _requested(cause) != "defer" and not (ctx.cancelled and isinstance(cause, CancelledError))


def _requested(error: BaseException) -> str | None:
    # `isinstance` would miss the classes of a second copy of this package.
    return getattr(type(error), "_vtq_outcome", None)


def _unwrapped(error: BaseException) -> BaseException:
    """A task group wraps even a single exception. A wait's exception takes precedence, because a retry would repeat it."""
    while isinstance(error, BaseExceptionGroup):
        if len(error.exceptions) > 1 and (waits := error.subgroup(_is_of_wait)):
            error = waits
        elif len(error.exceptions) > 1:
            break
        error = error.exceptions[0]
    return error


def _is_of_wait(error: BaseException) -> bool:
    return getattr(type(error), "_vtq_reopens_step", False)
