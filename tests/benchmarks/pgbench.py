"""Compares vtq's SQL functions with PGMQ's in pgbench.

If VTQ_PREVIOUS is the program of another release, that release's functions are measured too.
"""

import argparse
import os
import re
import statistics
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

sys.dont_write_bytecode = True

from stage import PG_BIN, Server, ask, database

BACKLOG = 5000
PAYLOAD = "jsonb_build_object('n', {n}, 'pad', repeat('x', 175))"
SEND_ONE = f"SELECT {{schema}}.send('orders', {PAYLOAD.format(n=1)});\n"
SEND_MANY = f"""SELECT count(*) FROM {{schema}}.send_batch('orders', ARRAY(
    SELECT {PAYLOAD.format(n="n")} FROM generate_series(1, {{count}}) AS n));
"""
READ = {
    "vtq": "vtq.read('orders', '30 s', {count})",
    "pgmq": "pgmq.read('orders', 30, {count})",
}
COLLECT = """SELECT array_agg(msg_id) AS ids, array_agg(read_ct) AS read_cts, sum(length(message::text))
FROM {read} HAVING count(*) > 0 \\aset
"""
ARCHIVE = {
    "vtq": "SELECT count(*) FROM vtq.ack('orders', :ids::bigint[], :read_cts::integer[]);\n",
    "pgmq": "SELECT count(*) FROM pgmq.archive('orders', :ids::bigint[]);\n",
}
ARCHIVES = {"vtq": "vtq.orders_archive", "pgmq": "pgmq.a_orders"}


@dataclass
class Case:
    name: str
    clients: int
    batch: int = 1
    sends: bool = True
    reads: bool = True
    synchronous_commit: str = "on"

    @property
    def archives(self) -> bool:
        return self.sends and self.reads

    def script(self, schema: str) -> str:
        send = (SEND_ONE if self.batch == 1 else SEND_MANY).format(schema=schema, count=self.batch)
        read = COLLECT.format(read=READ[schema].format(count=self.batch))
        if self.archives:
            return send + read + ARCHIVE[schema]
        return send if self.sends else read


CASES = [
    Case("Batches of 100, 4 clients", 4, batch=100),
    Case("The same without `synchronous_commit`", 4, batch=100, synchronous_commit="off"),
    Case("One by one, 4 clients", 4),
    Case("Single sends, 1 client", 1, reads=False),
    Case("Single sends, 32 clients", 32, reads=False),
    Case("Empty reads, 4 clients", 4, sends=False),
]


def rate(server: Server, template: str, schema: str, case: Case, seconds: int) -> float:
    """Returns the archived messages per second, or else the calls per second, in a new copy of the template."""
    os.environ["DATABASE_URL"] = server.url("postgres")
    ask(f"SET client_min_messages = warning; DROP DATABASE IF EXISTS run; CREATE DATABASE run TEMPLATE {template};")
    ask(f"ALTER DATABASE run SET synchronous_commit = {case.synchronous_commit}; CHECKPOINT;")
    os.environ["DATABASE_URL"] = server.url("run")
    if case.archives:
        ask(SEND_MANY.format(schema=schema, count=BACKLOG))
    options = ["--no-vacuum", f"--client={case.clients}", "--protocol=prepared", f"--time={seconds}", "-Dids={}", "-Dread_cts={}"]
    command = [PG_BIN / "pgbench", *options, "--file=-", server.url("run")]
    report = subprocess.run(command, input=case.script(schema), text=True, check=True, stdout=subprocess.PIPE).stdout
    processed, per_second = (float(re.findall(rf"{label} ([\d.]+)", report)[0]) for label in ("processed:", "tps ="))
    if not case.archives:
        return per_second
    return int(ask(f"SELECT count(*) FROM {ARCHIVES[schema]}")) * per_second / processed


def ratio(ours: Sequence[float], theirs: Sequence[float]) -> str:
    ratios = [one / other for one, other in zip(ours, theirs, strict=True)]
    return f"{statistics.median(ratios):.2f} ({min(ratios):.2f}..{max(ratios):.2f})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pgmq", type=Path, help="PGMQ's pgmq.sql, which tests/pgmq/fetch downloads")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=3)
    parser.add_argument("--case", default="", metavar="TEXT", help="only the cases whose names contain this text")
    arguments = parser.parse_args()
    with database(is_durable=True) as server:
        ask(arguments.pgmq.read_text() + "; SELECT pgmq.create('orders');")
        others = {"PGMQ": ("drill", "pgmq")}
        if previous := os.environ.get("VTQ_PREVIOUS"):
            server.new_database("previous", previous)
            others["Previous"] = ("previous", "vtq")
        queues = [("drill", "vtq"), *others.values()]
        print("| Case | vtq |", *(f"{name} | Ratio |" for name in others))
        print("|---|--:|" + "--:|--:|" * len(others))
        for case in [case for case in CASES if arguments.case in case.name]:
            rates: dict[tuple[str, str], list[float]] = {queue: [] for queue in queues}
            for number in range(arguments.rounds):
                # The order alternates, so that no queue always follows the same one.
                for queue in reversed(queues) if number % 2 else queues:
                    rates[queue].append(rate(server, *queue, case, arguments.seconds))
            ours, *rest = rates.values()
            cells = (f"{statistics.median(theirs):,.0f} | {ratio(ours, theirs)} |" for theirs in rest)
            print(f"| {case.name} | {statistics.median(ours):,.0f} |", *cells, flush=True)


if __name__ == "__main__":
    main()
