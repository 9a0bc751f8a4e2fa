"""The command `python -m vtq`."""

import argparse
import importlib
import os
import sys

from . import _command, _modules
from ._app import App
from ._errors import AppError, EngineError
from ._registry import NO_JOBS
from ._worker import WorkerOptions


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m vtq", allow_abbrev=False)
    commands = parser.add_subparsers(dest="command", required=True)
    migrate = commands.add_parser(
        "migrate", help="install the schema, and the app's queues, schedules and subscriptions"
    )
    start = commands.add_parser(
        "start", help="run a worker", epilog="Other flags are passed to `vtq start`.", allow_abbrev=False
    )
    for command in (migrate, start):
        command.add_argument("app", metavar="MODULE[:NAME]", help="the vtq.App; NAME defaults to app")
    migrate.add_argument(
        "--timeout", metavar="DURATION", help="fail when other sessions have blocked it for this long (default: 10m)"
    )
    start.add_argument("--queues", action="append", help='such as "orders: 20; emails" (default: all with a job)')
    start.add_argument("--concurrency", type=int, default=10, help="concurrent jobs in each queue (default: 10)")
    _command.add_arguments(start)
    args, flags = parser.parse_known_args()
    if args.command == "migrate" and flags:
        parser.error(f"unrecognized arguments: {' '.join(flags)}")

    directory = os.getcwd()
    app = _load(parser, args.app)
    try:
        if args.command == "migrate":
            app._migrate(args.timeout)
            if not app._adapted()._manifest()["queues"]:
                print(f"warning: only the schema was migrated, because {NO_JOBS}", file=sys.stderr)
            return
        options = WorkerOptions(concurrency=args.concurrency, flags=[*_command.process_flags(vars(args)), *flags])
        if args.queues:
            options["queues"] = ";".join(args.queues)
        if "VTQ_SOCKET_FD" not in os.environ:
            # The handler processes must find the module, even if it changes the directory.
            os.chdir(directory)
        _command.start(app, options)
    except EngineError as error:
        print(f"error: {str(error).removeprefix('error: ')}", file=sys.stderr)
        sys.exit(error.exit_code)
    except AppError as error:
        print(f"error: {error}", file=sys.stderr)
        sys.exit(2)


def _load(parser: argparse.ArgumentParser, path: str) -> App:
    module_name, _, name = path.partition(":")
    if not _modules.is_module_name(module_name):
        parser.error(f"{module_name!r} is not a module name, such as shop.jobs{_suggestion(path)}")
    try:
        module = importlib.import_module(module_name)
    except ModuleNotFoundError as error:
        if not _modules.is_missing(module_name, error):
            raise
        parser.error(f"module {module_name!r} was not found{_suggestion(path)}")
    app = getattr(module, name or "app", None)
    if not isinstance(app, App):
        parser.error(f"module {module_name!r} has no vtq.App named {name or 'app'!r}")
    return app


def _suggestion(path: str) -> str:
    """If `path` names a file, returns advice to name its module."""
    file, colon, name = path.partition(":")
    module_name = os.path.normpath(file).removesuffix(".py").replace(os.sep, ".")
    if not file.endswith(".py") or not _modules.is_module_name(module_name):
        return ""
    return f": use {module_name + colon + name!r} instead of the file's name"


if __name__ == "__main__":
    main()
