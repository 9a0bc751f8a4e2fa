"""The benchmark participant for jobs with ten empty steps in Absurd. HANDLER selects threads or coroutines.

Each slot has a separate client, because the slots of one client would share its connection.
"""

import asyncio
import os
import threading
from typing import Any

import participant
import psycopg
import uvloop
from absurd_sdk import Absurd, AsyncAbsurd, AsyncTaskContext, TaskContext


async def nothing() -> None:
    pass


async def coroutine(params: Any, ctx: AsyncTaskContext) -> None:
    participant.count(params["n"])
    for step in range(10):
        await ctx.step(f"step {step}", nothing)


def thread(params: Any, ctx: TaskContext) -> None:
    participant.count(params["n"])
    for step in range(10):
        ctx.step(f"step {step}", lambda: None)


def send() -> None:
    from absurdctl import BUNDLED_SCHEMA_SQL

    with psycopg.connect(participant.url) as conn:
        conn.execute(BUNDLED_SCHEMA_SQL)
        client = Absurd(conn, "bench")
        client.create_queue()
        for n in range(participant.total):
            client.spawn("steps", {"n": n}, queue="bench")


def work_in_thread() -> None:
    client = Absurd(participant.url, "bench")
    client.register_task("steps")(thread)
    client.start_worker()


async def work_on_loop() -> None:
    clients = [AsyncAbsurd(participant.url, "bench") for _ in range(participant.slots)]
    for client in clients:
        client.register_task("steps")(coroutine)
    await asyncio.gather(*(client.start_worker() for client in clients))


if participant.command(__name__) == "sql":
    print("""SELECT absurd.spawn_task('bench', 'steps', '{"n": -1}')""")
    print("SELECT count(*) FROM absurd.t_bench WHERE state <> 'completed'")
elif participant.command(__name__) == "send":
    send()
elif os.environ["HANDLER"] == "coroutine":
    uvloop.run(work_on_loop())
else:
    slots = [threading.Thread(target=work_in_thread) for _ in range(participant.slots)]
    for slot in slots:
        slot.start()
    slots[0].join()
