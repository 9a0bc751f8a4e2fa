"""Finds the Django transactions of this thread that a suspension would roll back. It does not import Django."""

import sys
from typing import Any

Transaction = tuple[Any, str | None]
"""The outermost `atomic` block, and the ID of its transaction if the database is PostgreSQL."""


def with_writes() -> list[Transaction]:
    if (db := sys.modules.get("django.db")) is None or not sys.modules["django.conf"].settings.configured:
        return []
    found: list[Transaction] = []
    for connection in db.connections.all(initialized_only=True):
        blocks = [block for block in connection.atomic_blocks if not block._from_testcase]
        if not blocks or connection.needs_rollback:
            continue
        if connection.vendor != "postgresql":
            found.append((blocks[0], None))
            continue
        with connection.cursor() as cursor:
            cursor.execute("SELECT pg_current_xact_id_if_assigned()::text")
            if transaction_id := cursor.fetchone()[0]:
                found.append((blocks[0], transaction_id))
    return found
