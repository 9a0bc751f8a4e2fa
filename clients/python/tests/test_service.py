"""The worker commands as process 1, and applications that fork or replace threads with greenlets."""

import os
import select
import signal

import pytest
from conftest import finish, rows, send

JOBS = """
import asyncio, os, sys, time
from pathlib import Path
import vtq

app = vtq.App()

def say(*words):
    os.write(1, (" ".join(map(str, words)) + "\\n").encode())

def fork(ending):
    if (pid := os.fork()) == 0:
        print("child", end=" ")
        return exec(ending)
    say("exited with", os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
    Path("forked").touch()

@app.job
async def pay():
    while not Path("forked").exists():
        await asyncio.sleep(0.02)
    say("paid")

@app.job
async def fork_on_loop(ending: str):
    fork(ending)

@app.job
def fork_in_thread(ending: str):
    fork(ending)

@app.job
def fork_in_hook(ending: str):
    raise vtq.PermanentError(ending)

app.on_dead_letter(lambda failure: fork(str(failure.error)))
"""
SLOW_IMPORT = "import os, time\nos.write(1, b'importing\\n')\ntime.sleep(600)"
MANAGE = "from django.conf import settings\nsettings.configure(INSTALLED_APPS=['vtq.django', 'slow'])\n"
MANAGE += "from django.core.management import execute_from_command_line\nexecute_from_command_line()"
COMMAND = ("-m", "vtq", "start", "jobs")


@pytest.mark.parametrize("command", [("-m", "vtq", "start", "slow"), ("manage.py", "vtq_worker")])
def test_process_1_stops_at_sigterm_while_it_loads_the_application(container, tmp_path, command):
    (tmp_path / "slow.py").write_text(SLOW_IMPORT)
    (tmp_path / "manage.py").write_text(MANAGE)
    worker, init = container(*command)
    assert worker.stdout.readline() == "importing\n"

    os.kill(init, signal.SIGTERM)

    finish(worker)


def test_process_1_forwards_the_signals_that_the_application_handles(container, db, tmp_path):
    (tmp_path / "jobs.py").write_text(f"""{JOBS}
import signal
for number in (signal.SIGHUP, signal.SIGUSR1):
    signal.signal(number, lambda number, _: say("signal", number))
app.on_ready(lambda: say("ready"))
""")
    worker, init = container(*COMMAND)
    assert worker.stdout.readline() == "ready\n"

    for number in (signal.SIGHUP, signal.SIGUSR1):
        os.kill(init, number)
        assert select.select([worker.stdout], [], [], 120)[0]
        assert worker.stdout.readline() == f"signal {number.value}\n"

    os.kill(init, signal.SIGTERM)
    finish(worker)


@pytest.mark.parametrize(
    ("kind", "ending", "code"),
    [
        ("fork_on_loop", "sys.exit(5)", 5),
        ("fork_on_loop", "pass", 0),
        ("fork_in_thread", "1 / 0", 1),
        ("fork_in_hook", "sys.exit()", 0),
    ],
)
def test_a_forked_child_exits_when_it_leaves_the_handler(url, db, python, tmp_path, kind, ending, code):
    (tmp_path / "jobs.py").write_text(JOBS)
    send(db, "pay")
    send(db, kind, {"ending": ending})

    output = finish(python(url, *COMMAND, "--once", cwd=tmp_path))

    assert output.startswith(f"child exited with {code}\npaid\n")
    assert output.count("paid") == 1
    assert ("ZeroDivisionError" in output) == (code == 1)


@pytest.mark.parametrize(
    ("before", "after", "command", "module"),
    [
        ("", "monkey.patch_all()", COMMAND, "threading"),
        ("monkey.patch_all()", "", COMMAND, "threading"),
        ("monkey.patch_all(thread=False)", "", COMMAND, "socket"),
        ("monkey.patch_all()", "app.run()", ("jobs.py",), "threading"),
    ],
)
def test_a_worker_rejects_the_patches_of_gevent(url, db, python, tmp_path, before, after, command, module):
    (tmp_path / "jobs.py").write_text(f"from gevent import monkey\n{before}\n{JOBS}\n{after}")
    send(db, "pay")

    output = finish(python(url, *command, cwd=tmp_path), code=2 if command == COMMAND else 1)

    assert f"gevent has patched the module {module}, but a worker needs real threads" in output
    assert rows(db, "SELECT read_ct FROM vtq.default") == [(0,)]


def test_a_test_can_drain_under_gevent(url, db, python, tmp_path):
    (tmp_path / "forked").touch()
    program = f"from gevent import monkey\nmonkey.patch_all()\n{JOBS}\nimport vtq.testing\nvtq.testing.drain(app)"
    send(db, "pay")

    assert "paid" in finish(python(url, "-c", program, cwd=tmp_path))
