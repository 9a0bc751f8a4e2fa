"""Gives each job a separate Sentry scope, if the application has imported Sentry's SDK."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from ._context import Context


def is_enabled() -> bool:
    return hasattr(sys.modules.get("sentry_sdk"), "isolation_scope")


@contextmanager
def job_scope() -> Iterator[None]:
    with sys.modules["sentry_sdk"].isolation_scope() as scope:
        scope.clear_breadcrumbs()
        yield


@contextmanager
def failure_scope(ctx: Context, error: BaseException, outcome: str) -> Iterator[None]:
    """Captures a failure. The log record that repeats it inside this scope causes no second event."""
    sentry = sys.modules["sentry_sdk"]
    with sentry.isolation_scope() as scope:
        for name, value in {"queue": ctx.queue, "kind": ctx.kind, "outcome": outcome}.items():
            scope.set_tag(f"vtq.{name}", value)
        scope.set_context("vtq", {"msg_id": ctx.msg_id, "attempt": ctx.attempt, "max_attempts": ctx.max_attempts})
        sentry.capture_exception(error)

        def drop_repeat(event: Any, hint: dict[str, Any]) -> Any:
            return None if hint.get("exc_info", (None, None))[1] is error else event

        scope.add_event_processor(drop_repeat)
        yield
    if ctx.cancelled:
        # The engine may kill this process next.
        sentry.flush(10)
