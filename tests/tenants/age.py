"""Compares the buffers of periodic work at one amount of idle data, and at ten times that."""

import os
import sys
from collections.abc import Callable
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import psycopg
import stage

SIZE = 1500
# Inspection reports on every schedule and every suspended job, so it may grow with them.
LIMITS = {"read": 2, "keyed read": 2, "empty read": 2, "maintenance": 2, "status": 12, "doctor": 12, "scrape": 12}
READ = "SELECT vtq.ack_one('orders', msg_id, read_ct) FROM vtq.read('orders')"
BUFFERS = "SELECT sum(shared_blks_hit + shared_blks_read)::bigint FROM pg_stat_statements"


def add_idle_data(count: int) -> None:
    stage.ask(f"\\set n {count}\n{Path(__file__).with_name('idle.sql').read_text()}\nVACUUM;")


def scrape() -> None:
    with stage.serving() as address, build_opener(ProxyHandler({})).open(f"{address}/metrics") as response:
        if b"vtq_schedule_last_success_timestamp_seconds{" not in response.read():
            raise SystemExit("the scrape is incomplete")


def measure() -> dict[str, int]:
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as db:

        def buffers(work: Callable[[], object], rounds: int = 1) -> int:
            counts = []
            for _ in range(rounds):
                db.execute("SELECT pg_stat_statements_reset()")
                work()
                counts += [count for (count,) in db.execute(BUFFERS)]
            return int(sorted(counts)[rounds // 2])

        def median(statements: str) -> int:
            return buffers(lambda: db.execute(statements), rounds=9)

        return {
            "read": median(f"SELECT vtq.send('orders', '1'); {READ}"),
            "keyed read": median(f"SELECT vtq.send('orders', '1', group_key => 'a'); {READ}"),
            "empty read": median(READ),
            "maintenance": median("SELECT vtq.maintain('orders')"),
            "status": buffers(lambda: stage.vtq("status")),
            "doctor": buffers(lambda: db.execute("SELECT vtq.doctor()")),
            "scrape": buffers(scrape),
        }


def main() -> int:
    with stage.database() as server:
        stage.ask("ALTER SYSTEM SET shared_preload_libraries = pg_stat_statements; ALTER SYSTEM SET autovacuum = off;")
        server.stop()
        server.start()
        stage.ask("""CREATE EXTENSION pg_stat_statements; SELECT vtq.set_queue('orders', '{"max_attempts": 1}');""")
        add_idle_data(SIZE)
        stage.ask("ANALYZE")
        small = measure()
        add_idle_data(9 * SIZE)
        stale = measure()
        stage.ask("ANALYZE")
        fresh = measure()
    failed = [name for name, limit in LIMITS.items() if max(stale[name], fresh[name]) > limit * small[name]]
    print(f"{'buffers':<12} {SIZE:>10} {'10x, stale':>12} {'10x, fresh':>12}")
    for name in LIMITS:
        print(f"{name:<12} {small[name]:>10} {stale[name]:>12} {fresh[name]:>12}  {'FAILED' if name in failed else 'ok'}")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
