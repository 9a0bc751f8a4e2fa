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
import asyncio, logging, os, socket, sys, threading, time
from pathlib import Path
import vtq

logging.basicConfig(level="INFO")
while Path("slow").exists():
    time.sleep(0.02)
if Path("broken").exists():
    raise ImportError("half deployed")
app = vtq.App()

def listen():
    global listener
    listener = socket.create_server(("127.0.0.1", int(Path("port").read_text())))

def listen_or_exit_later():
    time.sleep(0.3)
    try:
        listen()
    except OSError:
        os._exit(1)

match Path("server").read_text() if Path("server").exists() else None:
    case "import":
        listen()
    case "optional" if not os.environ.get("VTQ_EXTRA_PROCESS"):
        listen()
    case "thread":
        threading.Thread(target=listen).start()
    case "late":
        app.on_startup(threading.Thread(target=listen_or_exit_later).start)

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
    note("crash")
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


def serve(tmp_path, how):
    """Makes the application listen on a port. Returns a function that tells whether the port is open."""
    port = free_port()
    (tmp_path / "port").write_text(str(port))
    (tmp_path / "server").write_text(how)

    def is_open():
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", port)) == 0

    return is_open


def kill(runs, kind, *counts):
    """Kills the process of each of these runs."""
    for count in counts:
        os.kill(runs(kind, count)[count - 1], signal.SIGKILL)


def test_after_one_crash_all_jobs_run_again_in_one_process(start, db, runs, tmp_path):
    for _ in range(5):
        send(db, "long", max_attempts=1)
    worker = start()

    kill(runs, "long", 5)

    assert len(set(runs("long", 10))) == 2
    stop(worker, db, tmp_path)
    assert dead(db) == []


def test_suspects_take_turns_in_two_extra_processes_while_other_jobs_continue(start, db, runs, tmp_path):
    for _ in range(6):
        send(db, "long", max_attempts=1)
    worker = start()

    kill(runs, "long", 6, 12)

    runs("long", 14)
    send(db, "short")
    shared = runs("short", 1)
    assert len(runs("long", 14)) == 14
    stop(worker, db, tmp_path)
    assert (len(set(runs("long", 18)[12:] + shared)), dead(db)) == (3, [])


def test_a_crash_is_charged_only_to_the_first_job_of_an_extra_process(start, db, runs, tmp_path):
    send(db, "short")
    bad = send(db, "crash", max_attempts=2)
    db.execute('UPDATE vtq."default" SET is_suspect = true, crash_ct = 2')

    worker = start("--concurrency", "1")

    wait_until(lambda: dead(db) == [(bad, "crashed")])
    stop(worker, db, tmp_path)
    assert runs("crash", 3)[:1] == runs("short", 1)
    history = rows(db, "SELECT outcome FROM vtq.attempts('default', %s)", bad)
    assert history == [("released",), ("failed",), ("failed",)]


def test_only_one_suspect_for_each_slot_waits_in_the_worker(start, db, runs, tmp_path):
    for _ in range(9):
        send(db, "long", max_attempts=1)
    db.execute('UPDATE vtq."default" SET is_suspect = true, crash_ct = 2')
    send(db, "short")

    worker = start("--concurrency", "3")

    runs("short", 1)
    wait_until(lambda: rows(db, "SELECT in_flight, delayed FROM vtq.metrics('default')") == [(5, 4)])
    wait_until(lambda: rows(db, "SELECT state FROM vtq.health('default')") == [("failing",)])
    (tmp_path / "finish").touch()
    runs("long", 5)
    db.execute("SELECT vtq.run_now('default', msg_id) FROM vtq.find('default') WHERE state = 'delayed'")
    stop(worker, db, tmp_path)
    assert (len(runs("long", 9)), dead(db)) == (9, [])


def test_a_worker_that_runs_once_leaves_no_suspect_behind(start, db):
    for _ in range(9):
        send(db, "short")
    db.execute('UPDATE vtq."default" SET is_suspect = true, crash_ct = 2')

    assert "9 done" in finish(start("--once", "--concurrency", "3"))


def test_deployments_that_end_in_a_kill_make_no_suspect(start, db, runs, tmp_path):
    send(db, "long")
    for count in (1, 2):
        worker = start()
        runs("long", count)
        worker.terminate()
        wait_until(lambda: rows(db, 'SELECT 1 FROM vtq."default" WHERE stopped_read_ct = read_ct'))
        worker.kill()
        finish(worker, code=-signal.SIGKILL)
        db.execute('UPDATE vtq."default" SET vt = now()')

    worker = start()

    pid = runs("long", 3)[-1]
    send(db, "short")
    assert runs("short", 1) == [pid]
    stop(worker, db, tmp_path)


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

    kill(runs, "hang", 1, 2)

    wait_until(lambda: dead(db) == [(job, "timed_out")])
    assert not any(map(is_alive, runs("hang", 1)))
    stop(worker, db, tmp_path)


def test_a_suspect_runs_after_the_other_processes_if_the_module_binds_a_port(start, db, runs, tmp_path):
    serve(tmp_path, "import")
    bad = send(db, "crash", max_attempts=1)
    worker = start()

    wait_until(lambda: dead(db) == [(bad, "crashed")])

    send(db, "short")
    runs("short", 1)
    assert "the others must end first" in stop(worker, db, tmp_path)


def test_a_conflict_after_the_import_is_charged_to_no_job(start, db, runs, tmp_path):
    is_open = serve(tmp_path, "late")
    send(db, "long", max_attempts=1)
    worker = start()

    kill(runs, "long", 1, 2)

    # The normal and the extra process race for the port, and either can lose.
    read_until(worker, "another handler process has bound tcp:")
    (tmp_path / "finish").touch()
    send(db, "short")
    runs("short", 1)
    wait_until(is_open)
    stop(worker, db, tmp_path)
    assert dead(db) == []


def test_a_crash_soon_after_a_survived_conflict_costs_no_process(start, db, runs, tmp_path):
    serve(tmp_path, "thread")
    for _ in range(2):
        send(db, "crash", max_attempts=1)
    worker = start("--processes", "2", "--concurrency", "2")
    wait_until(lambda: len(dead(db)) == 2)

    send(db, "long")
    send(db, "long")

    assert len(set(runs("long", 2))) == 2
    assert "running fewer" not in stop(worker, db, tmp_path)


def test_a_worker_says_that_a_port_leaves_it_fewer_processes(start, db, runs, tmp_path):
    serve(tmp_path, "late")
    worker = start("--processes", "2")

    read_until(worker, "running fewer than --processes: only one process can bind tcp:")

    send(db, "short")
    runs("short", 1)
    stop(worker, db, tmp_path)


def test_jobs_wait_while_another_program_has_the_port(start, db, tmp_path):
    serve(tmp_path, "late")
    job = send(db, "long", max_attempts=1)
    with socket.create_server(("127.0.0.1", int((tmp_path / "port").read_text()))):
        worker = start()

        read_until(worker, "another program has bound tcp:")

    stop(worker, db, tmp_path)
    assert rows(db, "SELECT msg_id, read_ct <= 2 FROM vtq.default_archive") == [(job, True)]


@pytest.mark.parametrize("how", ["optional", "thread"])
def test_an_extra_process_that_needs_no_port_runs_beside_the_others(start, db, tmp_path, how):
    serve(tmp_path, how)
    bad = send(db, "crash", max_attempts=1)
    worker = start()

    wait_until(lambda: dead(db) == [(bad, "crashed")])

    assert "must end first" not in stop(worker, db, tmp_path)


def test_a_port_that_a_replacement_could_not_bind_opens_again(start, db, runs, tmp_path):
    is_open = serve(tmp_path, "thread")
    worker = start("--max-jobs", "2")
    send(db, "short")
    send(db, "short")

    read_until(worker, "which is now free")

    wait_until(is_open)
    assert not is_alive(runs("short", 2)[0])
    assert "replacing" not in stop(worker, db, tmp_path)


def test_a_stuck_job_is_retried_only_after_its_process_has_ended(start, db, runs, tmp_path):
    send(db, "long")
    job = send(db, "hang", timeout=0.1, max_attempts=2)
    worker = start("--concurrency", "2")
    (first,) = runs("hang", 1)
    read_until(worker, "replacing handler process")

    send(db, "short")

    runs("short", 1)
    assert rows(db, "SELECT outcome FROM vtq.attempts('default', %s)", job) == []
    (tmp_path / "finish").touch()
    runs("hang", 2)
    assert not is_alive(first)
    stop(worker, db, tmp_path)
    assert rows(db, "SELECT outcome FROM vtq.attempts('default', %s)", job) == [("timed_out",)] * 2


def test_with_max_jobs_1_each_slot_gets_a_new_process_and_no_job_waits_for_one(start, db, runs, tmp_path):
    for _ in range(5):
        send(db, "long")

    worker = start("--max-jobs", "1", "--concurrency", "4")

    runs("long", 4)
    log = stop(worker, db, tmp_path)
    assert len(set(runs("long", 5))) == 5
    assert "5 done, 0 retried, 0 released" in log
    assert "reading is paused" not in log


def test_with_a_process_for_each_slot_none_gets_a_second_job(start, db, runs, tmp_path):
    send(db, "long")
    send(db, "long")
    worker = start("--processes", "2", "--concurrency", "2")
    runs("long", 2)

    kill(runs, "long", 1)

    assert len(set(runs("long", 3))) == 3
    assert "2 done, 0 retried, 1 released" in stop(worker, db, tmp_path)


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
            with error:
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
