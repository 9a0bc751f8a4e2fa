"""A worker with a slow import, a connection pool, buffered writes and a health port. jobs.ts has the same jobs."""

import atexit
import os
import signal
import threading
import time
import traceback
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import vtq
from psycopg_pool import ConnectionPool

LISTEN = os.environ["APP_LISTEN"]

app = vtq.App()
buffer: list[int] = []
first_job = threading.Event()
initialized = threading.Event()


def record(event: str, msg_id: int = 0) -> None:
    with open("events", "a") as events:
        events.write(f"{event} {msg_id} {os.getpid()}\n")


class Health(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()


def listen() -> None:
    server = HTTPServer(("127.0.0.1", int(os.environ["APP_PORT"])), Health)
    threading.Thread(target=server.serve_forever, daemon=True).start()


def listen_if_free() -> None:
    try:
        listen()
    except OSError:
        if "VTQ_EXTRA_PROCESS" not in os.environ:
            record("conflict")


def listen_late() -> None:
    first_job.wait(1)
    try:
        listen()
    except OSError:
        traceback.print_exc()
        os._exit(1)
    initialized.set()


def flush(*_: object) -> None:
    while buffer:
        record("flush", buffer.pop())


def begin(ctx: vtq.Context) -> None:
    """Every job outlasts the initialization, so that a late conflict interrupts it on a machine of any speed."""
    record("start", ctx.msg_id)
    first_job.set()
    if LISTEN == "late-port":
        initialized.wait()


def finish(ctx: vtq.Context) -> None:
    with pool.connection() as connection:
        connection.execute("SELECT 1")
    record("end", ctx.msg_id)


@app.on_shutdown
def close() -> None:
    pool.close()


@app.job
def short(ctx: vtq.Context) -> None:
    begin(ctx)
    finish(ctx)


@app.job
def ingest(ctx: vtq.Context) -> None:
    begin(ctx)
    buffer.append(ctx.msg_id)
    finish(ctx)


@app.job
def long(ctx: vtq.Context) -> None:
    begin(ctx)
    while Path("hold").exists():
        time.sleep(0.1)
    time.sleep(0.5)
    finish(ctx)


@app.job
def hang(ctx: vtq.Context) -> None:
    begin(ctx)
    threading.Event().wait()


@app.job
def crash(ctx: vtq.Context) -> None:
    begin(ctx)
    time.sleep(0.2)
    os.kill(os.getpid(), signal.SIGKILL)


record("import")
time.sleep(1)
if LISTEN == "port":
    listen()
elif LISTEN == "optional-port":
    listen_if_free()
elif LISTEN == "late-port":
    threading.Thread(target=listen_late, daemon=True).start()
pool = ConnectionPool(os.environ["DATABASE_URL"], min_size=1, max_size=2, open=True)
signal.signal(signal.SIGTERM, flush)
atexit.register(flush)
