"""The system checks of a backend's settings. They open no connection."""

import re
from collections.abc import Callable, Iterator
from contextvars import ContextVar

from django import db
from django.apps import apps
from django.core.checks import CheckMessage, Error, Warning

from .. import App
from .._patterns import is_pattern

QUEUE_NAME = r"[a-z0-9][a-z0-9_-]{0,46}(?<!_dlq)(?<!_archive)(?<!_attempts)"
"""The rule of `vtq.create_queue`."""

is_strict = ContextVar("is_strict", default=False)
"""Whether `manage.py check` is running. An error would also stop the commands that need no task, such as `runserver`."""


def check(alias: str, database: str, queues: set[str], load_app: Callable[[], App | None]) -> Iterator[CheckMessage]:
    setting, report = f"TASKS[{alias!r}]", Error if is_strict.get() else Warning
    if database not in db.connections:
        hint = f"Set OPTIONS['database'] to one of {list(db.connections)}."
        yield report(f"{setting} uses the database {database!r}, which is not in DATABASES.", hint, id="vtq.E001")
    elif (connection := db.connections[database]).vendor != "postgresql":
        problem = f"{setting} needs PostgreSQL, but the database {database!r} uses {connection.display_name}."
        yield report(problem, "Change the database, or use another task backend with it.", id="vtq.E002")
    try:
        if app := load_app():
            queues = {*queues, *app._queue_options, *(queue for queue, _ in app._jobs)}
    except Exception as error:  # noqa: BLE001
        hint = "Set OPTIONS['app'] to the path of a vtq.App, such as 'shop.jobs.app'."
        yield report(f"{setting} cannot load its app: {type(error).__name__}: {error}", hint, id="vtq.E003")
    for queue in sorted(map(str, queues)):
        if not is_pattern(queue) and not re.fullmatch(QUEUE_NAME, queue):
            hint = (
                "A name has 1 to 47 lower-case letters, digits, '_' and '-'. It starts with a letter or a digit, and "
                "does not end in _dlq, _archive or _attempts."
            )
            yield report(f"{setting} has the invalid queue name {queue!r}.", hint, id="vtq.E004")
    # Tasks can still be enqueued, if another project migrates the database and runs them.
    if not apps.is_installed("vtq.django"):
        problem = f"{setting} uses vtq, but `migrate` installs no queue, and the command `vtq_worker` is missing."
        yield Warning(problem, "Add 'vtq.django' to INSTALLED_APPS.", id="vtq.W001")
