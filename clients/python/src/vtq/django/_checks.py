"""The system checks of a backend's settings. They open no connection."""

from collections.abc import Callable, Iterator

from django import db
from django.apps import apps
from django.core.checks import CheckMessage, Error, Warning


def check(alias: str, database: str, load_app: Callable[[], object]) -> Iterator[CheckMessage]:
    setting = f"TASKS[{alias!r}]"
    if database not in db.connections:
        hint = f"Set OPTIONS['database'] to one of {list(db.connections)}."
        yield Error(f"{setting} uses the database {database!r}, which is not in DATABASES.", hint, id="vtq.E001")
    elif (connection := db.connections[database]).vendor != "postgresql":
        problem = f"{setting} needs PostgreSQL, but the database {database!r} uses {connection.display_name}."
        yield Error(problem, "Change the database, or use another task backend with it.", id="vtq.E002")
    try:
        load_app()
    except Exception as error:  # noqa: BLE001
        hint = "Set OPTIONS['app'] to the path of a vtq.App, such as 'shop.jobs.app'."
        yield Error(f"{setting} cannot load its app: {type(error).__name__}: {error}", hint, id="vtq.E003")
    # Tasks can still be enqueued, if another project migrates the database and runs them.
    if not apps.is_installed("vtq.django"):
        problem = f"{setting} uses vtq, but `migrate` installs no queue, and the command `vtq_worker` is missing."
        yield Warning(problem, "Add 'vtq.django' to INSTALLED_APPS.", id="vtq.W001")
