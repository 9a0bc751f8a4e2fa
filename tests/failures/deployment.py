"""One case's database, service and workers, and the commands that its operator runs."""

import itertools
import json
import os
import subprocess
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
import stage
from callers import Callers
from harness import Unfinished, kill, spawn, starting, until
from service import Service, canonical

# This only ends a command that is stuck, so it is generous even for a busy machine.
COMMAND_LIMIT = 400
# The default attempts of a job last about 20 minutes.
DRAIN_LIMIT = 1500
STREAM_INTERVAL = 0.5
# With these options, a job that always fails is dead-lettered after 15 s.
SHORT_RETRIES = ("--max-attempts", "5", "--backoff-base", "1s")


@dataclass(frozen=True)
class Site:
    """What all cases share."""

    server: stage.Server
    callers: Callers
    seed: int
    messages: Path


class Deployment(ExitStack):
    def __init__(self, site: Site, caller: str, database: str, directory: Path) -> None:
        super().__init__()
        self.site = site
        self.caller = caller
        self.directory = directory
        self.orders = itertools.count(1)
        self.sent: Counter[str] = Counter()
        # The expectations that were not met. A case continues after one, to show the later ones too.
        self.faults: list[str] = []
        self.service = self.enter_context(Service(site.seed))
        self.db = self.enter_context(psycopg.connect(site.server.url(database), autocommit=True))
        self.environment = os.environ | site.callers.environment()
        self.environment |= {"DATABASE_URL": site.server.url(database), "SERVICE_URL": self.service.url}
        directory.mkdir()

    def expect(self, is_so: object, fault: str) -> None:
        if not is_so:
            self.faults.append(fault)

    def run(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Runs a vtq command, and records it in `operator.log`. Exit code 1 is a finding, and not an error."""
        command = [self.site.callers.build.program, *words]
        try:
            ran = subprocess.run(
                command, env=self.environment, capture_output=True, text=True, timeout=COMMAND_LIMIT, check=False
            )
        except subprocess.TimeoutExpired as error:
            raise Unfinished(f"`vtq {' '.join(words)}` did not end") from error
        with (self.directory / "operator.log").open("a") as log:
            log.write(f"$ vtq {' '.join(words)}\n{ran.stdout}{ran.stderr}[exit {ran.returncode}]\n\n")
        if ran.returncode not in (0, 1):
            raise Unfinished(f"`vtq {' '.join(words)}` failed: {ran.stderr.strip()}")
        return ran

    def json(self, *words: str) -> Any:
        return json.loads(self.run(*words, "--json").stdout)

    def count(self, table: str) -> int:
        return self.db.execute(f"SELECT count(*) FROM vtq.{table}").fetchone()[0]

    def start(self, name: str, command: list[str]) -> None:
        """Starts a worker, and waits until it has registered."""
        worker_ct = self.count("_worker")
        with starting:
            process = spawn(command, self.directory / f"{name}.log", self.environment)
            self.callback(kill, process)
            until(f"{name} to start", lambda: self.count("_worker") > worker_ct or process.poll() is not None)
        if process.poll() is not None:
            raise Unfinished(f"{name} exited with {process.returncode}")

    def start_worker(self, *queue_options: str) -> None:
        self.run("queue", "create", "hooks", *queue_options)
        self.start("worker", self.site.callers.command(self.caller, self.service.url))

    def new_jobs(self, count: int) -> list[str]:
        """Returns payloads that have not been sent."""
        return [json.dumps({"order": next(self.orders)}) for _ in range(count)]

    def send(self, payloads: list[str]) -> None:
        self.db.execute("SELECT vtq.send_batch('hooks', %s::jsonb[])", [payloads])
        self.sent.update(map(canonical, payloads))

    @contextmanager
    def stream(self) -> Iterator[None]:
        """Sends good jobs while the block runs."""
        is_ending = threading.Event()

        def send_jobs() -> None:
            while not is_ending.wait(STREAM_INTERVAL):
                self.send(self.new_jobs(1))

        sender = threading.Thread(target=send_jobs)
        sender.start()
        try:
            yield
        finally:
            is_ending.set()
            sender.join()

    def drain(self) -> None:
        until("the queue to drain", lambda: self.count("hooks") == 0, DRAIN_LIMIT)

    def dead_letters(self) -> dict[str, str]:
        """Returns the cause of each dead letter by its canonical payload."""
        query = "SELECT message::text, headers #>> '{vtq_dead_letter,cause}' FROM vtq.hooks_dlq"
        return {canonical(payload): cause for payload, cause in self.db.execute(query)}

    def finish(self) -> None:
        """Waits for the remaining jobs, and expects that the service has accepted every job."""
        self.drain()
        dead = Counter(canonical(payload) for (payload,) in self.db.execute("SELECT message::text FROM vtq.hooks_dlq"))
        lost = self.sent - self.service.accepted() - dead
        self.expect(not dead, f"{dead.total()} of {self.sent.total()} jobs are dead letters")
        self.expect(not lost, f"{lost.total()} jobs are neither delivered nor dead letters")
