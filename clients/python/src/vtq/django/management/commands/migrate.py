"""Makes `manage.py migrate --check` cover vtq's schema and queues. Django sends no signal for that flag."""

from typing import Any

from vtq.django import _schema


class Command(_schema.overridden_command("migrate")):  # type: ignore[misc]
    def handle(self, *args: Any, **options: Any) -> Any:
        output = super().handle(*args, **options)
        if options.get("check_unapplied") and (missing := _schema.missing(options["database"])):
            self.stderr.write("\n".join(f"{sentence}: run manage.py migrate" for sentence in missing))
            raise SystemExit(1)
        return output
