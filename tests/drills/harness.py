"""What the suites with real workers share: waits, processes, and a table of cases that run concurrently."""

import os
import shutil
import signal
import subprocess
import tempfile
import threading
import time
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from fnmatch import fnmatch
from pathlib import Path
from typing import TypeVar

Case = TypeVar("Case")
Value = TypeVar("Value")

# Ends the cases of all threads.
interrupted = threading.Event()
# Workers of many cases that start together would delay the jobs of all others.
starting = threading.Semaphore(2)


class Unfinished(Exception):
    """A case cannot continue."""


def sleep(seconds: float) -> None:
    if interrupted.wait(seconds):
        raise Unfinished("interrupted")


def until(
    what: str,
    condition: Callable[[], Value],
    limit: float = 400,
    *,
    activity: Path | None = None,
    idle: float = 0,
    interval: float = 0.25,
) -> Value:
    """Returns the first true value of the condition. The default limit only ends a case that is stuck.

    The wait also ends when the file `activity` has not changed for `idle` seconds. The pause between two checks grows to `interval`.
    """
    began_at = time.time()
    while not (value := condition()):
        waited = time.time() - began_at
        if waited > limit or activity and min(waited, time.time() - activity.stat().st_mtime) > idle:
            raise Unfinished(f"timed out waiting for: {what}")
        sleep(min(max(waited / 20, 0.005), interval))
    return value


def spawn(command: Sequence[str | Path], log: Path, environment: Mapping[str, str] | None = None) -> subprocess.Popen[bytes]:
    """Starts a worker in the directory of its log."""
    with log.open("w") as output:
        return subprocess.Popen(command, cwd=log.parent, env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output)


def children(pid: int) -> set[int]:
    found: set[int] = set()
    with suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with suppress(OSError):
                found.update(map(int, (thread / "children").read_text().split()))
    return found


def freeze(pid: int) -> list[int]:
    """Stops a process and its descendants, and returns them."""
    with suppress(OSError):
        os.kill(pid, signal.SIGSTOP)
    return [pid, *(descendant for child in children(pid) for descendant in freeze(child))]


def signal_all(pids: list[int], number: signal.Signals) -> None:
    for pid in reversed(pids):
        with suppress(ProcessLookupError):
            os.kill(pid, number)


def kill(process: subprocess.Popen[bytes]) -> None:
    """Also kills its descendants. They are stopped first, so that none of them reacts to the end of another."""
    if process.poll() is None:
        signal_all(freeze(process.pid), signal.SIGKILL)
    process.wait()


def matches(name: str, patterns: Iterable[str]) -> bool:
    return any(fnmatch(name, pattern) for pattern in patterns)


@contextmanager
def copy_of(template: str, server_url: str) -> Iterator[str]:
    """Gives the name of a new database, and drops it afterwards."""
    name = f"case_{uuid.uuid4().hex}"
    psql = ["psql", "-Xq", "-v", "ON_ERROR_STOP=1", server_url, "-c"]
    subprocess.run([*psql, f"CREATE DATABASE {name} TEMPLATE {template}"], check=True)
    try:
        yield name
    finally:
        subprocess.run([*psql, f"DROP DATABASE {name} WITH (FORCE)"], check=True)


@contextmanager
def log_directory(suite: str) -> Iterator[Path]:
    """Gives a directory that is kept if the block fails."""
    # The block's server must also stop when the gate ends this program.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    directory = Path(tempfile.mkdtemp(prefix=f"vtq-{suite}-"))
    try:
        yield directory
    except BaseException:
        print(f"The logs are in {directory}")
        raise
    shutil.rmtree(directory)


def judge_all(judge: Callable[[Case], tuple[str, bool]], cases: Sequence[Case], parallel: int) -> None:
    """Prints the row that `judge` returns for each case, and exits with 1 unless all have passed."""
    failed_ct = 0
    with ThreadPoolExecutor(parallel) as pool:
        try:
            for row, has_passed in pool.map(judge, cases):
                print(row)
                failed_ct += not has_passed
        finally:
            interrupted.set()
            pool.shutdown(cancel_futures=True)
    if failed_ct:
        raise SystemExit(f"{failed_ct} of {len(cases)} cases failed")
