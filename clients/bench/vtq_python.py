"""The benchmark participant for vtq's Python package. run.js describes its commands."""

import itertools
import os
import sys

import vtq

app = vtq.App()
counter = itertools.count(1)
total = int(os.environ["JOBS"])


@app.job(queue="bench")
async def empty(n: int) -> None:
    if n < 0:
        print("ping", flush=True)
    elif (count := next(counter)) in (1, total):
        print("first" if count == 1 else "last", flush=True)


@app.job(queue="bench")
def compute(n: int) -> None:
    # Several processes cannot share a counter.
    if n in (0, total - 1):
        print("last" if n else "first", flush=True)
    sum(number * number for number in range(200_000))


command = sys.argv[1] if __name__ == "__main__" else None
if command == "fill":
    import psycopg

    app.migrate()
    with psycopg.connect(os.environ["DATABASE_URL"]) as conn:
        vtq.enqueue_batch(conn, map((compute if os.environ.get("COMPUTE") else empty).prepare, range(total)))
elif command == "sql":
    print("""SELECT vtq.send('bench', '{"n": -1}', '{"vtq_kind": "empty"}')""")
    print("SELECT count(*) FROM vtq.bench")
