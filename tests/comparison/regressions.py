"""Runs programs that meet a fault at one precise moment, and fails if that does any harm.

VTQ is the program to test (default: target/debug/vtq).
"""

import argparse
import json
import shlex
import signal
import subprocess
import sys
from dataclasses import dataclass
from functools import partial

import psycopg
import stage
from delay import DelayingProxy
from harness import until

SLOTS = 5
ROUND_TRIP = 0.06
TIMEOUT = 120
REPLYING = """while read -r _; do sleep 0.01; echo '{"outcome": "done"}'; done"""


@dataclass
class Build:
    """A program, and a new database with its schema."""

    program: str
    db: psycopg.Connection
    url: str
    distant_url: str

    def worker(self, url: str, queues: str, *options: str) -> list[str]:
        return [self.program, "start", f"--database-url={url}", f"--queues={queues}: {SLOTS}", *options]

    def count(self, rows: str) -> int:
        return self.db.execute(f"SELECT FROM {rows}").rowcount

    def send(self, queue: str, count: int, attempts: int) -> None:
        self.db.execute("SELECT vtq.send(%s, '1', max_attempts => %s) FROM generate_series(1, %s)", [queue, attempts, count])


def kill_as_last_attempts_are_read(queue: str, build: Build) -> int:
    """Returns how many jobs with one attempt a distant worker has leased beyond twice its slots. The kill dead-letters them."""
    build.db.execute("SELECT vtq.create_queue('later')")
    build.send("orders", 300, attempts=5)
    build.send(queue, 100, attempts=1)
    with stage.beside(build.worker(build.distant_url, "orders, later", "--vt=10m", "--pipe", REPLYING)) as worker:
        until("jobs with one attempt are read", lambda: build.count(f"vtq.{queue} WHERE max_attempts = 1 AND read_ct > 0"))
        worker.kill()
    return max(0, build.count(f"vtq.{queue} WHERE max_attempts = 1 AND vt > now()") - 2 * SLOTS)


def stop_after_a_log_entry(entry: dict[str, object], build: Build) -> int:
    """Returns 1 if a job that has logged a step's outcome leaves its queue, although it is still running at the end of a drain."""
    build.send("orders", 1, attempts=1)
    handler = f"read -r _; echo {shlex.quote(json.dumps(entry))}; echo logged >&2; exec sleep 1000"
    command = build.worker(build.url, "orders", "--drain-timeout=200ms", "--pipe", handler)
    with stage.beside(command, stderr=subprocess.PIPE) as worker:
        if not any(line.rstrip().endswith("logged") for line in worker.stderr):
            raise SystemExit("the handler did not start")
    return 1 - build.count("vtq.orders")


def log_as_json_without_a_function(build: Build) -> int:
    """Returns the number of log lines that are not JSON."""
    build.db.execute("DROP FUNCTION vtq._probe_locks")
    build.send("orders", 1, attempts=1)
    command = build.worker(build.url, "orders", "--once", "--log=json", "--exec", "true")
    log = subprocess.run(command, check=True, capture_output=True, text=True, timeout=TIMEOUT).stderr
    return sum(not line.startswith("{") for line in log.splitlines())


CASES = {
    "distant kill, one queue": partial(kill_as_last_attempts_are_read, "orders"),
    "distant kill, two queues": partial(kill_as_last_attempts_are_read, "later"),
    "stop after a logged result": partial(stop_after_a_log_entry, {"level": 30, "outcome": "done", "result": "downloaded"}),
    "stop after a logged error": partial(stop_after_a_log_entry, {"level": 40, "outcome": "retry", "error": "timeout"}),
    "JSON log with a failing statement": log_as_json_without_a_function,
}


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/comparison/run regressions", description=__doc__)
    parser.parse_args()
    # The server must also stop when the gate ends this program.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    has_failed = False
    with stage.database() as server:
        proxy = DelayingProxy(server, ROUND_TRIP)
        for number, (name, case) in enumerate(CASES.items()):
            database = f"case_{number}"
            server.new_database(database)
            with psycopg.connect(server.url(database), autocommit=True) as db:
                harm = case(Build(str(stage.VTQ), db, server.url(database), proxy.url(database)))
            print(f"{name}: {harm}" + (", FAILED" if harm else ""))
            has_failed |= harm > 0
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
