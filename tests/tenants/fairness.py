"""Counts the reads until the jobs of idle tenants start, beside 500 backlogs and 100,000 delayed keys."""

import sys

import psycopg
import stage

MAX_READS = 30
IDLE_TENANTS = 20
SEND = """
SELECT vtq.send_batch('orders', array_agg(to_jsonb(%(name)s::text)), exclusive_keys => array_agg(md5(%(name)s || n)), delay => %(delay)s::interval)
FROM generate_series(1, %(count)s) AS n
"""
READ = "SELECT count(*) FROM vtq.read('orders', '1 hour', 100) WHERE message = to_jsonb(%s::text)"


def send(db: psycopg.Connection, name: str, count: int, delay: str = "0") -> None:
    db.execute(SEND, {"name": name, "count": count, "delay": delay})


def reads_until_started(url: str, name: str) -> int:
    with psycopg.connect(url, autocommit=True, prepare_threshold=None) as db:
        send(db, name, IDLE_TENANTS)
        # The newest sends would be admitted immediately.
        send(db, "busy", 500)
        started_ct = read_ct = 0
        while started_ct < IDLE_TENANTS and read_ct < 10 * MAX_READS:
            db.execute("RESET ALL")
            started_ct += sum(count for (count,) in db.execute(READ, [name]))
            read_ct += 1
        return read_ct


def main() -> int:
    with stage.database() as server, server.pooler() as port:
        with psycopg.connect(server.url("drill"), autocommit=True) as db:
            for part in range(10):
                send(db, f"delayed {part} ", 10_000, delay="1 day")
            for _ in range(100):
                send(db, "busy", 500)
        urls = {"direct": server.url("drill"), "PgBouncer": server.url("drill", port)}
        counts = {name: reads_until_started(url, name) for name, url in urls.items()}
    print(f"reads until the last of {IDLE_TENANTS} idle tenants has started, at most {MAX_READS}: {counts}")
    return int(max(counts.values()) > MAX_READS)


if __name__ == "__main__":
    sys.exit(main())
