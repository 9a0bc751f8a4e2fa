"""Migration, shutdown and the command line."""

import asyncio
import contextlib
import os
import signal
import subprocess
from datetime import timedelta

import pytest
from conftest import finish, rows

import vtq
from vtq import testing

JOBS = """
import multiprocessing
import sys
import time
import vtq

app = vtq.App()

@app.job
def hang_thread():
    print("started", flush=True)
    time.sleep(600)

@app.job
async def hang_loop():
    hang_thread()

@app.job
def fork():
    context = multiprocessing.get_context("fork")
    started = context.Event()
    child = context.Process(target=lambda: (started.set(), time.sleep(600)))
    child.start()
    started.wait()
    child.terminate()
    child.join()
    print(child.exitcode, flush=True)

if __name__ == "__main__":
    try:
        app.run(flags=sys.argv[1:])
    except vtq.EngineError as error:
        sys.exit(error.exit_code)
"""
COMMAND, EMBEDDED = ("-m", "vtq", "start", "jobs"), ("jobs.py",)


def test_migrate_applies_queues_and_schedules(url, db):
    app = vtq.App(url, queues={"reports": {"visibility_timeout": timedelta(seconds=45)}})
    schedule = vtq.Schedule("0 3 1 1 *", timezone="Europe/Berlin", arguments={"days": 7}, missed="once")
    seen = []

    @app.job(queue="reports", schedule=schedule, max_attempts=2)
    def report(ctx: vtq.Context, days: int):
        seen.append((days, ctx.max_attempts))

    app.migrate()
    db.execute("SELECT vtq.schedule_run('report')")
    testing.drain(app)

    assert seen == [(7, 2)]
    assert rows(db, "SELECT cron, timezone, missed FROM vtq.schedule_list()") == [
        ("0 3 1 1 *", "Europe/Berlin", "once")
    ]
    assert rows(db, "SELECT vtq.queue_options('reports') -> 'visibility_timeout'") == [(45,)]


def test_startup_errors_name_their_cause(app, empty_url, monkeypatch):
    with pytest.raises(ValueError, match="has no jobs"):
        app.run()
    app.job(kind="a", schedule="never")(lambda: None)
    with pytest.raises(ValueError, match="already has a job of the kind 'a'"):
        app.job(kind="a")(lambda: None)
    with pytest.raises(vtq.EngineError, match="never"):
        app.migrate()
    with pytest.raises(TypeError, match="unknown option 'threads'"):
        app.run(threads=1)

    unmigrated = vtq.App(empty_url)
    unmigrated.job(lambda: None)
    with pytest.raises(vtq.EngineError, match="migrate"):
        unmigrated.run()
    monkeypatch.setenv("VTQ_BINARY", "/missing")
    with pytest.raises(vtq.EngineError, match="VTQ_BINARY is '/missing'"):
        app.run()


def test_a_worker_warns_if_no_database_is_configured(monkeypatch, caplog):
    def warnings(url=None, flags=(), **variables):
        app = vtq.App(url)
        app.job(lambda: None)
        caplog.clear()
        # Without the program, the worker connects to nothing.
        with monkeypatch.context() as patch, pytest.raises(vtq.EngineError, match="VTQ_BINARY"):
            patch.setattr(os, "environ", {"VTQ_BINARY": "/missing", **variables})
            app.run(flags=flags)
        return caplog.messages

    [warning] = warnings()
    assert "libpq's defaults: set DATABASE_URL" in warning
    assert warnings(DATABASE_URL="") == [warning]
    assert warnings("dbname=shop") == warnings(flags=["--database-url=dbname=shop"]) == []
    assert warnings(DATABASE_URL="dbname=shop") == warnings(PGDATABASE="shop") == []


def test_cancelling_arun_waits_for_running_jobs(app, db):
    async def main():
        started, proceed = asyncio.Event(), asyncio.Event()

        @app.job
        async def wait():
            started.set()
            await proceed.wait()

        wait.enqueue(db)
        handler = signal.getsignal(signal.SIGTERM)
        worker = asyncio.create_task(app.arun(signals=False, drain_timeout=120))
        await asyncio.wait_for(started.wait(), 120)
        assert signal.getsignal(signal.SIGTERM) == handler
        worker.cancel()
        await asyncio.sleep(0)
        proceed.set()
        with pytest.raises(asyncio.CancelledError):
            await worker

    asyncio.run(main())

    assert rows(db, "SELECT outcome FROM vtq.outcomes('default', '{1}')") == [("done",)]


@pytest.fixture(params=["hang_thread", "hang_loop"])
def start_hanging(request, app, url, db, python, tmp_path):
    def start(how, *flags):
        (tmp_path / "jobs.py").write_text(JOBS)
        app.job(kind=request.param)(lambda: None).enqueue(db)
        worker = python(url, *how, *flags, cwd=tmp_path)
        assert worker.stdout.readline() == "started\n"
        return worker

    return start


@pytest.mark.parametrize("how", [COMMAND, EMBEDDED])
def test_the_drain_timeout_releases_a_blocked_job(start_hanging, db, how):
    worker = start_hanging(how, "--drain-timeout", "100ms", "--grace", "100ms")

    worker.terminate()

    assert "1 interrupted" in finish(worker, code=3)
    assert rows(db, "SELECT state, attempts FROM vtq.find('default')") == [("ready", 0)]


@pytest.mark.parametrize("how", [COMMAND, EMBEDDED])
def test_a_second_signal_does_not_wait_for_a_blocked_job(start_hanging, how):
    worker = start_hanging(how, "--drain-timeout", "10m")

    # Signals in quick succession are one request. A third one would kill the interpreter while it exits.
    while worker.poll() is None:
        worker.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            worker.wait(2)

    finish(worker, code=130)


def test_a_blocked_worker_exits_when_the_engine_is_killed(start_hanging, db):
    worker = start_hanging(EMBEDDED)
    [(pid,)] = rows(db, "SELECT pid FROM vtq.workers() ORDER BY started_at DESC LIMIT 1")

    os.kill(pid, signal.SIGKILL)

    finish(worker, code=2)


def test_a_blocked_handler_process_exits_when_the_engine_is_killed(start_hanging):
    worker = start_hanging(COMMAND)

    worker.kill()

    # The handler process has inherited the pipes.
    finish(worker, code=-signal.SIGKILL)


def test_a_signal_to_a_forked_process_does_not_stop_the_worker(app, url, db, python, tmp_path):
    (tmp_path / "jobs.py").write_text(JOBS)
    vtq.enqueue_batch(db, [app.job(kind="fork")(lambda: None).prepare()] * 2)

    output = finish(python(url, "-m", "vtq", "start", "jobs", "--once", "--concurrency", "1", cwd=tmp_path))

    assert output.startswith("-15\n-15\n")


@pytest.mark.parametrize(
    ("path", "message"),
    [
        ("nowhere", "module 'nowhere' was not found"),
        ("os:path", "no vtq.App named 'path'"),
        ("a/b.py", "not a module name, such as shop.jobs: use 'a.b' instead"),
        ("shop.py:jobs", "use 'shop:jobs' instead"),
    ],
)
def test_the_command_rejects_an_invalid_app(python, path, message):
    assert message in finish(python("", "-m", "vtq", "migrate", path), code=2)


def test_messages_without_a_kind_run_as_the_only_job_with_one_warning(app, db, caplog):
    seen = []
    app.job(kind="refund")(lambda order: seen.append(order))
    db.execute("""SELECT vtq.send('default', jsonb_build_object('order', n)) FROM generate_series(1, 2) AS n""")

    app.run(once=True)

    [warning] = [text for text in caplog.messages if "without a kind" in text]
    assert sorted(seen) == [1, 2] and "only kind (refund) for its queue default" in warning
