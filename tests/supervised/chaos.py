"""Mixes good jobs with jobs that crash, hang or block a worker command, and checks that only the latter are charged.

Run it with tests/supervised/run. It creates databases on the server of DATABASE_URL, and VTQ_BINARY is the `vtq` program.
A seed repeats the jobs and the faults. It does not control how the machine schedules the processes.
"""

import argparse
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import psycopg
from harness import Unfinished
from worker import LANGUAGES, Worker

# The error class with which each kind of bad job must be dead-lettered.
ERROR_CLASSES = {"crash": "crashed", "hang": "timed_out", "spin": "timed_out", "hold_interpreter": "timed_out"}
KEYS = [None, None, None, "a", "b", "c"]
ROUND_SECONDS = 4


def process_bound(processes: int) -> int:
    """Returns the most handler processes that may exist at once with `--processes`."""
    return 3 * processes + 2


class Run:
    def __init__(self, db: psycopg.Connection, worker: Worker, processes: int, rng: random.Random) -> None:
        self.db, self.worker, self.processes, self.rng = db, worker, processes, rng
        self.kinds: dict[int, str] = {}
        self.cancelled: set[int] = set()

    def send(self, kind: str, seconds: float = 0.02, key: str | None = None, timeout: float | None = None) -> int:
        values = ({"seconds": seconds, "key": key}, {"vtq_kind": kind}, {"timeout": timeout} if timeout else {})
        sql = "SELECT vtq.send('default', %s, %s, policy => %s, exclusive_key => %s, max_attempts => 1)"
        msg_id: int = self.rows(sql, *map(json.dumps, values), key)[0][0]
        self.kinds[msg_id] = kind
        return msg_id

    def rows(self, sql: str, *parameters: object) -> list[tuple[Any, ...]]:
        return self.db.execute(sql, parameters or None).fetchall()

    def queued(self) -> set[int]:
        return {msg_id for (msg_id,) in self.rows("SELECT msg_id FROM vtq.find('default', qty => 1000)")}

    def starts(self) -> Counter[int]:
        return Counter(event.msg_id for event in self.worker.events("start"))

    def start_jobs(self, kind: str, count: int, seconds: float = 0.02) -> set[int]:
        sent = {self.send(kind, seconds) for _ in range(count)}
        self.worker.wait_until(f"the {kind} jobs have started", lambda: sent <= self.starts().keys())
        return sent

    def have_ended(self, jobs: set[int]) -> bool:
        return not jobs & self.queued()

    def pids_of(self, jobs: set[int]) -> set[int]:
        return {event.pid for event in self.worker.events("start") if event.msg_id in jobs}

    def occupy_every_process(self) -> set[int]:
        """Starts long jobs until each process has one, so that a bad job interrupts some wherever it runs."""
        gated = self.start_jobs("wait_for_gate", 2 * self.processes)
        while len(self.pids_of(gated)) < self.processes:
            # A replacement was not ready yet. Once it is, it has the fewest jobs, and so gets the next one.
            probe = self.start_jobs("wait", 1, seconds=1)
            self.worker.wait_until("the probe has ended", partial(self.have_ended, probe))
            if self.pids_of(probe) - self.pids_of(gated):
                gated |= self.start_jobs("wait_for_gate", 1)
        return gated

    def work_beside_suspects(self) -> None:
        """Short jobs must complete while the suspects cannot, because those wait for the gate."""
        gated = self.occupy_every_process()
        kind = self.rng.choice(["crash", "spin", "hold_interpreter"])
        self.send(kind, timeout=None if kind == "crash" else 0.5)
        self.worker.wait_until("a long job is rerun", lambda: any(self.starts()[msg_id] > 1 for msg_id in gated))
        short = {self.send("wait") for _ in range(5)}
        self.worker.wait_until("short jobs have completed beside the suspects", partial(self.have_ended, short))
        (self.worker.directory / "gate").touch()

    def play_round(self, is_long: bool) -> None:
        actions = sorted(((self.rng.uniform(0, ROUND_SECONDS), each) for each in self.actions(is_long)), key=_first)
        start = time.monotonic()
        for offset, action in actions:
            self.worker.wait_until("the next fault", partial(_has_passed, start + offset))
            action()

    def actions(self, is_long: bool) -> Iterator[Callable[[], object]]:
        """Draws every random value here, so that the worker's timing changes no later choice."""
        rng = self.rng
        for _ in range(30):
            # In a long run, a neighbor can block the process for longer than this timeout.
            timeout: float | None = rng.choice([None, 5]) if is_long else None
            yield partial(self.send, rng.choice(["wait", "work"]), rng.uniform(0, 0.05), rng.choice(KEYS), timeout)
        for _ in range(3):
            yield partial(
                self.send, rng.choice(["wait", "work"]), rng.uniform(1, 3 if is_long else 2), rng.choice(KEYS)
            )
        for kind in ("leak", "leak", "crash_later", "crash"):
            yield partial(self.send, kind, rng.uniform(0.05, 0.3), rng.choice(KEYS))
        for kind in ("hang", "spin", "hold_interpreter"):
            timeout = rng.choice([0.5, 0.5, 6]) if is_long else 0.5
            yield partial(self.send, kind, rng.uniform(0, 0.2), rng.choice(KEYS), timeout)
        for function in ("cancel", "cancel", "interrupt"):
            yield partial(self.disturb_job, function, rng.random())
        for number in (signal.SIGTERM, signal.SIGKILL):
            yield partial(self.signal_process, number, rng.random())
        for seconds in (rng.uniform(0.3, 2 if is_long else 0.6), 0):
            yield partial(self.worker.set_import_seconds, seconds)

    def disturb_job(self, function: str, position: float) -> None:
        """Cancels or interrupts a good job that has started."""
        started = sorted(each for each in self.queued() & self.starts().keys() if self.kinds[each] in ("wait", "work"))
        if started:
            self.call(function, started[int(position * len(started))])

    def call(self, function: str, msg_id: int) -> None:
        if self.rows(f"SELECT vtq.{function}('default', %s)", msg_id)[0][0] and function == "cancel":
            self.cancelled.add(msg_id)

    def signal_process(self, number: int, position: float) -> None:
        """Signals a process that has run several jobs. A suspect would rightly be charged for the end of its own."""
        jobs = Counter(event.pid for event in self.worker.events("start"))
        if shared := sorted(pid for pid in self.worker.handler_processes() if jobs[pid] > 1):
            with suppress(ProcessLookupError):
                os.kill(shared[int(position * len(shared))], number)

    def cancel_hung_job(self) -> None:
        """The job ignores its cancellation, and has no timeout. Its key must stay taken until its process has ended."""
        hung = self.send("hang", key="hung")
        self.worker.wait_until("the hung job has started", lambda: self.starts()[hung])
        self.send("wait", key="hung")
        self.call("cancel", hung)

    def hang_as_suspect(self) -> None:
        """The extra process of a suspect must end too if the job is stuck there."""
        hung = self.send("hang", timeout=1.5)
        self.worker.wait_until("the hung job has started", lambda: self.starts()[hung])
        self.crash_process_of(hung)
        self.crash_process_of(hung)

    def crash_process_of(self, msg_id: int) -> None:
        pids = [event.pid for event in self.worker.events("start") if event.msg_id == msg_id]
        with suppress(ProcessLookupError):
            os.kill(pids[-1], signal.SIGKILL)
        self.worker.wait_until(
            "the job is rerun", lambda: self.starts()[msg_id] > len(pids) or msg_id not in self.queued()
        )

    def finish(self) -> None:
        self.worker.wait_until("the queue is empty", lambda: not self.queued())
        hung = {event.pid for event in self.worker.events("start") if self.kinds[event.msg_id] == "hang"}
        self.worker.wait_until("the hung jobs have ended", lambda: not hung & {*self.worker.handler_processes()})
        self.worker.process.terminate()
        self.worker.wait_until("the worker has exited", lambda: self.worker.process.poll() is not None)
        assert self.worker.process.returncode == 0, f"the worker exited with {self.worker.process.returncode}"

    def problems(self) -> Iterator[str]:
        dead = dict(self.rows("SELECT msg_id, coalesce(error_class, reason) FROM vtq.dlq_list('default', 1000)"))
        archived = {msg_id for (msg_id,) in self.rows("SELECT msg_id FROM vtq.default_archive")}
        ended, queued = {event.msg_id for event in self.worker.events("end")}, self.queued()
        for msg_id, kind in self.kinds.items():
            outcome = dead.get(msg_id) or ("done" if msg_id in archived and msg_id in ended else "lost")
            # On a busy machine, a late crash can precede the job's own result.
            expected = ["done", "crashed"] if kind == "crash_later" else [ERROR_CLASSES.get(kind, "done")]
            if outcome not in expected and msg_id not in queued | self.cancelled:
                yield f"job {msg_id} ({kind}) ended as {outcome}, not {expected[0]}"
        for event in self.worker.events("overlap"):
            yield f"job {event.msg_id} ({self.kinds[event.msg_id]}) started while another handler had its key"
        if self.worker.most_processes > (bound := process_bound(self.processes)):
            yield f"{self.worker.most_processes} handler processes existed at once, but the bound is {bound}"


def _has_passed(moment: float) -> bool:
    return time.monotonic() >= moment


def _first(pair: tuple[float, object]) -> float:
    return pair[0]


@contextmanager
def database() -> Iterator[str]:
    server, name = os.environ["DATABASE_URL"], f"vtq_supervised_{os.getpid()}"
    url = urlsplit(server)._replace(path=f"/{name}").geturl()
    with psycopg.connect(server, autocommit=True) as db:
        db.execute(f"CREATE DATABASE {name}")
        try:
            for words in (["migrate"], ["queue", "create", "default"]):
                subprocess.run(
                    [os.environ["VTQ_BINARY"], *words, "--database-url", url], check=True, capture_output=True
                )
            yield url
        finally:
            db.execute(f"DROP DATABASE {name} WITH (FORCE)")


def run_seed(language: str, seed: int, rounds: int) -> bool:
    rng, processes = random.Random(seed), 1 + seed % 2
    flags = [f"--processes={processes}", f"--max-jobs={rng.randint(12, 40)}", "--grace=500ms", "--vt=10s", "--verbose"]
    directory = Path(tempfile.mkdtemp(prefix="vtq-supervised-"))
    problems: list[str] = []
    with database() as url, psycopg.connect(url, autocommit=True) as db:
        worker = Worker(language, url, directory, flags)
        run = Run(db, worker, processes, rng)
        try:
            run.hang_as_suspect()
            run.work_beside_suspects()
            run.cancel_hung_job()
            for _ in range(rounds):
                run.play_round(is_long=rounds > 1)
            worker.set_import_seconds(0)
            run.finish()
        except (AssertionError, Unfinished) as error:
            problems.append(f"{error}; still queued: { {each: run.kinds[each] for each in sorted(run.queued())} }")
        finally:
            # The engine's guard then kills the handler processes.
            worker.process.kill()
            worker.process.wait()
        problems += run.problems()

    reruns = sum(count - 1 for count in run.starts().values())
    print(f"{language}, seed {seed}: {len(run.kinds)} jobs, {reruns} reruns,", end=" ")
    print(f"at most {worker.most_processes} of {process_bound(processes)} processes", flush=True)
    if problems:
        print(
            *problems, f"flags: {' '.join(flags)}", f"the log and the events are in {directory}", sep="\n", flush=True
        )
    else:
        shutil.rmtree(directory)
    return not problems


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/supervised/run", description=__doc__)
    parser.add_argument("language", choices=LANGUAGES)
    parser.add_argument("seeds", type=int, nargs="+", help="an odd seed uses two processes")
    parser.add_argument("--rounds", type=int, default=1, help="with several, imports and timeouts are also longer")
    arguments = parser.parse_args()
    results = [run_seed(arguments.language, seed, arguments.rounds) for seed in arguments.seeds]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
