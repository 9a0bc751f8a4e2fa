"""The benchmark participant for vtq's Python package. HANDLER names the job that it sends."""

import asyncio
import os
import time
from typing import Any

import participant
import vtq

app = vtq.App()


@app.job(queue="bench")
async def coroutine(n: int, event: dict[str, Any] | None = None) -> None:
    participant.count(n)
    if participant.sleep_seconds:
        await asyncio.sleep(participant.sleep_seconds)


@app.job(queue="bench")
def thread(n: int, event: dict[str, Any] | None = None) -> None:
    participant.count(n)
    if participant.sleep_seconds:
        time.sleep(participant.sleep_seconds)


@app.job(queue="bench")
def compute(n: int) -> None:
    # Several processes cannot share a counter.
    if n in (0, participant.total - 1):
        print("last" if n else "first", flush=True)
    sum(number * number for number in range(200_000))


async def send() -> None:
    import asyncpg

    conn = await asyncpg.connect(participant.url)
    await participant.send(
        lambda payload: job.aenqueue(conn, **payload),
        lambda payloads: vtq.aenqueue_batch(conn, [job.prepare(**payload) for payload in payloads]),
    )
    await conn.close()


job = globals()[os.environ.get("HANDLER", "coroutine")]
if participant.command(__name__) == "send":
    import uvloop

    app.migrate()
    uvloop.run(send())
elif participant.command(__name__) == "sql":
    print(f"""SELECT vtq.send('bench', '{{"n": -1}}', '{{"vtq_kind": "{job.kind}"}}')""")
    print("SELECT count(*) FROM vtq.bench")
