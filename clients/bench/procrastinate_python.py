"""The benchmark participant for Procrastinate. run.js describes its commands."""

import itertools
import os
import sys

import procrastinate

app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=os.environ.get("DATABASE_URL", "")))
counter = itertools.count(1)


@app.task(name="empty", queue="bench")
async def empty(n: int) -> None:
    if n < 0:
        print("ping", flush=True)
    elif (count := next(counter)) in (1, total):
        print("first" if count == 1 else "last", flush=True)


command, total = sys.argv[1], int(os.environ["JOBS"])
if command == "fill":
    with app.open():
        app.schema_manager.apply_schema()
        empty.batch_defer(*({"n": n} for n in range(total)))
elif command == "work":
    # Procrastinate's settings for throughput are a coroutine handler and a concurrency above its default of 1.
    app.run_worker(concurrency=30)
else:
    print("""INSERT INTO procrastinate_jobs (queue_name, task_name, args) VALUES ('bench', 'empty', '{"n": -1}')""")
    print("SELECT count(*) FROM procrastinate_jobs WHERE status IN ('todo', 'doing')")
