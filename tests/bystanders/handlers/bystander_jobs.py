"""The jobs of pipe.sh for the Python worker command."""

import fcntl
import os
import time
from pathlib import Path

import vtq

WORKER = os.environ["APP_WORKER"]
if Path(f"broken-{WORKER}").exists():
    raise RuntimeError("the application is broken")

app = vtq.App()


def run(name: str) -> None:
    with open("starts", "a") as starts:
        starts.write(f"{name} {WORKER} {time.time()}\n")
    if not name.startswith("short-"):
        with open("hold") as hold:
            fcntl.flock(hold, fcntl.LOCK_SH)


@app.job(queue="busy")
def busy(name: str) -> None:
    run(name)


@app.job(queue="quiet")
def quiet(name: str) -> None:
    run(name)


Path(f"pid-{WORKER}").write_text(str(os.getpid()))
