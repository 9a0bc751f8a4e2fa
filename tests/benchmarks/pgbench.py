"""Compares vtq's SQL functions with PGMQ's in pgbench: four clients send, read and archive batches of 100 messages.

If VTQ_PREVIOUS is the program of another release, that release's functions are measured too.
"""

import argparse
import os
import re
import statistics
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

sys.dont_write_bytecode = True

from stage import PG_BIN, Server, ask, database

BATCH = 100
BACKLOG = 5000
SEND = """SELECT count(*) FROM {schema}.send_batch('orders', ARRAY(
    SELECT jsonb_build_object('n', n, 'pad', repeat('x', 175)) FROM generate_series(1, {count}) AS n));
"""
WORK = {
    "vtq": rf"""SELECT array_agg(msg_id) AS ids, array_agg(read_ct) AS read_cts, sum(length(message::text))
FROM vtq.read('orders', '30 s', {BATCH}) HAVING count(*) > 0 \aset
SELECT count(*) FROM vtq.ack('orders', :ids::bigint[], :read_cts::integer[]);
""",
    "pgmq": rf"""SELECT array_agg(msg_id) AS ids, array_agg(read_ct) AS read_cts, sum(length(message::text))
FROM pgmq.read('orders', 30, {BATCH}) HAVING count(*) > 0 \aset
SELECT count(*) FROM pgmq.archive('orders', :ids::bigint[]);
""",
}
ARCHIVES = {"vtq": "vtq.orders_archive", "pgmq": "pgmq.a_orders"}


def rate(server: Server, template: str, schema: str, commit: str, seconds: int) -> float:
    """Returns the archived messages per second, in a new copy of the template."""
    os.environ["DATABASE_URL"] = server.url("postgres")
    ask(f"SET client_min_messages = warning; DROP DATABASE IF EXISTS run; CREATE DATABASE run TEMPLATE {template};")
    ask(f"ALTER DATABASE run SET synchronous_commit = {commit}; CHECKPOINT;")
    os.environ["DATABASE_URL"] = server.url("run")
    ask(SEND.format(schema=schema, count=BACKLOG))
    options = ["--no-vacuum", "--client=4", "--protocol=prepared", f"--time={seconds}", "-Dids={}", "-Dread_cts={}"]
    script = SEND.format(schema=schema, count=BATCH) + WORK[schema]
    command = [PG_BIN / "pgbench", *options, "--file=-", server.url("run")]
    report = subprocess.run(command, input=script, text=True, check=True, stdout=subprocess.PIPE).stdout
    processed, per_second = (float(re.findall(rf"{label} ([\d.]+)", report)[0]) for label in ("processed:", "tps ="))
    return int(ask(f"SELECT count(*) FROM {ARCHIVES[schema]}")) * per_second / processed


def ratio(ours: Sequence[float], theirs: Sequence[float]) -> str:
    ratios = [one / other for one, other in zip(ours, theirs, strict=True)]
    return f"{statistics.median(ratios):.2f} ({min(ratios):.2f}..{max(ratios):.2f})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pgmq", type=Path, help="PGMQ's pgmq.sql, which tests/pgmq/fetch downloads")
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--seconds", type=int, default=3)
    arguments = parser.parse_args()
    with database(is_durable=True) as server:
        ask(arguments.pgmq.read_text() + "; SELECT pgmq.create('orders');")
        others = {"PGMQ": ("drill", "pgmq")}
        if previous := os.environ.get("VTQ_PREVIOUS"):
            server.new_database("previous", previous)
            others["Previous"] = ("previous", "vtq")
        print("| `synchronous_commit` | vtq |", *(f"{name} | Ratio |" for name in others))
        print("|---|--:|" + "--:|--:|" * len(others))
        for commit in ("on", "off"):
            rounds = [
                [rate(server, *each, commit, arguments.seconds) for each in [("drill", "vtq"), *others.values()]]
                for _ in range(arguments.rounds)
            ]
            ours, *rest = zip(*rounds, strict=True)
            cells = (f"{statistics.median(theirs):,.0f} | {ratio(ours, theirs)} |" for theirs in rest)
            print(f"| {commit} | {statistics.median(ours):,.0f} |", *cells, flush=True)


if __name__ == "__main__":
    main()
