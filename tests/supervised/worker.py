"""Runs a package's worker command, and observes it from outside."""

import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from harness import Unfinished, children, spawn, until

HERE = Path(__file__).resolve().parent
LANGUAGES = ("python", "typescript")
# One leak takes a handler process of either language over this limit.
MAX_MEMORY_MB = 160
# A wait fails when no handler has started or ended for this long. The second limit ends a run that repeats a job for ever.
IDLE_SECONDS = 60
LIMIT_SECONDS = 600
# The time between two counts of the handler processes.
SAMPLE_SECONDS = 0.05


class Event(NamedTuple):
    """A line that a handler has written. Its name is `start`, `end` or `overlap`."""

    name: str
    msg_id: int
    pid: int


class Worker:
    def __init__(self, language: str, url: str, directory: Path, flags: list[str]) -> None:
        self.directory = directory
        self.most_processes = 0
        (directory / "events").touch()
        self.set_import_seconds(0)
        command = [*_install(language, directory), f"--max-memory-mb={MAX_MEMORY_MB}", *flags]
        environment = os.environ | {"DATABASE_URL": url, "LEAK_MB": str(MAX_MEMORY_MB)}
        self.process = spawn(command, directory / "log", environment)

    def set_import_seconds(self, seconds: float) -> None:
        (self.directory / "next").write_text(str(seconds))
        (self.directory / "next").replace(self.directory / "import-seconds")

    def events(self, name: str) -> list[Event]:
        lines = (line.split() for line in (self.directory / "events").read_text().split("\n")[:-1])
        return [Event(name, int(msg_id), int(pid)) for own, msg_id, pid in lines if own == name]

    def handler_processes(self) -> list[int]:
        # The second step omits a process that has exited while the first one found its replacement.
        return [pid for pid in _descendants(self.process.pid) if _is_handler_process(pid)]

    def wait_until(self, what: str, condition: Callable[[], object]) -> None:
        """Counts the handler processes while it waits."""

        def holds() -> object:
            self.most_processes = max(self.most_processes, len(self.handler_processes()))
            has_exited = self.process.poll() is not None
            if not (value := condition()) and has_exited:
                raise Unfinished(f"the worker exited with {self.process.returncode} before {what}")
            return value

        until(what, holds, LIMIT_SECONDS, activity=self.directory / "events", idle=IDLE_SECONDS, interval=SAMPLE_SECONDS)


def _install(language: str, directory: Path) -> list[str]:
    """Copies the application, and returns its worker command."""
    if language == "python":
        shutil.copy(HERE / "jobs.py", directory)
        return [sys.executable, "-m", "vtq", "start", "jobs"]
    shutil.copy(HERE / "jobs.mjs", directory)
    build = Path(subprocess.check_output([HERE / "../../clients/typescript/scripts/build"], text=True).strip())
    (directory / "node_modules").symlink_to(build / "node_modules")
    return ["node", "node_modules/vtq-postgres/dist/command.js", "start", "jobs.mjs"]


def _descendants(pid: int) -> list[int]:
    return [each for child in children(pid) for each in (child, *_descendants(child))]


def _is_handler_process(pid: int) -> bool:
    with suppress(OSError):
        return b"VTQ_SOCKET_FD=" in Path(f"/proc/{pid}/environ").read_bytes()
    return False
