"""One bad job, or a missing handler process, harms no other job of `python -m vtq start`."""

import os
import signal
import socket
import time
import urllib.error
import urllib.request

import pytest
from conftest import finish, rows, send, wait_until

JOBS = """
import asyncio, logging, os, socket, sys, time
from pathlib import Path
import vtq

logging.basicConfig(level="INFO")
while Path("slow").exists():
    time.sleep(0.02)
if Path("broken").exists():
    raise ImportError("half deployed")
if Path("port").exists():
    listener = socket.create_server(("127.0.0.1", int(Path("port").read_text())))
app = vtq.App()

def note(name):
    with open(name, "a") as file:
        file.write(f"{os.getpid()}\\n")

@app.job
def short():
    note("short")

@app.job
def long():
    note("long")
    while not Path("finish").exists():
        time.sleep(0.02)

@app.job
def hang():
    note("hang")
    time.sleep(600)

@app.job
def crash():
    os._exit(3)

@app.job
async def long_on_loop():
    note("long_on_loop")
    while not Path("finish").exists():
        await asyncio.sleep(0.02)

@app.job
async def end_loop(how: str):
    loop = asyncio.get_running_loop()
    loop.call_soon({"stop": loop.stop, "exit": sys.exit, "cancel": lambda: [t.cancel() for t in asyncio.all_tasks()]}[how])
    await asyncio.sleep(600)

if not Path("rolled_back").exists():
    @app.job
    def new():
        pass
"""


@pytest.fixture
def start(url, python, tmp_path):
    (tmp_path / "jobs.py").write_text(JOBS)
    return lambda *flags: python(url, "-m", "vtq", "start", "jobs", "--grace", "100ms", *flags, cwd=tmp_path)


@pytest.fixture
def runs(tmp_path):
    """Waits for a number of runs of a kind, and returns their process IDs."""

    def wait(kind, count):
        path = tmp_path / kind
        wait_until(lambda: path.exists() and len(path.read_text().split()) >= count)
        return [int(pid) for pid in path.read_text().split()]

    return wait


def dead(db):
    return rows(db, "SELECT msg_id, error_class FROM vtq.dlq_list('default')")


def is_empty(db):
    return rows(db, "SELECT count(*) FROM vtq.find('default')") == [(0,)]


def is_alive(pid):
    return os.path.exists(f"/proc/{pid}")


def read_until(worker, text):
    while text not in worker.stderr.readline():
        assert worker.poll() is None


def stop(worker, db, tmp_path):
    (tmp_path / "finish").touch()
    wait_until(lambda: is_empty(db))
    worker.terminate()
    return finish(worker)


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def test_suspects_run_in_two_fresh_processes_while_other_jobs_continue(start, db, runs, tmp_path):
    for _ in range(3):
        send(db, "long", max_attempts=1)
    worker = start("--concurrency", "3")

    os.kill(runs("long", 3)[0], signal.SIGKILL)

    runs("long", 5)
    send(db, "short")
    shared = runs("short", 1)
    assert len(runs("long", 5)) == 5
    stop(worker, db, tmp_path)
    assert (len(set(runs("long", 6)[3:] + shared)), dead(db)) == (4, [])


def test_a_job_that_ends_the_event_loop_fails_alone(start, db, runs, tmp_path):
    send(db, "long_on_loop", max_attempts=1)
    worker = start()
    runs("long_on_loop", 1)

    bad = [send(db, "end_loop", {"how": how}, max_attempts=1) for how in ("stop", "exit", "cancel")]

    wait_until(lambda: len(dead(db)) == 3)
    stop(worker, db, tmp_path)
    assert sorted(dead(db)) == [(job, "crashed") for job in bad]


def test_a_process_keeps_working_if_no_other_starts(start, db, runs, tmp_path):
    send(db, "short")
    worker = start("--processes", "2", "--max-jobs", "2")
    runs("short", 1)
    (tmp_path / "broken").touch()
    for _ in range(4):
        send(db, "short")

    read_until(worker, "cannot replace a handler process")

    for _ in range(4):
        send(db, "short")
    assert len(set(runs("short", 9))) <= 2
    stop(worker, db, tmp_path)


def test_a_frozen_worker_uses_no_timeout(start, db, runs, tmp_path):
    send(db, "long", timeout=3, max_attempts=1)
    worker = start()
    pids = [*runs("long", 1), worker.pid]

    for number, seconds in ((signal.SIGSTOP, 4), (signal.SIGCONT, 0.5)):
        for pid in pids:
            os.kill(pid, number)
        time.sleep(seconds)

    stop(worker, db, tmp_path)
    assert dead(db) == []


def test_the_process_of_a_suspect_that_hangs_ends(start, db, runs, tmp_path):
    job = send(db, "hang", timeout=2, max_attempts=1, exclusive_key="k")
    worker = start()

    os.kill(runs("hang", 1)[0], signal.SIGKILL)

    wait_until(lambda: dead(db) == [(job, "timed_out")])
    assert not any(map(is_alive, runs("hang", 1)))
    stop(worker, db, tmp_path)


def test_a_suspect_runs_after_the_other_processes_if_the_module_binds_a_port(start, db, runs, tmp_path):
    (tmp_path / "port").write_text(str(free_port()))
    bad = send(db, "crash", max_attempts=1)
    worker = start()

    wait_until(lambda: dead(db) == [(bad, "crashed")])

    send(db, "short")
    runs("short", 1)
    assert "the others must end first" in stop(worker, db, tmp_path)


def test_a_cancelled_job_that_hangs_is_stopped_before_its_key_is_used(start, db, runs, tmp_path):
    job = send(db, "hang", exclusive_key="k")
    worker = start("--heartbeat", "200ms")
    (hanging,) = runs("hang", 1)

    db.execute("SELECT vtq.cancel('default', %s)", [job])
    send(db, "short", exclusive_key="k")

    assert runs("short", 1) != [hanging]
    assert not is_alive(hanging)
    assert " 0 finished late" in stop(worker, db, tmp_path)


def test_stuck_jobs_give_up_their_slots_and_at_most_three_processes_exist(start, db, runs, tmp_path):
    worker = start("--concurrency", "5")
    for count in range(1, 5):
        send(db, "long", max_attempts=1)
        runs("long", count)
        send(db, "hang", timeout=0.1, max_attempts=1)
        wait_until(lambda count=count: len(dead(db)) == count)

    send(db, "short")

    a, b, c, d = runs("long", 4)
    assert runs("short", 1) == [c] == [d]
    assert len({a, b, c}) == 3
    log = stop(worker, db, tmp_path)
    assert "until a retired one has finished" in log
    assert "5 done" in log
    assert " 0 finished late" in log


def test_a_worker_without_a_process_reads_nothing_and_says_so(start, db, runs, tmp_path):
    port = free_port()

    def readiness():
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            return opener.open(f"http://127.0.0.1:{port}/readyz").read().decode()
        except urllib.error.HTTPError as error:
            return f"{error.code} {error.read().decode()}"

    send(db, "short")
    worker = start("--http", f"127.0.0.1:{port}")
    (pid,) = runs("short", 1)
    wait_until(lambda: is_empty(db))
    (tmp_path / "slow").touch()

    os.kill(pid, signal.SIGKILL)

    wait_until(lambda: readiness() == "503 no handler process is ready\n")
    send(db, "short")
    read_until(worker, "reading is paused")
    assert rows(db, 'SELECT read_ct FROM vtq."default"') == [(0,)]
    (tmp_path / "slow").unlink()
    runs("short", 2)
    assert not readiness().startswith("503")
    stop(worker, db, tmp_path)


def test_a_recycled_process_works_until_its_replacement_brings_other_kinds(start, db, runs, tmp_path):
    send(db, "short")
    worker = start("--max-jobs", "2")
    (old,) = runs("short", 1)
    (tmp_path / "slow").touch()
    (tmp_path / "rolled_back").touch()

    for _ in range(4):
        send(db, "short")
    assert runs("short", 5) == [old] * 5

    (tmp_path / "slow").unlink()
    wait_until(lambda: not is_alive(old))
    job = send(db, "new", max_attempts=1)
    wait_until(lambda: rows(db, f"SELECT outcome FROM vtq.default_attempts WHERE msg_id = {job}") == [("deferred",)])
    db.execute("SELECT vtq.cancel('default', %s)", [job])
    stop(worker, db, tmp_path)
