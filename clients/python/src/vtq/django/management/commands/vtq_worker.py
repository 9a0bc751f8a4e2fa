"""The command `manage.py vtq_worker`."""

import re
import shlex
from argparse import ArgumentParser, Namespace
from collections.abc import Sequence
from functools import partial
from typing import Any

from django.core.management.base import BaseCommand, CommandError
from django.db import DEFAULT_DB_ALIAS, connections

from vtq import EngineError, WorkerOptions, _command
from vtq._errors import AppError
from vtq._patterns import is_pattern
from vtq.django import Backend
from vtq.django._tasks import framework


def _parse_with_flags(parser: ArgumentParser, args: Sequence[str] | None = None) -> Namespace:
    parsed, others = parser.parse_known_args(args)
    parsed.flags = [argument for argument in others if argument != "--"]
    return parsed


def _migrate_command(database: str) -> str:
    flags = [] if database == DEFAULT_DB_ALIAS else ["--database", database]
    return shlex.join(["python", "manage.py", "migrate", *flags])


class Command(BaseCommand):
    help = "Runs tasks until SIGTERM or SIGINT."
    stealth_options = ("flags",)

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--backend", default="default", help="the key in TASKS (default: default)")
        parser.add_argument("--queues", help='such as "orders: 20; emails" (default: all)')
        parser.add_argument("--concurrency", type=int, default=10, help="concurrent tasks in each queue (default: 10)")
        parser.add_argument("--once", action="store_true", help="exit when no task is ready or running")
        _command.add_arguments(parser)
        parser.epilog = "Other flags are passed to `vtq start`."
        # Django has no hook for unknown flags, and chooses the class of the parser.
        parser.parse_args = partial(_parse_with_flags, parser)  # type: ignore[method-assign, assignment]

    def handle(self, *args: Any, **options: Any) -> None:
        backend = framework.task_backends[options["backend"]]
        if not isinstance(backend, Backend):
            raise CommandError(f"the task backend {options['backend']!r} is not vtq.django.Backend")
        flags = [*_command.process_flags(options), *options["flags"]]
        worker = WorkerOptions(concurrency=options["concurrency"], once=options["once"], flags=flags)
        if options["queues"]:
            worker["queues"] = options["queues"]
        patterns = [name for name in re.split(r"[\s,;:]+", options["queues"] or "") if is_pattern(name)]
        try:
            app = backend.app(patterns)
            if not app._jobs:
                raise AppError("no task was found: define tasks in the module `tasks` of an app in INSTALLED_APPS")
            if getattr(self, "_called_from_command_line", False):
                connections.close_all()
                _command.start(app, worker, _migrate_command(backend.database))
            else:
                # `call_command` must return to its caller, whose process cannot be started again.
                app.run(**worker)
        except EngineError as error:
            raise CommandError(str(error), returncode=error.exit_code) from error
        except AppError as error:
            raise CommandError(str(error), returncode=2) from error
