"""The Python worker of the conformance suite in tests/conformance."""

import asyncio
import json
import os
import sys
import time
from pathlib import Path

import psycopg
import step_programs

import vtq
import vtq.testing

QUEUE = "conformance"
QUICK_RETRY = vtq.Backoff(kind="fixed", base=0.1)

app = vtq.App()


class Flaky(Exception):
    pass


def record(event, ctx, **fields):
    line = {"event": event, "kind": ctx.kind, "msg_id": str(ctx.msg_id), "attempt": ctx.attempt, **fields}
    line["pid"] = os.getpid()
    os.write(1, f"{json.dumps(line)}\n".encode())


@app.middleware
def record_start(ctx):
    record("started", ctx)
    yield


@app.job(queue=QUEUE)
def echo(ctx: vtq.Context, **payload):
    record("finished", ctx, payload=json.dumps(payload))


@app.job(queue=QUEUE, schedule="* * * * * *" if os.environ.get("CONFORMANCE_SCHEDULE") == "1" else None)
def tick(ctx: vtq.Context):
    record("finished", ctx)


@app.job(queue=QUEUE, max_attempts=3, backoff=QUICK_RETRY)
def flaky(ctx: vtq.Context, failures: int):
    if ctx.attempt <= failures:
        raise Flaky("try again")
    record("finished", ctx)


@app.job(queue=QUEUE)
def permanent():
    raise vtq.PermanentError("no such order")


@app.job(queue=QUEUE)
def later(ctx: vtq.Context):
    if ctx.attempt == 1:
        raise vtq.RetryAfter(3600)
    record("finished", ctx)


@app.job(queue=QUEUE)
def defer():
    raise vtq.Defer(3600)


@app.job(queue=QUEUE)
async def block(ctx: vtq.Context, until: Path):
    while not until.exists():
        time.sleep(0.02)  # noqa: ASYNC251
    record("finished", ctx)


@app.job(queue=QUEUE)
async def wait(ctx: vtq.Context, until: Path):
    try:
        while not until.exists():
            await asyncio.sleep(0.02)
    except asyncio.CancelledError:
        record("cancelled", ctx)
        raise
    record("finished", ctx)


@app.job(queue=QUEUE, keep_result=True)
def reply(ctx: vtq.Context, value):
    record("finished", ctx)
    return value


@app.job(queue=QUEUE)
async def progress(ctx: vtq.Context, until: Path):
    ctx.report_progress(40, "resizing")
    await wait(ctx, until)


@app.job(queue=QUEUE, timeout=0.5, max_attempts=1)
async def slow(ctx: vtq.Context, until: Path):
    await wait(ctx, until)


@app.job(queue=QUEUE, max_attempts=2, backoff=QUICK_RETRY)
def atomic(ctx: vtq.Context):
    with psycopg.connect(os.environ["DATABASE_URL"]) as conn:
        conn.execute("INSERT INTO effect (attempt) VALUES (%s)", [ctx.attempt])
        ctx.complete(conn)
        if ctx.attempt == 1:
            raise Flaky("try again")
    record("finished", ctx)


@app.job(queue=QUEUE)
def script(ctx: vtq.Context, actions: list) -> list:
    values = []
    for action in actions:
        try:
            values.append(act(ctx, action, action["name"], action["seconds"]))
        except BaseException:
            if not action.get("catch"):
                raise
            values.append("caught")
    return values


def act(ctx, action, name, seconds):
    match action["do"]:
        case "step":
            return ctx.step(name, lambda: ctx.read_ct)
        case "nested":
            return ctx.step(name, lambda: ctx.step("inner", lambda: 0))
        case "transaction":
            with psycopg.connect(os.environ["DATABASE_URL"]) as conn:
                insert = "INSERT INTO effect (attempt) VALUES (%s) RETURNING attempt"
                return ctx.step(name, lambda: conn.execute(insert, [ctx.read_ct]).fetchone()[0], conn=conn)
        case "sleep":
            return ctx.sleep(name, seconds)
        case "wait":
            return ctx.wait(name, seconds)
        case "any":
            return ctx.wait_any(name, action["among"], seconds)
        case "call":
            return ctx.call(name, [script.prepare(actions) for actions in action["children"]])
        case "fail_first" if ctx.read_ct == 1:
            raise Flaky("try again")
        case "die_first" if ctx.read_ct == 1:
            raise vtq.PermanentError("no such order")


program = step_programs.define(app)


def take_key(ctx, key_file):
    if key_file:
        if key_file.exists() and Path("/proc", key_file.read_text() or "none").exists():
            record("overlap", ctx)
        key_file.write_text(str(os.getpid()))


@app.job(queue=QUEUE)
def good(ctx: vtq.Context, key_file: Path | None):
    take_key(ctx, key_file)
    time.sleep(0.002)
    if key_file:
        key_file.unlink()


@app.job(queue=QUEUE)
def sleep_forever(ctx: vtq.Context, key_file: Path | None):
    take_key(ctx, key_file)
    time.sleep(3600)


@app.job(queue=QUEUE)
def spin_forever(ctx: vtq.Context, key_file: Path | None):
    take_key(ctx, key_file)
    while True:
        pass


@app.job(queue=QUEUE)
def crash(ctx: vtq.Context, key_file: Path | None):
    take_key(ctx, key_file)
    os._exit(70)


match sys.argv[1:]:
    case _ if __name__ != "__main__":
        pass
    case ["migrate"]:
        app.migrate()
    case ["send", kind, payload, "commit" | "rollback" as end]:
        with psycopg.connect(os.environ["DATABASE_URL"]) as conn, conn.transaction(force_rollback=end == "rollback"):
            print(globals()[kind].enqueue(conn, **json.loads(payload)))
    case ["work"]:
        app.run(concurrency=4, drain_timeout=60, grace=1)
    case ["inline"]:
        with psycopg.connect(os.environ["DATABASE_URL"]) as conn, conn.transaction():
            vtq.testing.run_jobs(conn, app, skip_delays=True)
    case ["memory", cases]:
        step_programs.run_in_memory(program, cases)
    case _:
        sys.exit("usage: conformance.py migrate | send KIND PAYLOAD commit|rollback | work | inline | memory FILE")
