"""Checks a worker and a migration whose database is 80 ms away. VTQ is the program (default: target/debug/vtq)."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import stage
from delay import DelayingProxy
from harness import sleep, until

ROUND_TRIP = 0.08
SLOTS = 10
HANDLER = """while read -r _; do sleep %s; echo '{"outcome": "done"}'; done"""


def environment(proxy: DelayingProxy) -> dict[str, str]:
    return os.environ | {"DATABASE_URL": proxy.url("drill")}


def number(query: str) -> int:
    return int(stage.ask(query))


@contextmanager
def draining(proxy: DelayingProxy, queue: str, seconds: float) -> Iterator[None]:
    """Runs a worker, and kills it at the end."""
    command = [stage.VTQ, "--quiet", "start", "--queues", f"{queue}: {SLOTS}", "--pipe", HANDLER % seconds]
    with subprocess.Popen(command, env=environment(proxy)) as worker:
        try:
            yield
        finally:
            worker.kill()


def fill(queue: str, max_attempts: int) -> None:
    stage.ask(f"SELECT vtq.create_queue('{queue}', jsonb_build_object('max_attempts', {max_attempts}))")
    stage.ask(f"SELECT vtq.send_batch('{queue}', array_fill('1'::jsonb, '{{5000}}'))")


def largest_read(queue: str) -> int:
    reads = f"SELECT last_read_at FROM vtq.{queue} WHERE read_ct > 0 UNION ALL SELECT last_read_at FROM vtq.{queue}_archive"
    return number(f"SELECT count(*) FROM ({reads}) AS r GROUP BY last_read_at ORDER BY 1 DESC LIMIT 1")


def round_trips_of_migrate(proxy: DelayingProxy) -> int:
    stage.ask("SELECT vtq.create_queue('idle_' || n) FROM generate_series(2, 30) AS n")
    proxy.round_trips = 0
    subprocess.run([stage.VTQ, "--quiet", "migrate"], env=environment(proxy), check=True)
    return proxy.round_trips


def largest_read_of_slow_jobs(proxy: DelayingProxy) -> int:
    fill("slow", 5)
    with ExitStack() as workers:
        for _ in range(3):
            workers.enter_context(draining(proxy, "slow", 2))
        until("three rounds of jobs", lambda: number("SELECT count(*) FROM vtq.slow_archive") >= 9 * SLOTS)
        until("every worker to have jobs", lambda: number("SELECT count(DISTINCT holder) FROM vtq.slow") == 3)
    return largest_read("slow")


def largest_read_of_short_jobs(proxy: DelayingProxy, max_attempts: int) -> int:
    queue = f"short_{max_attempts}"
    fill(queue, max_attempts)
    with draining(proxy, queue, 0.02):
        until("a steady rate", lambda: number(f"SELECT count(*) FROM vtq.{queue}_archive") >= 500)
    sleep(0.5)
    return largest_read(queue)


def largest_read_under_a_rate_limit(proxy: DelayingProxy) -> int:
    stage.ask("""SELECT vtq.create_queue('limited', '{"rate": {"limit": 5000, "interval": "1 h"}}')""")
    stage.ask("SELECT vtq.send_batch('limited', array_fill('1'::jsonb, '{5000}'))")
    with draining(proxy, "limited", 0.02):
        until("a steady rate", lambda: number("SELECT count(*) FROM vtq.limited_archive") >= 500)
    return largest_read("limited")


def main() -> int:
    with stage.database() as server:
        proxy = DelayingProxy(server, ROUND_TRIP)
        # The ordinary prefetch can add a few messages to a read. A kill dead-letters the leased jobs with one attempt.
        checks = [
            ("round trips of a migration with 30 queues", round_trips_of_migrate(proxy), 1, 50),
            ("largest read of jobs of 2 s", largest_read_of_slow_jobs(proxy), 1, 2 * SLOTS),
            ("largest read of short jobs with one attempt", largest_read_of_short_jobs(proxy, 1), 1, SLOTS),
            ("largest read of short jobs with two attempts", largest_read_of_short_jobs(proxy, 2), 1, 2 * SLOTS),
            ("largest read of short jobs with five attempts", largest_read_of_short_jobs(proxy, 5), 3 * SLOTS, 1000),
            ("largest read of short jobs with a rate limit", largest_read_under_a_rate_limit(proxy), 1, 2 * SLOTS),
        ]
    for name, found, least, most in checks:
        print(f"{name}: {found}" + ("" if least <= found <= most else f", FAILED: expected {least} to {most}"))
    return int(not all(least <= found <= most for _, found, least, most in checks))


if __name__ == "__main__":
    sys.exit(main())
