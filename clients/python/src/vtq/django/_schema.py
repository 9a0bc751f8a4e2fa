"""What Django's commands `migrate` and `flush` do to vtq's schema."""

from importlib import import_module
from typing import Any

from django.apps import apps
from django.core.management import find_commands
from django.db import connections

from .. import _engine, _program
from .._log import logger
from .._patterns import is_pattern
from ._backend import Backend, configured

FIRST_REVISION = 37
"""The first schema revision that has every function that this package calls."""


def migrate(using: str, **_: Any) -> None:
    if _backends(using) and _is_current_without_program(using):
        logger.warning(
            "the vtq program was not found, so vtq's queues and schedules were not updated%s. "
            "Run migrate where it is installed. On Windows, use WSL",
            "".join(f"; {sentence}" for sentence in missing(using)),
            extra={"event": "migration"},
        )
        return
    for backend in _backends(using):
        backend.app().migrate()


def missing(using: str) -> list[str]:
    """Returns a sentence for each thing that `migrate` has yet to install."""
    sentences = []
    for backend in _backends(using):
        app = backend.app()
        if not _is_current_without_program(using) and not _engine.is_migrated(app._connection_string()):
            return ["vtq's schema is missing or out of date"]
        declared = [queue["name"] for queue in app._manifest()["queues"] if not is_pattern(queue["name"])]
        existing = queue_names(using)
        sentences += [f"vtq's queue {name!r} is missing" for name in declared if name not in existing]
    return sentences


def flush(using: str) -> None:
    """Removes all messages, with their dead letters, history, results, unique keys and batches."""
    if not _backends(using):
        return
    with connections[using].cursor() as cursor:
        if _is_installed(cursor):
            cursor.execute("SELECT vtq._flush()")


def overridden_command(name: str) -> Any:
    """Returns the command class that Django would use without vtq, so that another application's override still runs."""
    configs = list(apps.get_app_configs())
    later = configs[configs.index(apps.get_app_config("vtq")) + 1 :]
    owner = next((config.name for config in later if name in find_commands(f"{config.path}/management")), "django.core")
    return import_module(f"{owner}.management.commands.{name}").Command


def _backends(using: str) -> list[Backend]:
    return [backend for backend in configured() if backend.database == using]


def queue_names(using: str) -> list[str]:
    with connections[using].cursor() as cursor:
        if not _is_installed(cursor):
            return []
        cursor.execute("SELECT vtq._select_queues(NULL)")
        return list(cursor.fetchone()[0])


def _is_current_without_program(using: str) -> bool:
    if not _program.is_missing():
        return False
    with connections[using].cursor() as cursor:
        if not _is_installed(cursor):
            return False
        cursor.execute("SELECT vtq._revision() >= %s", [FIRST_REVISION])
        return bool(cursor.fetchone()[0])


def _is_installed(cursor: Any) -> bool:
    cursor.execute("SELECT to_regproc('vtq.create_queue') IS NOT NULL")
    return bool(cursor.fetchone()[0])
