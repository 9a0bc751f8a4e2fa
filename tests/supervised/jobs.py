"""The Python application of chaos.py. jobs.mjs has the same jobs."""

import asyncio
import os
import re
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import vtq

time.sleep(float(Path("import-seconds").read_text()))

app = vtq.App()
events = os.open("events", os.O_WRONLY | os.O_APPEND)
leaked: list[bytes] = []


def is_alive(pid: str) -> bool:
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] not in "ZX"
    return False


@contextmanager
def recorded(ctx: vtq.Context, key: str | None) -> Iterator[None]:
    """Records the start and the end of a handler, and whether another handler still has its key."""

    def record(event: str) -> None:
        os.write(events, f"{event} {ctx.msg_id} {os.getpid()}\n".encode())

    holder = Path(f"key-{key}")
    if key:
        with suppress(FileNotFoundError):
            if (pid := holder.read_text()) and is_alive(pid):
                record("overlap")
        holder.write_text(str(os.getpid()))
    record("start")
    try:
        yield
        record("end")
    finally:
        if key:
            holder.unlink(missing_ok=True)


@app.job
async def wait(ctx: vtq.Context, seconds: float, key: str | None) -> None:
    with recorded(ctx, key):
        await asyncio.sleep(seconds)


@app.job
def work(ctx: vtq.Context, seconds: float, key: str | None) -> None:
    with recorded(ctx, key):
        time.sleep(seconds)


@app.job
async def wait_for_gate(ctx: vtq.Context, seconds: float, key: str | None) -> None:
    with recorded(ctx, key):
        while not Path("gate").exists():
            await asyncio.sleep(seconds)


@app.job
def leak(ctx: vtq.Context, seconds: float, key: str | None) -> None:
    with recorded(ctx, key):
        leaked.append(b"x" * (int(os.environ["LEAK_MB"]) << 20))


@app.job
def crash_later(ctx: vtq.Context, seconds: float, key: str | None) -> None:
    with recorded(ctx, key):
        threading.Timer(seconds, os._exit, [1]).start()


@app.job
async def crash(ctx: vtq.Context, seconds: float, key: str | None) -> None:
    with recorded(ctx, key):
        await asyncio.sleep(seconds)
        os.kill(os.getpid(), signal.SIGKILL)


@app.job
def hang(ctx: vtq.Context, seconds: float, key: str | None) -> None:
    with recorded(ctx, key):
        threading.Event().wait()


@app.job
async def spin(ctx: vtq.Context, seconds: float, key: str | None) -> None:
    with recorded(ctx, key):
        await asyncio.sleep(seconds)
        while True:
            pass


@app.job
def hold_interpreter(ctx: vtq.Context, seconds: float, key: str | None) -> None:
    with recorded(ctx, key):
        re.match("(a+)+$", "a" * 100 + "b")
