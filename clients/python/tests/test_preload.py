"""The worker command with `--preload`. The long tests are in the directory `preload`."""

import os
import signal
import subprocess
from pathlib import Path

import pytest
from conftest import finish, rows, send, wait_until

PRELUDE = """
import asyncio, atexit, logging, os, signal, socket, subprocess, sys, threading, time
import vtq

app = vtq.App()
IS_PARENT = "VTQ_SOCKET_FD" in os.environ

def say(*words):
    os.write(1, f"{' '.join(map(str, words))}\\n".encode())
"""


def command(directory: Path, source: str, *flags: str) -> list[str]:
    (directory / "jobs.py").write_text(PRELUDE + source)
    return ["-m", "vtq", "start", "jobs", "--preload", *flags]


@pytest.fixture
def start(url, python, tmp_path):
    return lambda source, *flags: python(url, *command(tmp_path, source, *flags), cwd=tmp_path)


def said(output: str, word: str) -> list[str]:
    return [line.removeprefix(word).strip() for line in output.splitlines() if line.startswith(word)]


def read_pids(worker: subprocess.Popen) -> list[int]:
    line = worker.stdout.readline()
    assert line, worker.stderr.read()
    return list(map(int, line.split()))


def is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except OSError:
        return False


def test_limits_and_crashes_replace_a_process_without_an_import(start, db):
    source = """
say("imported")
leak = []

@app.job
def grow():
    leak.append(b"x" * (200 << 20))
    say("grown", os.getpid())

@app.job
def crash():
    os.kill(os.getpid(), signal.SIGKILL)
"""
    for kind in ("grow", "grow", "crash"):
        send(db, kind, max_attempts=1)

    output = finish(start(source, "--once", "--concurrency=1", "--max-memory-mb=150"))

    first, second = said(output, "grown")
    assert first != second
    assert f"replacing handler process {first}" in output
    assert len(said(output, "imported")) == 2
    assert rows(db, "SELECT headers #>> '{vtq_dead_letter,error_code}' FROM vtq.default_dlq") == [("SIGKILL",)]


def test_no_process_outlives_a_killed_engine(start, db):
    source = """
helper = IS_PARENT and subprocess.Popen(["sleep", "600"])

@app.job
def work():
    say(os.getpid(), os.getppid(), os.getpgrp(), helper.pid, subprocess.Popen(["sleep", "600"]).pid)
    time.sleep(600)
"""
    send(db, "work")
    worker = start(source)
    pids = read_pids(worker)

    os.kill(worker.pid, signal.SIGKILL)

    assert len(set(pids)) == 5
    wait_until(lambda: not any(map(is_running, pids)))


def test_harmless_threads_and_connections_cause_no_warning(start, db):
    source = """
import psycopg, warnings
warnings.filterwarnings("error", ".*fork", DeprecationWarning)
threading.Thread(target=time.sleep, args=[600], daemon=True).start()
server = socket.create_server(("127.0.0.1", 0))
client = socket.create_connection(server.getsockname())
with psycopg.connect(os.environ["DATABASE_URL"]) as closed:
    pass

@app.job
def work():
    say("worked")
"""
    send(db, "work")

    output = finish(start(source, "--once"))

    assert "worked" in output
    assert "--preload" not in output


def test_a_warning_names_what_will_fail(start):
    source = """
import asyncpg, multiprocessing.pool, psycopg2, psycopg_pool
URL = os.environ["DATABASE_URL"]
pool = psycopg_pool.ConnectionPool(URL, min_size=1, open=True)
pool.wait()
atexit.register(pool.close)
threads = multiprocessing.pool.ThreadPool(1)
clients = [psycopg2.connect(URL), asyncio.new_event_loop().run_until_complete(asyncpg.connect(URL))]

@app.job
def work(): ...
"""
    output = finish(start(source, "--once"))

    assert "multiprocessing.pool.Pool and psycopg_pool.ConnectionPool" in output
    assert "psycopg.Connection, psycopg2.extensions.connection, asyncpg.Connection" in output
