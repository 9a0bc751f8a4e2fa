"""How the worker command ends its processes, and what it records about a hang or a crash."""

import pytest
from conftest import finish, rows, send

PRELUDE = """
import asyncio, atexit, ctypes, os, resource, signal, socket, sys, time
import vtq

app = vtq.App()
"""


@pytest.fixture
def run_once(url, db, python, tmp_path):
    """Runs the job `work` of a module with the worker command, and returns the output."""

    def run(source, *flags, timeout=None):
        (tmp_path / "jobs.py").write_text(PRELUDE + source)
        send(db, "work", max_attempts=1, timeout=timeout)
        return finish(python(url, "-m", "vtq", "start", "jobs", "--once", *flags, cwd=tmp_path))

    return run


def dead_letter(db):
    ((headers,),) = rows(db, "SELECT headers::text FROM vtq.default_dlq")
    return headers


def test_the_dead_letter_of_a_stuck_function_has_its_stack(run_once, db):
    source = """
def call_the_bank():
    time.sleep(600)

@app.job
def work():
    call_the_bank()
"""
    run_once(source, "--grace=1s", timeout=0.3)

    assert '"timed_out"' in dead_letter(db)
    assert "in call_the_bank" in dead_letter(db)


def test_a_segfault_is_logged_and_the_dead_letter_has_the_fatal_error(run_once, db):
    source = """
def parse_the_pdf():
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    ctypes.string_at(0)

def give_up():
    sys.exit("no licence")

@app.job
async def work():
    if not os.path.exists("crashed"):
        os.mkdir("crashed")
        parse_the_pdf()
    asyncio.get_running_loop().call_soon(give_up)
    await asyncio.sleep(600)
"""
    assert "in parse_the_pdf" in run_once(source)

    for expected in ('"crashed"', "no licence", "in give_up"):
        assert expected in dead_letter(db)


def test_a_sigterm_handler_runs_after_the_hooks_and_cannot_skip_the_exit_functions(run_once):
    source = """
def flush(number, frame):
    print("flushed")
    signal.signal(number, signal.SIG_DFL)
    os.kill(os.getpid(), number)
    raise ValueError("broken")

signal.signal(signal.SIGTERM, flush)
app.on_shutdown(lambda: print("hook"))

@app.job
def work():
    atexit.register(print, "exit")
"""
    assert run_once(source).startswith("hook\nflushed\nexit\n")


def test_the_engine_does_not_keep_an_inheritable_socket_of_the_first_import(run_once):
    source = """
from pathlib import Path

port = Path("port")
server = socket.create_server(("127.0.0.1", int(port.read_text()) if port.exists() else 0))
server.set_inheritable(True)
port.write_text(str(server.getsockname()[1]))

@app.job
def work():
    print("worked")
"""
    assert run_once(source).startswith("worked\n")


def test_a_process_that_a_job_forks_does_not_inherit_the_sigterm_handler(run_once):
    source = """
signal.signal(signal.SIGTERM, lambda *_: None)

@app.job
def work():
    if (pid := os.fork()) == 0:
        time.sleep(30)
        return
    os.kill(pid, signal.SIGTERM)
    print(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
"""
    assert run_once(source).startswith("-15\n")


def test_a_signal_to_every_process_uses_no_try_of_a_step(run_once, db):
    source = """
import subprocess

@app.job
def work(ctx: vtq.Context):
    # The pause lets a busy machine deliver the first two signals.
    script = f"kill {os.getppid()} {os.getpid()}; sleep 1; kill $$"
    ctx.step("encode", lambda: subprocess.check_call(["sh", "-c", script]), attempts=1)
"""
    run_once(source)

    assert rows(db, "SELECT read_ct, attempts FROM vtq.find('default')") == [(1, 0)]
    assert rows(db, "SELECT s.name FROM vtq.find('default') AS f, vtq.steps('default', f.msg_id) AS s") == []


def test_the_log_record_of_a_crash_has_the_time_of_the_crash(run_once):
    source = """
import logging
imported_at = time.time()

class Handler(logging.Handler):
    def emit(self, record):
        if record.event == "process_crashed":
            print("is earlier:", record.created < imported_at)

logging.getLogger("vtq").addHandler(Handler())

@app.job
def work(ctx: vtq.Context):
    if ctx.read_ct == 1:
        os._exit(1)
"""
    assert "is earlier: True" in run_once(source)
