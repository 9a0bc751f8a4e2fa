"""The benchmark participant for Procrastinate."""

import asyncio
from typing import Any

import participant
import procrastinate

app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=participant.url))


@app.task(name="empty", queue="bench")
async def empty(n: int, event: dict[str, Any] | None = None) -> None:
    participant.count(n)


async def send() -> None:
    async with app.open_async():
        await app.schema_manager.apply_schema_async()
        await participant.send(lambda payload: empty.defer_async(**payload), lambda batch: empty.batch_defer_async(*batch))


if participant.command(__name__) == "send":
    asyncio.run(send())
elif participant.command(__name__) == "work":
    app.run_worker(concurrency=participant.slots)
else:
    print("""INSERT INTO procrastinate_jobs (queue_name, task_name, args) VALUES ('bench', 'empty', '{"n": -1}')""")
    print("SELECT count(*) FROM procrastinate_jobs WHERE status IN ('todo', 'doing')")
