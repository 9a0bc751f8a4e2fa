"""The benchmark participant for PgQueuer, with asyncpg and uvloop as in its own benchmark."""

import asyncio
import json
import signal

import asyncpg
import participant
import uvloop
from pgqueuer import AsyncpgDriver, Job, Queries, QueueManager


async def send() -> None:
    conn = await asyncpg.connect(participant.url)
    queries = Queries(AsyncpgDriver(conn))
    await queries.install()
    await participant.send(
        lambda payload: queries.enqueue("empty", json.dumps(payload).encode()),
        lambda batch: queries.enqueue(["empty"] * len(batch), [json.dumps(p).encode() for p in batch], [0] * len(batch)),
    )
    await conn.close()


async def work() -> None:
    manager = QueueManager(Queries(AsyncpgDriver(await asyncpg.connect(participant.url))))

    @manager.entrypoint("empty")
    async def empty(job: Job) -> None:
        participant.count(json.loads(job.payload)["n"])
        if participant.sleep_seconds:
            await asyncio.sleep(participant.sleep_seconds)

    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, manager.shutdown.set)
    # This is the largest batch that it allows.
    await manager.run(batch_size=participant.slots // 2, max_concurrent_tasks=participant.slots)


if participant.command(__name__) == "sql":
    print("""INSERT INTO pgqueuer (priority, entrypoint, payload, status) VALUES (0, 'empty', '{"n": -1}', 'queued')""")
    print("SELECT count(*) FROM pgqueuer")
else:
    uvloop.run(send() if participant.command(__name__) == "send" else work())
