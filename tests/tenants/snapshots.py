"""Compares the buffers of a keyed job after 2,000 and after 20,000 jobs, while an old snapshot keeps their dead rows."""

import itertools
import os
import sys
from collections.abc import Callable

import old_snapshot as jobs
import psycopg
import stage

SIZES = (2_000, 20_000)
MAX_BUFFERS = 1_000
MAX_GROWTH = 2
BUFFERS = "SELECT sum(shared_blks_hit + shared_blks_read) FROM pg_stat_statements"


class Case:
    """One queue, with a reader that is either SQL or a worker."""

    def __init__(self, server: stage.Server, db: psycopg.Connection, keys: str, has_worker: bool) -> None:
        self.server, self.db, self.keys, self.has_worker = server, db, keys, has_worker
        self.sent_ct = self.done_ct = 0

    def send(self, count: int) -> None:
        jobs.send(self.db, self.keys, self.sent_ct, count)
        self.sent_ct += count

    def read_until(self, done_ct: int, qty: int) -> None:
        while self.done_ct < done_ct:
            self.done_ct += jobs.read(self.db, qty)

    def buffers_per_job(self, work: Callable[[], object], done: Callable[[], int]) -> int:
        self.db.execute("SELECT pg_stat_statements_reset()")
        before = done()
        work()
        return jobs.number(self.db, BUFFERS) // (done() - before)

    def measure(self, run: Callable[[int], object], run_with_worker: Callable[[int, Callable[[], int]], object]) -> int:
        """Runs 50 jobs, which start the worker and let the mark catch up, and then measures the next ones."""
        if not self.has_worker:
            run(50)
            return self.buffers_per_job(lambda: run(200), lambda: self.done_ct)
        log = self.server.folder / "jobs"
        with jobs.worker(os.environ["DATABASE_URL"], log) as count:
            run_with_worker(50, count)
            cost = self.buffers_per_job(lambda: run_with_worker(200, count), count)
        log.unlink()
        self.done_ct = self.sent_ct - jobs.number(self.db, "SELECT count(*) FROM vtq.orders")
        return cost

    def without_backlog(self, size: int) -> int:
        """Single sends at 50 per second."""
        while self.sent_ct < size:
            self.send(100)
            self.read_until(self.sent_ct, qty=100)

        def send_and_read(_: int) -> None:
            self.send(1)
            self.read_until(self.sent_ct, qty=10)

        def send_to_worker(count: int, done: Callable[[], int]) -> None:
            expected = done() + count
            jobs.paced(count, 50, lambda _: self.send(1))
            jobs.wait_for(done, expected)

        return self.measure(lambda count: jobs.paced(count, 50, send_and_read), send_to_worker)

    def with_backlog(self, size: int) -> int:
        """At least 10,000 jobs wait behind those that are measured."""
        while self.sent_ct < size + 10_000:
            self.send(5_000)
        self.read_until(size, qty=100)
        return self.measure(
            lambda count: self.read_until(self.done_ct + count, qty=10),
            lambda count, done: jobs.wait_for(done, done() + count),
        )


def costs(server: stage.Server, name: str, keys: str, has_worker: bool, has_backlog: bool) -> list[int]:
    server.new_database(name)
    url = os.environ["DATABASE_URL"]
    with psycopg.connect(url, autocommit=True) as db, psycopg.connect(url) as report:
        db.execute("CREATE EXTENSION pg_stat_statements")
        db.execute("""SELECT vtq.set_queue('orders', '{"exclusive_limit": 5}')""")
        report.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        case = Case(server, db, keys, has_worker)
        return [case.with_backlog(size) if has_backlog else case.without_backlog(size) for size in SIZES]


def main() -> int:
    has_failed = False
    with stage.database() as server:
        stage.ask("ALTER SYSTEM SET shared_preload_libraries = pg_stat_statements")
        server.stop()
        server.start()
        print(f"{'buffers for each job':<42} {SIZES[0]:>7} {SIZES[1]:>7}")
        for i, (keys, has_worker, has_backlog) in enumerate(itertools.product(jobs.KEYS, [False, True], [False, True])):
            first, last = costs(server, f"case_{i}", keys, has_worker, has_backlog)
            is_flat = last <= MAX_GROWTH * first and max(first, last) < MAX_BUFFERS
            has_failed |= not is_flat
            name = f"{keys}, {'worker' if has_worker else 'SQL'}{', backlog' if has_backlog else ''}"
            print(f"{name:<42} {first:>7} {last:>7}  {'ok' if is_flat else 'FAILED'}")
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
