"""Helpers for testing tasks and jobs on Django's connections."""

from collections.abc import Sequence

from django import db
from django.core.exceptions import ImproperlyConfigured

from .. import Summary, testing
from .._patterns import is_pattern
from ._backend import configured
from ._schema import queue_names

__all__ = ["run_jobs"]


def run_jobs(
    *,
    queues: str | Sequence[str] | None = None,
    skip_delays: bool = False,
    limit: int = 1000,
    backend: str = "default",
) -> Summary:
    """Runs the queued tasks, and the jobs of the option `app`, in this thread and in the test's transaction.

    `backend` is the key in `TASKS`. The other arguments are those of `vtq.testing.run_jobs`.
    """
    chosen = next((candidate for candidate in configured() if candidate.alias == backend), None)
    if chosen is None:
        raise ImproperlyConfigured(f"run_jobs needs vtq.django.Backend, but TASKS[{backend!r}] does not use it")
    names = [queues] if isinstance(queues, str) else queues or ()
    app = chosen.app(filter(is_pattern, names))
    if queues is None:
        # An earlier test may have named a queue with Task.using, or have created one and rolled it back.
        existing = queue_names(chosen.database)
        queues = [queue for queue in app._served_queues() if is_pattern(queue) or queue in existing]
    return testing.run_jobs(db.connections[chosen.database], app, queues=queues, skip_delays=skip_delays, limit=limit)
