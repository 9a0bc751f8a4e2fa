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
