"""Compares the memory and the CPU time of eight processes under vtq and under Celery's prefork pool.

It fails unless `--preload` needs at most half of Celery's memory. clients/bench/RESULTS.md describes the method.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import time
from dataclasses import dataclass
from typing import NamedTuple

import psutil
import psycopg
from celery import Celery

PROCESSES = 8
LIMIT_SECONDS = 900

VTQ = ["django", "vtq_worker", f"--processes={PROCESSES}", f"--concurrency={PROCESSES}", "--quiet"]
CELERY = ["celery", "--app=heavy.celery", "worker", f"--concurrency={PROCESSES}", "--without-mingle"]
WORKERS = {
    "vtq": ("vtq", VTQ),
    "vtq with `--preload`": ("vtq", [*VTQ, "--preload"]),
    "Celery": ("celery", CELERY),
    "Celery with `gc.freeze()`": ("celery-frozen", CELERY),
}
COLUMNS = ["PSS after 16 jobs, MiB", "PSS after a full collection, MiB", "CPU to start, s", "CPU after a kill, s"]


class Figures(NamedTuple):
    first_memory: float
    lasting_memory: float
    start_cpu: float
    replacement_cpu: float


@dataclass
class Worker:
    queue: str
    process: psutil.Popen
    db: psycopg.Connection

    def run_jobs(self, *, collects: bool = False) -> list[int]:
        """Runs one job in each process, and returns the IDs of the processes."""
        self.db.execute("DELETE FROM finished")
        for number in range(PROCESSES):
            self._send([number, PROCESSES, collects])
        deadline = time.monotonic() + LIMIT_SECONDS
        while len(pids := self.db.execute("SELECT pid FROM finished").fetchall()) < PROCESSES or self._is_working():
            if self.process.poll() is not None or time.monotonic() > deadline:
                sys.exit(f"the worker {self.process.args} has not run its jobs")
            time.sleep(0.2)
        if len(set(pids)) != PROCESSES:
            sys.exit(f"the jobs have run in {len(set(pids))} processes, not in {PROCESSES}")
        return [pid for (pid,) in pids]

    def kill(self, pid: int) -> None:
        """Returns when the worker has noticed the exit."""
        victim = psutil.Process(pid)
        victim.kill()
        victim.wait()

    def memory(self) -> float:
        return sum(one.memory_full_info().pss for one in self._tree()) / 2**20

    def cpu(self) -> float:
        """Includes the processes that have exited."""
        return sum(sum(one.cpu_times()[:4]) for one in self._tree())

    def _tree(self) -> list[psutil.Process]:
        return [self.process, *self.process.children(recursive=True)]

    def _is_working(self) -> bool:
        """Both queues close Django's connection after each job."""
        return bool(
            self.db.execute("SELECT FROM pg_stat_activity WHERE query ~ '^(INSERT|SELECT c).* finished'").rowcount
        )

    def _send(self, arguments: list[int]) -> None:
        if self.queue == "vtq":
            job = {"queue": "default", "kind": "heavy.tasks.run", "payload": {"args": arguments, "kwargs": {}}}
            self.db.execute("SELECT vtq.enqueue(%s::jsonb)", [json.dumps(job)])
        else:
            with Celery(broker=os.environ["REDIS_URL"]) as app:
                app.send_task("run", arguments)


def start(queue: str, command: list[str]) -> psutil.Popen:
    variables = {"BENCHMARK_QUEUE": queue, "DJANGO_SETTINGS_MODULE": "heavy.settings"}
    return psutil.Popen([sys.executable, "-m", *command], env=os.environ | variables, stdout=subprocess.DEVNULL)


def measure(db: psycopg.Connection, queue: str, command: list[str]) -> Figures:
    worker = Worker(queue, start(queue, command), db)
    try:
        worker.run_jobs()
        start_cpu = worker.cpu()
        worker.run_jobs()
        first_memory = worker.memory()
        pids = worker.run_jobs(collects=True)
        lasting_memory = worker.memory()
        before = worker.cpu()
        worker.kill(pids[0])
        worker.run_jobs()
        return Figures(first_memory, lasting_memory, start_cpu, worker.cpu() - before)
    finally:
        worker.process.terminate()
        worker.process.wait()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=1, choices=range(1, 10), help="the table has their medians")
    rounds = parser.parse_args().rounds
    # These commands also compile the bytecode.
    for queue, command in [("vtq", ["django", "migrate"]), ("celery", [*CELERY[:2], "report"])]:
        if start(queue, command).wait() != 0:
            sys.exit(f"{command} has failed")
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as db:
        db.execute("CREATE TABLE finished (pid integer)")
        runs = [{name: measure(db, *worker) for name, worker in WORKERS.items()} for _ in range(rounds)]

    print(f"| Worker | {' | '.join(COLUMNS)} |\n|---|--:|--:|--:|--:|")
    medians = {}
    for name in WORKERS:
        medians[name] = Figures(*map(statistics.median, zip(*(run[name] for run in runs), strict=True)))
        print("| {} | {:,.0f} | {:,.0f} | {:.1f} | {:.1f} |".format(name, *medians[name]))
    if 2 * medians["vtq with `--preload`"].lasting_memory > medians["Celery"].lasting_memory:
        sys.exit("--preload needs more than half of Celery's memory")


if __name__ == "__main__":
    main()
