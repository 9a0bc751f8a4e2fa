"""The handler processes of `python -m vtq start`. The conformance suite covers threads that hang, and crashes."""

import os
import signal
import time

import pytest
from conftest import finish, rows, send, wait_until

JOBS = """
import asyncio, os, re, subprocess, sys, time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
import vtq

app = vtq.App()
kept = []

def say(*words):
    os.write(1, (" ".join(map(str, words)) + "\\n").encode())

@app.job
def pid(megabytes: int = 0):
    kept.append(b"x" * (megabytes << 20))
    say(os.getpid())

@app.job
def wait(ctx: vtq.Context):
    say("started", os.getpid())
    while not Path("finish").exists():
        time.sleep(0.02)

@app.job
async def wait_on_loop(ctx: vtq.Context):
    while not Path("finish").exists():
        await asyncio.sleep(0.02)
    say("attempt", ctx.attempt)

@app.job
def sleep():
    time.sleep(600)

@app.job
async def block_loop():
    await asyncio.sleep(0.2)
    time.sleep(600)

@app.job
async def ignore_cancellation():
    while True:
        try:
            await asyncio.sleep(600)
        except asyncio.CancelledError:
            pass

@app.job
async def abandon_thread():
    await asyncio.to_thread(time.sleep, 600)

@app.job
async def abandon_call():
    await asyncio.get_running_loop().run_in_executor(ThreadPoolExecutor(), time.sleep, 600)

@app.job
async def abandon_call_in_new_default():
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor())
    await asyncio.to_thread(time.sleep, 600)

@app.job
async def abandon_program():
    await (await asyncio.create_subprocess_exec("sleep", "600")).wait()

@app.job
async def abandon_shell():
    await (await asyncio.create_subprocess_shell("sleep 600")).wait()

@app.job
async def kill_program():
    program = await asyncio.create_subprocess_exec("sleep", "600")
    try:
        await program.wait()
    finally:
        program.kill()

@app.job
async def start_shared_program():
    kept.append(await asyncio.create_subprocess_exec("sleep", "600"))

@app.job
def signal_own_group():
    subprocess.run(["sh", "-c", "kill 0; sleep 600"], check=True)

@app.job
def hold_interpreter():
    time.sleep(0.2)
    re.match("(a+)+$", "a" * 100 + "b")

@app.job
def run_subprocess():
    subprocess.run(["sh", "-c", "echo started; while [ ! -e finish ]; do sleep 0.02; done"], check=True)

@app.job
def leave_subprocess():
    subprocess.run(["sleep", "600"])

if __name__ == "__main__":
    app.run()
"""
COMMAND, EMBEDDED = ("-m", "vtq", "start", "jobs"), ("jobs.py",)


@pytest.fixture
def start(url, python, tmp_path):
    (tmp_path / "jobs.py").write_text(JOBS)
    return lambda *flags, how=COMMAND: python(url, *how, *flags, cwd=tmp_path)


def pids(worker):
    stdout, stderr = worker.communicate(timeout=120)
    assert worker.returncode == 0, stderr
    return [int(line.split()[-1]) for line in stdout.splitlines()]


def dead(db):
    return rows(db, "SELECT msg_id, error_class FROM vtq.dlq_list('default')")


def test_a_stuck_job_ends_after_the_other_jobs_of_its_process(start, db, tmp_path):
    send(db, "wait", max_attempts=1)
    stuck = send(db, "sleep", timeout=0.1, max_attempts=1)
    worker = start("--grace", "100ms")
    old_pid = worker.stdout.readline().split()[1]
    wait_until(lambda: dead(db) == [(stuck, "timed_out")])

    send(db, "pid")
    assert worker.stdout.readline().strip() != old_pid
    assert os.path.exists(f"/proc/{old_pid}")
    (tmp_path / "finish").touch()

    wait_until(lambda: not os.path.exists(f"/proc/{old_pid}"))
    worker.terminate()
    assert "2 done, 0 retried, 0 released, 1 dead-lettered" in finish(worker)


@pytest.mark.parametrize(
    "kind", ["block_loop", "ignore_cancellation", "abandon_thread", "hold_interpreter", "leave_subprocess"]
)
def test_only_the_stuck_job_uses_an_attempt(start, db, tmp_path, kind):
    stuck = send(db, kind, timeout=0.5, max_attempts=1)
    send(db, "wait_on_loop", max_attempts=1)
    worker = start("--grace", "100ms")
    while "replacing handler process" not in worker.stderr.readline():
        assert worker.poll() is None

    (tmp_path / "finish").touch()

    wait_until(lambda: rows(db, "SELECT count(*) FROM vtq.find('default')") == [(0,)])
    worker.terminate()
    # This also waits for a subprocess, which has inherited the pipes.
    assert "attempt 1" in finish(worker)
    assert dead(db) == [(stuck, "timed_out")]


@pytest.mark.parametrize("kind", ["abandon_call", "abandon_call_in_new_default", "abandon_program", "abandon_shell"])
def test_a_coroutine_is_stuck_while_its_executor_call_or_subprocess_runs(start, db, kind):
    stuck = send(db, kind, timeout=0.5, max_attempts=1)

    # This also waits for a subprocess, which has inherited the pipes.
    assert "replacing handler process" in finish(start("--once", "--grace", "100ms"))
    assert dead(db) == [(stuck, "timed_out")]


def test_a_subprocess_that_is_killed_or_outlives_a_success_keeps_its_handler_process(start, db):
    send(db, "start_shared_program")
    killed = send(db, "kill_program", timeout=0.2, max_attempts=1)

    output = finish(start("--once", "--grace", "1m"))

    assert "replacing handler process" not in output
    assert "1 done" in output
    assert dead(db) == [(killed, "timed_out")]


def test_a_process_is_replaced_after_max_jobs(start, db):
    for _ in range(5):
        send(db, "pid")

    a, b, c, d, e = pids(start("--once", "--concurrency", "1", "--max-jobs", "2"))

    assert a == b != c == d != e != a


def test_queues_take_turns_if_each_job_needs_a_new_process(url, db, python, tmp_path):
    (tmp_path / "jobs.py").write_text(f"""{JOBS}
app.job(queue="other", kind="other")(lambda: say(0))
""")
    db.execute("""SELECT vtq.create_queue('other'), vtq.send('other', '{}', '{"vtq_kind": "other"}')""")
    for _ in range(3):
        send(db, "pid")

    assert 0 in pids(python(url, *COMMAND, "--once", "--max-jobs", "1", cwd=tmp_path))[:2]


def test_a_process_that_runs_a_hook_gets_a_job_before_one_that_has_a_job(url, db, python, tmp_path):
    (tmp_path / "jobs.py").write_text(f"""{JOBS}
app.job(kind="fail")(lambda: 1 / 0)

@app.on_error
def report(failure):
    say("hook", os.getpid())
    while not Path("finish").exists():
        time.sleep(0.02)
""")
    send(db, "wait")
    worker = python(url, *COMMAND, "--processes", "2", "--concurrency", "2", cwd=tmp_path)
    worker.stdout.readline()
    send(db, "fail", max_attempts=1)
    reporter = worker.stdout.readline().split()[1]

    send(db, "pid")

    assert worker.stdout.readline().strip() == reporter


def test_a_process_is_replaced_above_the_memory_limit(start, db):
    for megabytes in (0, 300, 0):
        send(db, "pid", {"megabytes": megabytes})

    a, b, c = pids(start("--once", "--concurrency", "1", "--max-memory-mb", "250"))

    assert a == b != c


def test_processes_share_the_jobs(start, db, tmp_path):
    for _ in range(4):
        send(db, "wait")
    worker = start("--once", "--processes", "2")

    a, b, c, d = sorted(worker.stdout.readline() for _ in range(4))

    assert a == b != c == d
    (tmp_path / "finish").touch()
    finish(worker)


def test_a_module_that_no_longer_loads_stops_the_worker(start, db, tmp_path):
    send(db, "wait")
    worker = start()
    pid = int(worker.stdout.readline().split()[1])

    (tmp_path / "jobs.py").write_text("import os; os._exit(9)")
    os.kill(pid, signal.SIGKILL)

    assert "failed to start: the handler process exited with code 9" in finish(worker, code=2)


@pytest.mark.parametrize("how", [COMMAND, EMBEDDED])
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGHUP, signal.SIGUSR2])
def test_a_relayed_signal_drains_the_worker(start, db, tmp_path, how, number):
    send(db, "wait")
    worker = start(how=how)
    worker.stdout.readline()

    os.killpg(worker.pid, number)
    time.sleep(0.01)
    worker.send_signal(number)

    while "stopping" not in worker.stderr.readline():
        assert worker.poll() is None
    (tmp_path / "finish").touch()
    finish(worker)
    assert rows(db, "SELECT read_ct FROM vtq.default_archive") == [(1,)]


@pytest.mark.parametrize("how", [COMMAND, EMBEDDED])
def test_ctrl_c_costs_a_job_with_a_subprocess_no_attempt(start, db, tmp_path, how):
    send(db, "run_subprocess", max_attempts=1)
    worker = start(how=how)
    worker.stdout.readline()

    os.killpg(worker.pid, signal.SIGINT)

    (tmp_path / "finish").touch()
    # The command shields the subprocess. An embedded worker shares its process group, and releases the job.
    finish(worker, code=0 if how == COMMAND else 1)
    assert rows(db, "SELECT state, attempts FROM vtq.find('default')") == ([] if how == COMMAND else [("ready", 0)])
    assert dead(db) == []


def test_a_job_that_signals_its_own_process_group_uses_its_attempts(start, db):
    job = send(db, "signal_own_group", max_attempts=1)

    finish(start("--once"))

    assert dead(db) == [(job, "CalledProcessError")]


def test_the_application_keeps_its_signals_its_exit_handlers_and_the_log(url, db, python, tmp_path):
    (tmp_path / "jobs.py").write_text(f"""{JOBS}
import atexit, logging.config, signal
logging.config.dictConfig({{"version": 1, "handlers": {{"h": {{"class": "logging.StreamHandler"}}}}, "root": {{"handlers": ["h"]}}}})
atexit.register(say, "exit")
for number in (signal.SIGHUP, signal.SIGUSR1):
    signal.signal(number, lambda number, _: say("signal", number))
""")
    send(db, "pid")
    worker = python(url, *COMMAND, cwd=tmp_path)
    assert worker.stdout.readline() == "exit\n"
    worker.stdout.readline()

    for number in (signal.SIGHUP, signal.SIGUSR1):
        worker.send_signal(number)
        assert worker.stdout.readline() == f"signal {number.value}\n"

    worker.terminate()
    assert "stopped: 1 done" in finish(worker)


def test_a_replacement_waits_for_a_port_of_the_old_process(url, db, python, tmp_path):
    (tmp_path / "jobs.py").write_text(f"""{JOBS}
import fcntl
fcntl.flock(port := open("port", "w"), fcntl.LOCK_EX | fcntl.LOCK_NB)
""")
    send(db, "wait")
    worker = python(url, *COMMAND, "--max-jobs", "1", cwd=tmp_path)
    for _ in range(2):
        while "cannot replace" not in worker.stderr.readline():
            assert worker.poll() is None

    (tmp_path / "finish").touch()

    send(db, "pid")
    wait_until(lambda: rows(db, "SELECT count(*) FROM vtq.default_archive") == [(2,)])
