"""Runs the engine, which is the `vtq` program."""

import atexit
import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from tempfile import TemporaryFile
from typing import IO, NoReturn, cast

from . import _first_import
from ._channel import Channel
from ._errors import EngineError
from ._log import has_output, logger
from ._program import find_binary, starting
from ._signals import APPLICATION_SIGNALS

PROTOCOL = 2

# A line that the engine prints this shortly before it fails is a part of its error.
_EXIT_SECONDS = 0.2
_URL_FLAGS = ("--database-url", "--shard-urls")
_LIBPQ_VARIABLES = ("PGHOST", "PGHOSTADDR", "PGPORT", "PGDATABASE", "PGSERVICE")


def migrate(database_url: str | None, manifest: str, timeout: str | None) -> None:
    flags = ["--manifest", "-", "--json", *([] if timeout is None else [f"--timeout={timeout}"])]
    for remark in json.loads(_run_migrate(database_url, flags, manifest))["remarks"]:
        _relay(f"vtq: {remark}")


def is_migrated(database_url: str | None) -> bool:
    return bool(json.loads(_run_migrate(database_url, ["--dry-run", "--json"], ""))["up_to_date"])


def names_database(environment: Mapping[str, str]) -> bool:
    return any(environment.get(name) for name in ("DATABASE_URL", "VTQ_SHARD_URLS", *_LIBPQ_VARIABLES))


def _run_migrate(database_url: str | None, flags: Sequence[str], manifest: str) -> str:
    environment = _environment(database_url)
    command = [find_binary(), "migrate", *flags]
    # With files, only the progress needs a reader.
    with TemporaryFile() as stdin, TemporaryFile() as stdout:
        stdin.write(manifest.encode())
        stdin.seek(0)
        with starting(command[0]):
            process = subprocess.Popen(
                command, stdin=stdin, stdout=stdout, stderr=subprocess.PIPE, env=environment, encoding="utf-8"
            )
        with process:
            try:
                error = _relay_progress(process)
            except BaseException:
                process.kill()
                raise
        if process.returncode != 0:
            raise EngineError(error or f"vtq migrate {describe_exit(process.returncode)}")
        stdout.seek(0)
        return stdout.read().decode()


def _relay_progress(process: subprocess.Popen[str]) -> str:
    """Logs each line of standard error as it arrives, but returns the lines with which the process has failed."""
    lines = cast(IO[str], process.stderr)
    line = ""
    for line in lines:
        with suppress(subprocess.TimeoutExpired):
            if process.wait(_EXIT_SECONDS) != 0:
                return (line + lines.read()).strip()
        _relay(line.rstrip())
    # A process that is slow to exit has ended its output with the error.
    return line.strip()


def _relay(text: str) -> None:
    if has_output():
        logger.warning("%s", text, extra={"event": "migration"})
    else:
        print(text, file=sys.stderr, flush=True)


def describe_exit(code: int) -> str:
    return f"was killed by signal {-code}" if code < 0 else f"exited with code {code}"


class Engine:
    """A `vtq start` process that sends its jobs to this process."""

    def __init__(self, database_url: str | None, arguments: Sequence[str]) -> None:
        environment = _environment(database_url)
        _warn_without_database(environment, arguments)
        ours, theirs = socket.socketpair()
        with theirs:
            try:
                with starting(binary := find_binary()):
                    self._process = subprocess.Popen(
                        [binary, "start", "--socket-fd", str(theirs.fileno()), *arguments],
                        env=environment,
                        stdin=subprocess.DEVNULL,
                        stdout=subprocess.DEVNULL,
                        pass_fds=[theirs.fileno()],
                    )
            except BaseException:
                ours.close()
                raise
        self.channel = Channel(ours)

    def close(self) -> int:
        """Disconnects, and returns the exit code of the process."""
        self.channel.close()
        try:
            return self._process.wait(10)
        except subprocess.TimeoutExpired:
            self._process.kill()
            return self._process.wait()


def become_engine(database_url: str | None, arguments: Sequence[str], variables: Mapping[str, str]) -> NoReturn:
    """Replaces this process with an engine, which runs the same command line again for each handler process."""
    environment = _environment(database_url)
    _warn_without_database(environment, arguments)
    # A handler process imports the application again, so it gets the variables that the first import has seen.
    wanted = dict(os.environ) | _initial_environment()
    changes = {name: value for name, value in wanted.items() if value != environment.get(name)}
    environment["VTQ_HANDLER_ENV"] = json.dumps({"DATABASE_URL": wanted.get("DATABASE_URL"), **changes})
    environment.update(variables)
    binary = find_binary()
    handled = [number for number in APPLICATION_SIGNALS if callable(signal.getsignal(number))]
    arguments = [*arguments, *(f"--forward={number.name}" for number in handled)]
    for number in handled:
        signal.signal(number, signal.SIG_IGN)
    # The application ends here, and may have to stop the processes that it has started.
    atexit._run_exitfuncs()
    _first_import.release_sockets()
    sys.stdout.flush()
    sys.stderr.flush()
    with starting(binary):
        os.execvpe(binary, [binary, "start", *arguments, "--spawn", sys.executable, *sys.orig_argv[1:]], environment)


def _initial_environment() -> dict[str, str]:
    """Returns the variables with which this process has started, if the system keeps them."""
    with suppress(OSError), open("/proc/self/environ", "rb") as file:
        entries = (os.fsdecode(entry).partition("=") for entry in file.read().split(b"\0"))
        return {name: value for name, separator, value in entries if separator}
    return {}


def _environment(database_url: str | None) -> dict[str, str]:
    environment = dict(os.environ)
    environment.pop("VTQ_URL", None)
    if database_url is not None:
        environment.pop("VTQ_SHARD_URLS", None)
        environment["DATABASE_URL"] = database_url
    return environment


def _warn_without_database(environment: dict[str, str], arguments: Sequence[str]) -> None:
    if not names_database(environment) and not any(argument.startswith(_URL_FLAGS) for argument in arguments):
        logger.warning(
            "no database URL is set, so the worker uses libpq's defaults: set DATABASE_URL, or pass the URL to vtq.App"
        )
