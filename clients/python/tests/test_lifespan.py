"""The startup and shutdown hooks."""

import asyncio
import contextlib

import pytest
from conftest import finish, rows, send

from vtq import testing

MODULE = """
import os, vtq
app = vtq.App()

def record(event):
    os.write(1, f"event {event} {os.getpid()}\\n".encode())

@app.on_startup
async def start():
    if os.path.exists("broken"):
        raise ConnectionError("the cache is down")
    record("startup")

app.on_shutdown(lambda: record("shutdown"))
app.job(kind="work")(lambda: record("job"))
"""


def test_the_hooks_enclose_the_jobs_on_the_handlers_loop(app, db, caplog):
    events = []

    def record(name):
        events.append((name, asyncio.get_running_loop()))

    @app.on_startup
    async def connect():
        await asyncio.sleep(0.05)
        record("first startup")

    @app.job
    async def work():
        record("job")

    @app.on_shutdown
    async def disconnect():
        record("first shutdown")

    app.on_startup(lambda: record("second startup"))
    app.on_shutdown(lambda: record("second shutdown") or 1 / 0)
    work.enqueue(db)
    app.run(once=True)

    names, loops = zip(*events, strict=True)
    assert names == ("first startup", "second startup", "job", "second shutdown", "first shutdown")
    assert len(set(loops)) == 1 and "ZeroDivisionError" in caplog.text


def test_a_cancelled_worker_runs_its_shutdown_hooks(app):
    events = []
    app.job(lambda: None)
    app.on_shutdown(lambda: events.append("shutdown"))

    async def main():
        task, loop = asyncio.create_task(app.arun(signals=False)), asyncio.get_running_loop()
        app.on_ready(lambda: loop.call_soon_threadsafe(task.cancel))
        await asyncio.wait([task])

    asyncio.run(main())
    assert events == ["shutdown"]


def test_each_handler_process_runs_the_hooks(url, db, python, tmp_path):
    (tmp_path / "shop.py").write_text(MODULE)
    send(db, "work")
    send(db, "work")

    output = finish(python(url, "-m", "vtq", "start", "shop", "--once", "--max-jobs=1", cwd=tmp_path))

    events = [line.split()[1:] for line in output.splitlines() if line.startswith("event ")]
    workers = [pid for name, pid in events if name == "job"]
    assert [[name for name, pid in events if pid == each] for each in workers] == [["startup", "job", "shutdown"]] * 2


def test_a_slow_shutdown_hook_is_reported(url, python, tmp_path):
    (tmp_path / "shop.py").write_text(MODULE + "import time; app.on_shutdown(lambda: time.sleep(60))")

    output = finish(python(url, "-m", "vtq", "start", "shop", "--once", "--grace=1s", cwd=tmp_path))

    assert "it has not exited within --grace" in output


def test_a_failed_startup_stops_the_worker_and_uses_no_attempt(app, url, db, python, tmp_path):
    (tmp_path / "shop.py").write_text(MODULE)
    (tmp_path / "broken").touch()
    app.job(kind="work")(lambda: None).enqueue(db)
    app.on_startup(lambda: 1 / 0)

    output = finish(python(url, "-m", "vtq", "start", "shop", cwd=tmp_path), 2)
    with pytest.raises(ZeroDivisionError):
        testing.drain(app)

    assert "ConnectionError: the cache is down" in output and "event " not in output
    assert rows(db, "SELECT read_ct FROM vtq.find('default')") == [(0,)]


def test_a_startup_hook_that_yields_is_a_lifespan(app, db):
    events = []

    def plain():
        events.append("open")
        yield
        events.append("close")

    async def asynchronous():
        events.append("aopen")
        yield
        events.append("aclose")

    for hook in plain, asynchronous, contextlib.contextmanager(plain), contextlib.asynccontextmanager(asynchronous):
        app.on_startup(hook)
    app.on_shutdown(lambda: events.append("shutdown"))
    app.job(lambda: events.append("job")).enqueue(db)
    app.run(once=True)

    assert events == [*["open", "aopen"] * 2, "job", "shutdown", *["aclose", "close"] * 2]

    events.clear()
    app.on_startup(lambda: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        app.run(once=True)

    assert events == [*["open", "aopen"] * 2, *["aclose", "close"] * 2]


def test_another_hook_that_yields_is_reported(app, db, caplog):
    def hook(*_):
        yield

    app.on_shutdown(hook), app.on_error(hook)
    app.job(max_attempts=1)(lambda: 1 / 0).enqueue(db)
    app.run(once=True)

    assert caplog.text.count("TypeError: the hook is a generator") == 2
