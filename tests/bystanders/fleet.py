"""The workers and jobs of one case. The queue `busy` gets a stream of short jobs, and both it and `quiet` have long ones."""

import fcntl
import itertools
import json
import os
import shlex
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import psycopg
import stage
from harness import Unfinished, freeze, kill, signal_all, sleep, spawn, starting, until
from tally import Start, Tally

LEASE = 9
SLOTS = 10
QUEUES = ("busy", "quiet")
SEND_INTERVAL = 0.3
HANDLERS = Path(__file__).with_name("handlers")
QUEUED = "SELECT holder, message FROM vtq.busy UNION ALL SELECT holder, message FROM vtq.quiet"


@dataclass(frozen=True)
class Site:
    """What all cases share."""

    server: stage.Server
    pooler_port: int
    program: Path
    rust_worker: Path
    tree: Path

    def command(self, kind: str) -> list[str]:
        queues = "; ".join(f"{queue}: {SLOTS}" for queue in QUEUES)
        pipe = shlex.join(["exec", "bash", str(HANDLERS / "pipe.sh")])
        return {
            "pipe": [str(self.program), "start", "--queues", queues, "--pipe", pipe],
            "python": [sys.executable, "-m", "vtq", "start", "bystander_jobs", "--queues", queues],
            "rust": [str(self.rust_worker), str(SLOTS)],
        }[kind]


class Fleet(ExitStack):
    def __init__(self, site: Site, kind: str, database: str, directory: Path) -> None:
        super().__init__()
        self.site = site
        self.kind = kind
        self.database = database
        self.directory = directory
        self.worker_url = site.server.url(database)
        self.listen_url = self.worker_url
        self.workers: list[subprocess.Popen[bytes]] = []
        self.worker_nos: list[int] = []
        self.tally = Tally()
        self.job_numbers = itertools.count()
        self.is_ending = threading.Event()
        self.sender = threading.Thread(target=self.send_stream)
        self.db = self.enter_context(self.connect())
        directory.mkdir()
        (directory / "starts").touch()
        self.hold = self.enter_context((directory / "hold").open("w"))
        fcntl.flock(self.hold, fcntl.LOCK_EX)

    def connect(self) -> psycopg.Connection:
        return psycopg.connect(self.site.server.url(self.database), autocommit=True)

    def values(self, query: str, *arguments: object) -> list:
        return [value for (value,) in self.db.execute(query, arguments)]

    def start_worker(self) -> int:
        """Returns the worker's index once it listens."""
        worker = len(self.workers)
        environment = os.environ | {
            "APP_WORKER": str(worker),
            "DATABASE_URL": self.worker_url,
            "VTQ_LISTEN_URL": self.listen_url,
            "VTQ_BINARY": str(self.site.program),
            "PYTHONPATH": f"{self.site.tree}/clients/python/src:{HANDLERS}",
        }
        query = "SELECT worker_no FROM vtq._worker JOIN vtq._sleeper USING (worker_id) WHERE worker_no > %s"
        last_no = max(self.worker_nos, default=0)
        with starting:
            self.workers.append(spawn(self.site.command(self.kind), self.directory / f"{worker}.log", environment))
            self.callback(kill, self.workers[worker])
            until(f"worker {worker} to listen", lambda: self.values(query, last_no))
        self.worker_nos.append(self.values(query, last_no)[0])
        return worker

    def kill(self, worker: int) -> None:
        kill(self.workers[worker])
        self.exclude_jobs_of(worker)

    @contextmanager
    def frozen(self, worker: int) -> Iterator[None]:
        pids = freeze(self.workers[worker].pid)
        self.exclude_jobs_of(worker)
        yield
        signal_all(pids, signal.SIGCONT)

    def exclude_jobs_of(self, worker: int) -> None:
        """Records that a stopped worker's jobs are no bystanders. Its last claim may still be running."""
        sleep(0.5)
        query = f"SELECT message ->> 'name' FROM ({QUEUED}) AS m WHERE holder = %s"
        self.tally.affected.update(self.values(query, self.worker_nos[worker]))

    def send(self, queue: str, prefix: str, max_attempts: int = 5) -> str:
        name = f"{prefix}-{next(self.job_numbers)}"
        query = "SELECT vtq.send(%s, %s::jsonb, max_attempts => %s)"
        self.db.execute(query, [queue, json.dumps({"name": name}), max_attempts])
        self.tally.sent[name] = time.time()
        return name

    def send_stream(self) -> None:
        while not self.is_ending.wait(SEND_INTERVAL):
            # A session that locks all tables can deadlock with a send.
            with suppress(psycopg.errors.DeadlockDetected):
                self.send("busy", "short", max_attempts=1)

    def start_stream(self) -> None:
        self.sender.start()
        self.callback(self.end_stream)

    def end_stream(self) -> None:
        self.is_ending.set()
        self.sender.join()

    def starts(self) -> list[Start]:
        lines = (self.directory / "starts").read_text().split("\n")[:-1]
        return [Start(name, int(worker), float(at)) for name, worker, at in map(str.split, lines)]

    def until_started(self, names: list[str]) -> None:
        until("jobs to start", lambda: {start.name for start in self.starts()}.issuperset(names))

    def start_bystanders(self) -> None:
        """Starts three workers, their long jobs, and the stream."""
        for _ in range(3):
            self.start_worker()
        self.start_stream()
        sleep(2)
        self.until_started([self.send(queue, "long") for queue in QUEUES * 4])
        sleep(3)
        self.tally.began_at = time.time()

    def release_long_jobs(self) -> None:
        fcntl.flock(self.hold, fcntl.LOCK_UN)

    def drain(self) -> None:
        if not self.sender.is_alive():
            raise Unfinished("the stream has ended early")
        self.end_stream()
        self.release_long_jobs()
        until("the queues to drain", lambda: not self.db.execute(QUEUED).fetchone())

    def dead_letters(self) -> list[str]:
        return [name for queue in QUEUES for name in self.values(f"SELECT message ->> 'name' FROM vtq.{queue}_dlq")]
