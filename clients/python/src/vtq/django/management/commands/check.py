"""Makes `manage.py check` fail for unusable task settings, about which other commands only warn."""

from typing import Any

from vtq.django import _checks, _database, _schema


class Command(_schema.overridden_command("check")):  # type: ignore[misc]
    def handle(self, *args: Any, **options: Any) -> Any:
        # Django's test runner also calls this command.
        token = _checks.is_strict.set(not _database.is_testing())
        try:
            return super().handle(*args, **options)
        finally:
            _checks.is_strict.reset(token)
