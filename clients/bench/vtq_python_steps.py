"""The benchmark participant for jobs with ten empty steps in vtq's Python package. HANDLER names the job that it sends."""

import os

import participant
import vtq

app = vtq.App()


async def nothing() -> None:
    pass


@app.job(queue="bench")
async def coroutine(ctx: vtq.Context, n: int) -> None:
    participant.count(n)
    for step in range(10):
        await ctx.astep(f"step {step}", nothing)


@app.job(queue="bench")
def thread(ctx: vtq.Context, n: int) -> None:
    participant.count(n)
    for step in range(10):
        ctx.step(f"step {step}", lambda: None)


job = globals()[os.environ.get("HANDLER", "coroutine")]
if participant.command(__name__) == "send":
    import psycopg

    app.migrate()
    with psycopg.connect(participant.url) as conn:
        vtq.enqueue_batch(conn, map(job.prepare, range(participant.total)))
elif participant.command(__name__) == "sql":
    print(f"""SELECT vtq.send('bench', '{{"n": -1}}', '{{"vtq_kind": "{job.kind}"}}')""")
    print("SELECT count(*) FROM vtq.bench")
