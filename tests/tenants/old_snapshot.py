"""What the parts `snapshots` and `backup` share: sends with keys, a SQL reader and a worker."""

import contextlib
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import psycopg
import stage
from harness import until

# The arguments of vtq.send_batch for each kind of key, for the jobs with the numbers n.
KEYS = {
    "10 groups": "group_keys => array_agg('tenant ' || mod(n, 10))",
    "5,000 groups": "group_keys => array_agg('order ' || mod(n, 5000))",
    "10 exclusive keys": "exclusive_keys => array_agg('tenant ' || mod(n, 10))",
    "unique until started": "unique_keys => array_agg('job ' || n), unique_until => 'started'",
}
READ = """
SELECT count(*) FROM (
    SELECT vtq.ack('orders', array_agg(msg_id), array_agg(read_ct)) FROM vtq.read('orders', qty => %s) HAVING count(*) > 0
) AS acknowledged
"""


def number(db: psycopg.Connection, query: str, *values: object) -> int:
    (row,) = db.execute(query, values or None)
    return int(row[0])


def send(db: psycopg.Connection, keys: str, first: int, count: int) -> None:
    """Sends jobs whose payloads are their numbers."""
    batch = f"SELECT vtq.send_batch('orders', array_agg(to_jsonb(n)), {KEYS[keys]})"
    db.execute(f"{batch} FROM generate_series(%s::int, %s::int) AS n", [first, first + count - 1])


def read(db: psycopg.Connection, qty: int) -> int:
    """Reads and acknowledges jobs, and returns their number."""
    return number(db, READ, qty)


def paced(count: int, per_second: int, act: Callable[[int], object]) -> None:
    began = time.monotonic()
    for i in range(count):
        time.sleep(max(0, began + i / per_second - time.monotonic()))
        act(i)


@contextlib.contextmanager
def worker(url: str, log: Path) -> Iterator[Callable[[], int]]:
    """Runs a worker that appends each job to a file, and gives a function that counts them."""
    log.touch()
    handler = f"""while read -r job; do echo "$job" >>'{log}'; echo '{{"outcome": "done"}}'; done"""
    with stage.beside([stage.VTQ, "start", "--database-url", url, "--queues", "orders", "--pipe", handler]):
        yield lambda: log.read_bytes().count(b"\n")


def wait_for(count: Callable[[], int], expected: int) -> None:
    until(f"{expected} jobs", lambda: count() >= expected, 600)
