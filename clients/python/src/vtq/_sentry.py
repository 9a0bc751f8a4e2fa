"""Gives each job a separate Sentry scope in its sender's trace, if the application has imported Sentry's SDK."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from ._context import Context
from ._errors import requested_outcome, unwrapped


def is_enabled() -> bool:
    return hasattr(sys.modules.get("sentry_sdk"), "isolation_scope")


def add_trace(headers: dict[str, Any]) -> None:
    """Adds the current trace to the headers that OpenTelemetry has set."""
    sentry = sys.modules["sentry_sdk"]
    if "sentry-trace" in headers or not sentry.get_client().transport:
        return
    trace = dict(sentry.Scope.get_current_scope().iter_trace_propagation_headers())
    if "baggage" in headers and "baggage" in trace:
        others = [item for item in headers["baggage"].split(",") if not item.startswith("sentry-")]
        trace["baggage"] = ",".join([*others, trace["baggage"]])
    headers.update(trace)


@contextmanager
def job_scope(ctx: Context) -> Iterator[None]:
    with sys.modules["sentry_sdk"].isolation_scope() as scope:
        scope.clear_breadcrumbs()
        _continue_trace(scope, ctx)
        yield


@contextmanager
def failure_scope(ctx: Context, error: BaseException, outcome: str) -> Iterator[None]:
    """Captures a failure, unless it is a requested retry. Its log record inside this scope causes no event."""
    sentry = sys.modules["sentry_sdk"]
    with sentry.isolation_scope() as scope:
        for name, value in {"queue": ctx.queue, "kind": ctx.kind, "outcome": outcome}.items():
            scope.set_tag(f"vtq.{name}", value)
        scope.set_context("vtq", {"msg_id": ctx.msg_id, "attempt": ctx.attempt, "max_attempts": ctx.max_attempts})
        if ctx._variables is None:
            # The handler has not run in this process.
            _continue_trace(scope, ctx)
        if outcome == "dead" or requested_outcome(unwrapped(error)) != "retry":
            sentry.capture_exception(error)

        def drop_repeat(event: Any, hint: dict[str, Any]) -> Any:
            return None if hint.get("exc_info", (None, None))[1] is error else event

        scope.add_event_processor(drop_repeat)
        yield
    if ctx._cancel_cause:
        # The engine may kill this process next.
        sentry.flush(10)


def _continue_trace(scope: Any, ctx: Context) -> None:
    # Without headers, some releases of the SDK would keep the trace of the process.
    scope.set_new_propagation_context()
    trace = {name: value for name in ("sentry-trace", "baggage") if isinstance(value := ctx.headers.get(name), str)}
    sys.modules["sentry_sdk"].continue_trace(trace)
