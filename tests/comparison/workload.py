"""One run of a --pipe application under a combination of conditions."""

import itertools
import json
import math
import shlex
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import psycopg
import troubles
from harness import Unfinished, until
from trial import IDLE_SECONDS
from worker import Worker

HANDLER = Path(__file__).with_name("handlers") / "timed.sh"
SLOTS = 4
KEYS = 10
# How many attempts a fault may cost another job. A poison job crashes three workers before it runs alone.
KILLS = {"stop": 0, "kill": 1, "two-kills": 2, "poison": 3}
# The seconds of a job, and the number of jobs in a backlog. Over 200 keyed jobs make their keys take turns.
JOBS = {"short": (0.02, 300), "long": (1.5, 30)}
STREAM_JOBS = 16
STREAM_INTERVAL = 0.4


class Conditions(NamedTuple):
    workers: int
    attempts: int
    jobs: str
    load: str
    limit: str
    fault: str
    access: str
    trouble: str


class Outcome(NamedTuple):
    dead: int
    repeated: int
    seconds: int
    # What is wrong, whatever the other build does.
    failures: list[str]


class Workload:
    def __init__(
        self, conditions: Conditions, programs: list[Path], db: psycopg.Connection, url: str, directory: Path
    ) -> None:
        self.conditions = conditions
        # Each new worker runs the next program.
        self.programs = itertools.cycle(programs)
        self.db = db
        self.url = url
        self.directory = directory
        self.workers: list[Worker] = []
        self.sent: list[int] = []
        self.poison: int | None = None
        directory.mkdir()
        for name in ("starts", "ends", "failures"):
            (directory / name).touch()

    def run(self) -> Outcome:
        began_at = time.monotonic()
        try:
            with ExitStack() as stack:
                self.play(stack)
            failures = list(self.failures())
        except Unfinished as error:
            failures = [str(error)]
        finally:
            for worker in self.workers:
                worker.kill()
        starts = self.jobs_in("starts")
        return Outcome(len(self.stored("orders_dlq")), len(starts) - len(set(starts)), round(time.monotonic() - began_at), failures)

    def play(self, stack: ExitStack) -> None:
        if self.conditions.trouble == "snapshot":
            stack.enter_context(troubles.old_snapshot(self.db))
        options: dict[str, object] = {"max_attempts": self.conditions.attempts, "backoff": {"base": 1}}
        if self.conditions.limit == "rate":
            options["rate"] = {"limit": 40 if self.conditions.jobs == "short" else 3, "interval": "1 s"}
        self.db.execute("SELECT vtq.set_queue('orders', %s::jsonb)", [json.dumps(options)])
        for _ in range(self.conditions.workers):
            self.start_worker()
        self.wait_until("the workers run", lambda: self.db.execute("TABLE vtq._worker").rowcount == len(self.workers))
        with ThreadPoolExecutor(1) as pool:
            sending = pool.submit(self.send_all)
            self.wait_until("a third of the jobs have started", lambda: len(self.lines("starts")) >= self.job_count() // 3)
            if self.conditions.trouble == "flapping":
                stack.enter_context(troubles.flapping_service(self.directory))
            if self.conditions.fault != "poison":
                self.replace_worker()
            self.wait_until("all jobs are sent", sending.done)
            sending.result()
        if self.conditions.fault == "two-kills":
            self.wait_until("an interrupted job runs, or none is left", lambda: self.is_rerunning() or not self.stored("orders"))
            self.replace_worker()
        self.wait_until("the queue is empty", lambda: not self.stored("orders"))

    def job_count(self) -> int:
        return JOBS[self.conditions.jobs][1] if self.conditions.load == "backlog" else STREAM_JOBS

    def send_all(self) -> None:
        key = {"groups": "group_key", "exclusive": "exclusive_key"}.get(self.conditions.limit)
        jobs = [{"queue": "orders", "payload": n} | ({key: str(n % KEYS)} if key else {}) for n in range(self.job_count())]
        poison = len(jobs) // 2
        if self.conditions.fault == "poison":
            jobs[poison]["payload"] = "poison"
        for batch in [jobs] if self.conditions.load == "backlog" else [[job] for job in jobs]:
            rows = self.db.execute("SELECT msg_id FROM vtq.enqueue(%s::jsonb) ORDER BY place", [json.dumps(batch)])
            self.sent += [msg_id for (msg_id,) in rows]
            time.sleep(STREAM_INTERVAL)
        self.poison = self.sent[poison] if self.conditions.fault == "poison" else None

    def start_worker(self) -> None:
        number = str(len(self.workers))
        handler = shlex.join(["exec", "bash", str(HANDLER), str(JOBS[self.conditions.jobs][0])])
        command = [str(next(self.programs)), "start", f"--queues=orders: {SLOTS}", "--pipe", handler]
        self.workers.append(Worker(f"worker-{number}", command, self.directory, {"DATABASE_URL": self.url, "APP_WORKER": number}))

    def replace_worker(self) -> None:
        """Ends the worker that has started the latest job."""
        worker = self.workers[self.lines("starts")[-1][1]]
        if self.conditions.fault == "stop":
            worker.terminate()
            self.wait_until("the worker has exited", lambda: worker.process.poll() is not None)
        else:
            worker.kill()
        self.start_worker()

    def replace_crashed_workers(self) -> None:
        for worker in [each for each in self.workers if not each.is_stopped and each.process.poll() is not None]:
            if self.conditions.fault != "poison" or worker.process.returncode != -signal.SIGKILL:
                raise Unfinished(f"{worker.name} has exited with {worker.process.returncode}")
            worker.kill()
            self.start_worker()

    def is_rerunning(self) -> bool:
        starts = self.jobs_in("starts")
        return len(starts) > len(set(starts))

    def failures(self) -> Iterator[str]:
        kills, attempts = KILLS[self.conditions.fault], self.conditions.attempts
        starts, dead = self.jobs_in("starts"), self.stored("orders_dlq")
        completed = self.stored("orders_archive") & set(self.jobs_in("ends"))
        if lost := set(self.sent) - completed - dead:
            yield f"{len(lost)} jobs were neither completed nor dead-lettered"
        failed = Counter(self.jobs_in("failures"))
        # After a crash, a last attempt runs alone, so a poison job cannot end it.
        fatal_kills = min(kills, max(1, attempts - 1)) if self.poison else kills
        if unexplained := [msg_id for msg_id in dead - {self.poison} if fatal_kills + failed[msg_id] < attempts]:
            yield f"{len(unexplained)} jobs were dead-lettered after {kills} kills"
        for msg_id, count in Counter(starts).items():
            if count > (attempts if msg_id == self.poison else min(attempts, kills + failed[msg_id] + 1)):
                yield f"job {msg_id} started {count} times"
        for key in range(KEYS if self.conditions.limit == "groups" else 0):
            order = [msg_id for msg_id in starts if msg_id in self.sent[key::KEYS]]
            if order != sorted(order):
                yield f"group {key} ran out of order"

    def lines(self, name: str) -> list[tuple[int, int]]:
        """Returns the message and the worker of each line that the handlers have written."""
        lines = (self.directory / name).read_text().split("\n")[:-1]
        return [(int(msg_id), int(worker)) for msg_id, worker in map(str.split, lines)]

    def jobs_in(self, name: str) -> list[int]:
        return [msg_id for msg_id, _ in self.lines(name)]

    def stored(self, table: str) -> set[int]:
        return {msg_id for (msg_id,) in self.db.execute(f"SELECT msg_id FROM vtq.{table}")}

    def wait_until(self, what: str, condition: Callable[[], object]) -> None:
        until(what, lambda: condition() or self.replace_crashed_workers(), math.inf, activity=self.directory / "starts", idle=IDLE_SECONDS)
