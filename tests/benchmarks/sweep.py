"""Times each send option and bulk operation through the CLI, HTTP and the libraries, and lists the worst cells.

Use release builds of VTQ and of tests/examples/sweep.rs. A cell is the median in microseconds per message. Its ratio
compares it with a plain send through the same interface, and its growth compares 10,000 messages with 1,000.
"""

import argparse
import json
import statistics
import subprocess
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

import httpx
import psycopg
import stage
import sweep_interfaces as interfaces
from harness import matches
from sweep_cases import CASES, Case

ROOT = Path(__file__).resolve().parents[2]
INTERFACES = ("cli", "http", "python", "typescript", "rust")
SIZES = (1, 1000, 10_000)
WORST_CT = 10
# Each of these ends some messages. A sweep dead-letters the last attempts whose leases have expired.
END = {
    "dead": "SELECT count(*) FROM vtq.read('orders', '1 ms', 10000); SELECT pg_sleep(0.002); SELECT vtq.sweep('orders', 10000)",
    "done": "SELECT vtq.ack('orders', array_agg(msg_id), array_agg(read_ct)) FROM vtq.read('orders', qty => 10000)",
}

Interface = Callable[[Case, int], float | None]


class Row(NamedTuple):
    interface: str
    name: str
    microseconds: list[float]
    ratio: float

    @property
    def growth(self) -> float:
        return self.microseconds[2] / self.microseconds[1]

    def __str__(self) -> str:
        cells = "".join(f"{value:10.1f}" for value in self.microseconds)
        return f"{self.interface:11}{self.name:28}{cells}{self.ratio:7.1f}{self.growth:7.1f}"


def store(db: psycopg.Connection, case: Case, size: int) -> None:
    """Leaves only the messages that the case needs."""
    db.execute("SELECT vtq._flush()")
    if case.stored:
        owns = [{case.own: value} if case.own else {} for value in case.own_values(size)]
        messages = [{"payload": payload} | own for payload, own in zip(interfaces.payloads(size), owns, strict=True)]
        defaults = {"queue": "orders", "kind": interfaces.KIND, "max_attempts": 1} | case.options
        db.execute("SELECT count(*) FROM vtq.enqueue(%s::jsonb, %s::jsonb)", [json.dumps(messages), json.dumps(defaults)])
    while case.stored in END and db.execute("SELECT FROM vtq.orders LIMIT 1").rowcount:
        db.execute(END[case.stored])
    if size > 1:
        db.execute("VACUUM")


def measure(db: psycopg.Connection, interface: Interface, case: Case, size: int, rounds: int) -> float:
    """The first calls of one message prepare statements, so that size has more rounds."""
    seconds = []
    for _ in range(rounds if size > 1 else 15):
        store(db, case, size)
        seconds.append(interface(case, size))
    return 1e6 * statistics.median(seconds) / size


def open_interface(name: str, arguments: argparse.Namespace, db: psycopg.Connection, stack: ExitStack) -> Interface:
    if name == "cli":
        return partial(interfaces.cli, Path(stack.enter_context(tempfile.TemporaryDirectory())))
    if name == "python":
        return partial(interfaces.python, db)
    if name == "http":
        headers = {"Authorization": f"Bearer {stage.vtq('token', 'create', 'sweep', '--scope', 'send,operate').strip()}"}
        client = httpx.Client(base_url=stack.enter_context(stage.serving()), headers=headers, timeout=None, trust_env=False)
        return partial(interfaces.http, stack.enter_context(client))
    command = [arguments.rust_program]
    if name == "typescript":
        copy = subprocess.check_output([ROOT / "clients/typescript/scripts/build"], text=True).strip()
        command = ["node", f"{copy}/clients/bench/sweep.js"]
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    return partial(interfaces.program, stack.enter_context(process))


def sweep(name: str, arguments: argparse.Namespace, db: psycopg.Connection) -> list[Row]:
    rows: list[Row] = []
    with ExitStack() as stack:
        interface = open_interface(name, arguments, db, stack)
        for case_name, case in CASES.items():
            store(db, case, 1)
            # The rows of the last case would slow down every deletion.
            db.execute("VACUUM")
            if not matches(case_name, ["plain", *arguments.case]) or interface(case, 1) is None:
                continue
            microseconds = [measure(db, interface, case, size, arguments.rounds) for size in SIZES]
            plain = rows[0].microseconds if rows else microseconds
            rows.append(Row(name, case_name, microseconds, microseconds[-1] / plain[-1]))
            print(rows[-1])
    return rows


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/benchmarks/run sweep", description=__doc__)
    parser.add_argument("--interface", nargs="+", default=INTERFACES, choices=INTERFACES)
    parser.add_argument("--case", nargs="+", default=["*"], metavar="GLOB", help="; ".join(CASES))
    parser.add_argument("--rounds", type=int, default=3, help="default: 3")
    parser.add_argument("--rust-program", type=Path, default=Path(stage.VTQ).parent / "examples/sweep")
    arguments = parser.parse_args()
    with stage.database(is_durable=True) as server, psycopg.connect(server.url("drill"), autocommit=True) as db:
        db.execute("""SELECT vtq.set_queue('orders', '{"priorities": [10, 0]}'), vtq.create_queue('others')""")
        db.execute("SELECT vtq.subscribe('orders', 'order')")
        print(f"{'':39}{''.join(f'{size:10}' for size in SIZES)}  ratio growth")
        rows = [row for name in arguments.interface for row in sweep(name, arguments, db)]
    for title, key in (("ratio", lambda row: row.ratio), ("growth", lambda row: row.growth)):
        print(f"\nThe largest {title}:", *sorted(rows, key=key, reverse=True)[:WORST_CT], sep="\n")


if __name__ == "__main__":
    main()
