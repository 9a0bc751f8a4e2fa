"""A pg_dump stays open while a worker runs 180,000 jobs of groups. The worker must then keep up with 50 jobs per second."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import old_snapshot as jobs
import psycopg
import stage

COUNT = 180_000
RATE = 50
SECONDS = 30
# The jobs of this many seconds may still be queued after the last send.
MAX_LAG = 2
GROUP_CTS = {"10 groups": 10, "5,000 groups": 5_000}
CHUNK = 1_000
DUMPS = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pg_dump' AND backend_xmin IS NOT NULL"


def keys_of(n: int) -> str:
    """The chunks alternate between few and many groups."""
    return list(GROUP_CTS)[n // CHUNK % 2]


def reordered_jobs(log: Path) -> list[int]:
    latest: dict[tuple[str, int], int] = {}
    reordered = []
    for line in log.read_text().splitlines():
        n = json.loads(line)["message"]
        group = (keys_of(n), n % GROUP_CTS[keys_of(n)])
        if n <= latest.get(group, -1):
            reordered.append(n)
        latest[group] = n
    return reordered


def run_jobs(server: stage.Server, db: psycopg.Connection, done: Callable[[], int]) -> int:
    """Returns how many jobs were unfinished after the last send."""
    for first in range(0, COUNT, CHUNK):
        jobs.send(db, keys_of(first), first, CHUNK)
        jobs.wait_for(done, first)
    jobs.wait_for(done, COUNT)
    cpu = server.cpu()
    jobs.paced(RATE * SECONDS, RATE, lambda i: jobs.send(db, keys_of(COUNT + i), COUNT + i, 1))
    unfinished_ct = COUNT + RATE * SECONDS - done()
    print(f"at {RATE} jobs per second, the server used {(server.cpu() - cpu) / SECONDS:.0%} of a core")
    jobs.wait_for(done, COUNT + RATE * SECONDS)
    return unfinished_ct


def main() -> int:
    with stage.database() as server, psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as db:
        url, log = os.environ["DATABASE_URL"], server.folder / "jobs"
        # Nobody reads the dump until the end, so pg_dump blocks on its full pipe.
        with subprocess.Popen([stage.PG_BIN / "pg_dump", url], stdout=subprocess.PIPE) as dump:
            while jobs.number(db, DUMPS) == 0 and dump.poll() is None:
                time.sleep(0.1)
            with jobs.worker(url, log) as done:
                unfinished_ct = run_jobs(server, db, done)
            was_open = jobs.number(db, DUMPS) == 1
            dump.communicate()
        reordered = reordered_jobs(log)
    print(f"{unfinished_ct} jobs were unfinished after the last send, and {len(reordered)} ran out of order")
    print(f"pg_dump was {'open' if was_open else 'not open'} until then, and exited with {dump.returncode}")
    return int(unfinished_ct > RATE * MAX_LAG or bool(reordered) or not was_open or dump.returncode != 0)


if __name__ == "__main__":
    sys.exit(main())
