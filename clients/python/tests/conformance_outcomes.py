"""The Python workers for the table of outcomes in tests/conformance."""

import asyncio
import os
import time
from pathlib import Path

import vtq

functions = vtq.App()
coroutines = vtq.App()


def end(path, ending):
    path.with_suffix(".ended").touch()
    if ending == "deferral":
        raise vtq.Defer(3600)
    if ending == "error":
        raise ConnectionResetError("connection reset by peer")
    if ending == "delay":
        raise vtq.RetryAfter(3600)
    if ending == "crash":
        os._exit(70)


@functions.job(queue="outcomes", kind="job")
def function(ctx: vtq.Context, path: Path, ending: str, watches: bool):
    # A check that answers no has no effect.
    ctx.raise_if_cancelled()
    path.with_suffix(".started").write_text(str(os.getpid()))
    while not path.with_suffix(".end").exists():
        if watches and ctx.cancelled:
            path.with_suffix(".cancelled").touch()
        time.sleep(0.02)
    end(path, ending)


@coroutines.job(queue="outcomes", kind="job")
async def coroutine(path: Path, ending: str, watches: bool):
    path.with_suffix(".started").write_text(str(os.getpid()))
    while not path.with_suffix(".end").exists():
        try:
            await asyncio.sleep(0.02)
        except asyncio.CancelledError:
            path.with_suffix(".cancelled").touch()
    end(path, ending)
