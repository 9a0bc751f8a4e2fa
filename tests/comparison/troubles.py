"""What goes wrong around a queue while its jobs run."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psycopg

# Reads begin at a low-water mark once they meet this many dead rows, in an index of this size.
DEAD_BATCHES = 8
BATCH = 500
# The seconds for which the service is down, and then up. The first outage opens the circuit breaker.
FLAPS = ((3, 0.3), (2, 0.3), (2, 0))


@contextmanager
def old_snapshot(db: psycopg.Connection) -> Iterator[None]:
    """Holds a snapshot that keeps the dead rows of thousands of completed jobs with keys."""
    jobs = json.dumps([{"queue": "orders", "payload": 0, "group_key": str(n)} for n in range(BATCH)])
    acknowledge = "SELECT vtq.ack('orders', array_agg(msg_id), array_agg(read_ct)) FROM vtq.read('orders', '1 minute', %s)"
    with psycopg.connect(db.info.dsn) as report:
        report.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        for _ in range(DEAD_BATCHES):
            db.execute("SELECT FROM vtq.enqueue(%s::jsonb)", [jobs])
            while db.execute("SELECT FROM vtq.orders LIMIT 1").rowcount:
                db.execute(acknowledge, [BATCH])
        if not db.execute("TABLE vtq._low_water").rowcount:
            raise SystemExit("the old snapshot has caused no low-water mark")
        yield


@contextmanager
def flapping_service(directory: Path) -> Iterator[None]:
    """Makes the jobs of timed.sh fail in a series of outages."""
    is_over = threading.Event()

    def flap() -> None:
        for down, up in FLAPS:
            (directory / "down").touch()
            is_over.wait(down)
            (directory / "down").unlink()
            is_over.wait(up)

    thread = threading.Thread(target=flap)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
