"""Makes `manage.py flush`, which ends each `TransactionTestCase`, remove vtq's messages."""

from typing import Any

from django.db import connections, transaction

from vtq.django import _schema


class Command(_schema.overridden_command("flush")):  # type: ignore[misc]
    def handle(self, *args: Any, **options: Any) -> Any:
        using = options["database"]
        operations: Any = connections[using].ops
        flush_tables = operations.execute_sql_flush

        def flush_all(statements: list[str]) -> None:
            with transaction.atomic(using):
                flush_tables(statements)
                _schema.flush(using)

        # Only this call shows that the user has confirmed. Django does not always send post_migrate after it.
        operations.execute_sql_flush = flush_all
        try:
            return super().handle(*args, **options)
        finally:
            operations.execute_sql_flush = flush_tables
