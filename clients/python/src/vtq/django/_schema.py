"""What Django's commands `migrate` and `flush` do to vtq's schema."""

from importlib import import_module
from typing import Any

from django.apps import apps
from django.core.management import find_commands
from django.db import connections, transaction

from .. import _engine
from .._patterns import is_pattern
from ._backend import Backend, configured

_QUEUE_TABLES = ("{}", "{}_dlq", "{}_archive", "{}_attempts", "_{}_removed")
# The rows of these tables belong to messages. Queues, schedules, subscriptions and tokens are configuration.
_SHARED_TABLES = (
    *("_result", "_taken", "_rate", "_low_water", "_paced_redrive", "_dead_letter_count"),
    *("_follow_up", "_batch_count", "_batch", "_idempotency_key", "_step"),
)


def migrate(using: str, **_: Any) -> None:
    for backend in _backends(using):
        backend.app().migrate()


def missing(using: str) -> list[str]:
    """Returns a sentence for each thing that `migrate` has yet to install."""
    sentences = []
    for backend in _backends(using):
        app = backend.app()
        if not _engine.is_migrated(app._connection_string()):
            return ["vtq's schema is missing or out of date"]
        declared = [queue["name"] for queue in app._manifest()["queues"] if not is_pattern(queue["name"])]
        existing = queue_names(using)
        sentences += [f"vtq's queue {name!r} is missing" for name in declared if name not in existing]
    return sentences


def flush(using: str) -> None:
    """Removes all messages, with their dead letters, history, results, unique keys and batches."""
    if not _backends(using):
        return
    connection = connections[using]
    with transaction.atomic(using), connection.cursor() as cursor:
        tables = [*(table.format(queue) for queue in queue_names(using) for table in _QUEUE_TABLES), *_SHARED_TABLES]
        cursor.execute("SELECT relname FROM pg_class WHERE relnamespace = to_regnamespace('vtq')")
        existing = {name for (name,) in cursor.fetchall()}
        # For the few rows of a test, DELETE is much faster than TRUNCATE.
        for table in tables:
            if table in existing:
                cursor.execute(f"DELETE FROM vtq.{connection.ops.quote_name(table)}")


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
        cursor.execute("SELECT to_regclass('vtq._queue') IS NOT NULL")
        if not cursor.fetchone()[0]:
            return []
        cursor.execute("SELECT queue FROM vtq._queue ORDER BY queue")
        return [name for (name,) in cursor.fetchall()]
