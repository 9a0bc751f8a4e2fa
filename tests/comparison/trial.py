"""One run of an application on one build: what a scenario can do and observe."""

import json
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import psycopg
from applications import Application, Build
from harness import Unfinished, until
from verdict import Counts
from worker import Worker

# A wait fails when the handlers have recorded nothing for this long. The second limit ends a run that repeats a job for ever.
IDLE_SECONDS = 120
LIMIT_SECONDS = 600
BAD_KINDS = ("hang", "crash")


class Event(NamedTuple):
    """A line that a handler has written."""

    msg_id: int
    pid: int


class Trial:
    def __init__(self, application: Application, build: Build, url: str, directory: Path) -> None:
        self.application = application
        self.build = build
        self.url = url
        self.directory = directory
        self.db = psycopg.connect(url, autocommit=True)
        self.workers: list[Worker] = []
        self.kinds: dict[int, str] = {}
        self.flags: list[str] = []
        self.closed_ports = 0
        directory.mkdir()
        (directory / "events").touch()

    def close(self) -> None:
        for worker in self.workers:
            worker.kill()
        self.db.close()

    def start_worker(self) -> Worker:
        variables = self.build.environment() | {"DATABASE_URL": self.url, "APP_LISTEN": self.application.listen}
        name = f"worker-{len(self.workers) + 1}"
        registered = self.column("SELECT worker_no FROM vtq._worker")
        worker = Worker(name, self.build.command(self.application) + self.flags, self.directory, variables)
        self.workers.append(worker)
        self.wait_until(f"{name} is running", lambda: self.column("SELECT worker_no FROM vtq._worker") - registered)
        return worker

    def running_workers(self) -> list[Worker]:
        return [worker for worker in self.workers if not worker.is_stopped]

    def send(self, kind: str, count: int = 1, **options: object) -> set[int]:
        # A --pipe process has only one job, which is charged for any crash.
        attempts = 3 if self.application.is_pipe else 1
        job = {"queue": "default", "kind": kind, "payload": {}, "max_attempts": attempts}
        job |= {"backoff": {"kind": "fixed", "base": 0.2}} | options
        sent = self.column("SELECT msg_id FROM vtq.enqueue(%s::jsonb)", json.dumps([job] * count))
        self.kinds |= dict.fromkeys(sorted(sent), kind)
        return sent

    def column(self, sql: str, *parameters: object) -> set[int]:
        return {value for (value,) in self.db.execute(sql, parameters)}

    def queued(self) -> set[int]:
        return self.column('SELECT msg_id FROM vtq."default"')

    def events(self, name: str) -> list[Event]:
        lines = (line.split() for line in (self.directory / "events").read_text().split("\n")[:-1])
        return [Event(int(msg_id), int(pid)) for event, msg_id, pid in lines if event == name]

    def starts(self) -> Counter[int]:
        return Counter(event.msg_id for event in self.events("start"))

    def holds_eventually(self, condition: Callable[[], object], idle_seconds: float) -> bool:
        try:
            until("a condition", lambda: condition() or self.exited_worker(), LIMIT_SECONDS, activity=self.directory / "events", idle=idle_seconds)
        except Unfinished:
            return False
        if worker := self.exited_worker():
            raise Unfinished(f"{worker.name} exited by itself with {worker.process.returncode}")
        return True

    def exited_worker(self) -> Worker | None:
        return next((worker for worker in self.running_workers() if worker.process.poll() is not None), None)

    def wait_until(self, what: str, condition: Callable[[], object]) -> None:
        if not self.holds_eventually(condition, IDLE_SECONDS):
            raise Unfinished(f"timed out waiting until {what}")

    def count(self, error: str = "") -> Counts:
        good = {msg_id for msg_id, kind in self.kinds.items() if kind not in BAD_KINDS}
        dead = self.column("SELECT msg_id FROM vtq.default_dlq")
        archived = self.column("SELECT msg_id FROM vtq.default_archive")
        starts: dict[str, list[int]] = {}
        for msg_id, count in self.starts().most_common():
            starts.setdefault(self.kinds[msg_id], []).append(count)
        return Counts(
            good_dead=len(dead & good),
            bad_dead=len(dead - good),
            completed=len(archived & {event.msg_id for event in self.events("end")}),
            sent=len(self.kinds),
            starts=starts,
            imports=len(self.events("import")),
            conflicts=len(self.events("conflict")),
            flushed=len({event.msg_id for event in self.events("flush")}),
            closed_ports=self.closed_ports,
            error=error,
        )
