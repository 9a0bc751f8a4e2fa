"""Propagates OpenTelemetry's context through message headers, if the application has imported OpenTelemetry."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from . import _sentry
from ._context import Context


def is_enabled() -> bool:
    return "opentelemetry.context" in sys.modules


def current_headers() -> dict[str, Any]:
    headers: dict[str, Any] = {}
    if is_enabled():
        from opentelemetry import propagate

        propagate.inject(headers)
    if _sentry.is_enabled():
        _sentry.add_trace(headers)
    return headers


@contextmanager
def continue_trace(ctx: Context) -> Iterator[None]:
    from opentelemetry import context, propagate

    carrier = {name: value for name, value in ctx.headers.items() if isinstance(value, str)}
    token = context.attach(propagate.extract(carrier))
    try:
        yield
    finally:
        context.detach(token)
