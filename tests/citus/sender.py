"""sender.py sql|python: writes rows and enqueues their jobs, until its standard input closes.

Every third transaction rolls back. It prints each outcome. The groups change, so that a join finds unused keys.
"""

import itertools
import os
import random
import re
import select
import sys
from typing import Any

import psycopg
import vtq
from psycopg.types.json import Jsonb

app = vtq.App()


@app.job(queue="orders")
def ship(group: str, number: int) -> None: ...


@app.job(queue="once")
def greet() -> None: ...


def with_python(conn: psycopg.Connection[Any], groups: list[str], number: int, customer: str) -> None:
    for group in groups:
        ship.using(group_key=group).enqueue(conn, group, number)
    greet.using(unique_key=customer).enqueue(conn)


def with_sql(conn: psycopg.Connection[Any], groups: list[str], number: int, customer: str) -> None:
    jobs = [{"payload": {"group": group, "number": number}, "group_key": group} for group in groups]
    conn.execute("""SELECT vtq.enqueue(%s, '{"queue": "orders"}')""", [Jsonb(jobs)])
    conn.execute("SELECT vtq.send('once', '{}', unique_key => %s)", [customer])


def main(name: str) -> None:
    enqueue = {"sql": with_sql, "python": with_python}[name]
    conn = None
    for number in itertools.count():
        pause = 0.02
        groups = [f"{name} {number // 40} {(number + offset) % 4}" for offset in range(2)]
        try:
            conn = conn or psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)
            with conn.transaction(force_rollback=number % 3 == 0):
                for group in groups:
                    conn.execute("INSERT INTO purchase VALUES (%s, %s)", [group, number])
                enqueue(conn, groups, number, f"customer {random.randrange(number + 1)}")
            print("rolled back" if number % 3 == 0 else "committed", flush=True)
        except psycopg.Error as error:
            print(re.sub(r"\d+", "N", error.diag.message_primary or "disconnected")[:60], flush=True)
            conn, pause = None if conn is None or conn.closed else conn, 0.2
        if select.select([sys.stdin], [], [], pause)[0]:
            return


if __name__ == "__main__":
    main(sys.argv[1])
