"""Declared jobs, and the modules that an app includes."""

import subprocess
import sys
from pathlib import Path
from typing import Annotated

import pytest
from conftest import finish, rows, wait_until
from pydantic import Field

import vtq
from vtq import testing

PROJECT = {
    "shop/__init__.py": """
import vtq
app = vtq.App(include=["shop.work"])

@app.declare(queue="mail", schedule=vtq.Schedule("0 3 * * *", arguments={"name": "Ann"}))
def welcome(name: str) -> None: ...
""",
    "shop/work/__init__.py": "",
    "shop/work/__main__.py": "raise SystemExit('this module is a program')",
    "shop/work/orders.py": "from shop import app\napp.job(kind='charge')(lambda: print('charged'))",
    "shop/work/nested/__init__.py": "",
    "shop/work/nested/mail.py": "from shop import welcome\nwelcome.handler(lambda name: print(f'Welcome, {name}'))",
}


def write(directory, files):
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def test_only_the_commands_import_the_included_modules(url, db, python, tmp_path):
    write(tmp_path, PROJECT)
    sender = f"import sys, psycopg, shop; shop.welcome.enqueue(psycopg.connect({url!r}, autocommit=True), 'Joe')"

    finish(python(url, "-m", "vtq", "migrate", "shop", cwd=tmp_path))
    finish(python(url, "-c", f"{sender}; assert 'shop.work' not in sys.modules", cwd=tmp_path))
    db.execute("""SELECT vtq.schedule_run('welcome'), vtq.send('default', '{}', '{"vtq_kind": "charge"}')""")
    output = finish(python(url, "-m", "vtq", "start", "shop", "--once", cwd=tmp_path))

    assert all(text in output for text in ("Welcome, Joe", "Welcome, Ann", "charged")), output


def test_reload_finds_a_new_module(url, db, python, tmp_path):
    write(tmp_path, PROJECT)
    worker = python(url, "-m", "vtq", "start", "shop", "--reload", cwd=tmp_path)
    wait_until(lambda: worker.poll() is not None or rows(db, "SELECT FROM vtq.workers()"))

    write(tmp_path, {"shop/work/new.py": "from shop import app\napp.job(queue='new')(lambda: None)"})

    queue = "SELECT FROM vtq.metrics_all() WHERE queue_name = 'new'"
    wait_until(lambda: worker.poll() is not None or rows(db, queue))
    worker.terminate()
    finish(worker)


@pytest.mark.parametrize(
    ("command", "source", "message"),
    [
        ("start", "app = vtq.App()", "the app has no jobs"),
        ("start", "app = vtq.App(include='shop_jobs')", "includes the module 'shop_jobs', which was not found"),
        ("start", "app = vtq.App(); app.declare(kind='k')(lambda: None)", "job 'k' in queue 'default' is declared"),
    ],
)
def test_an_incomplete_app_is_an_error_without_a_traceback(url, python, tmp_path, command, source, message):
    write(tmp_path, {"shop.py": f"import vtq; {source}"})

    output = finish(python(url, "-m", "vtq", command, "shop", cwd=tmp_path), 2)

    assert message in output and "Traceback" not in output


def test_only_the_selected_queues_need_their_handlers(app, db):
    app.job(lambda: None)
    app.declare(queue="tenant_*", kind="sync")(lambda: None)

    assert testing.drain(app, queues="default") == testing.run_jobs(db, app, queues="default") == vtq.Summary()
    for queues in ("default, tenant_a: 2", "*"):
        with pytest.raises(ValueError, match="'sync' in queue 'tenant_.' is declared, but has no handler"):
            testing.drain(app, queues=queues)
    with pytest.raises(ValueError, match="has no handler"):
        testing.run_jobs(db, app)


def test_a_sender_awaits_the_result_of_a_handler_in_another_app(app, url, db):
    def double(n: Annotated[int, Field(gt=0)], factor: int = 2) -> float: ...

    sender, worker = (each.declare(keep_result=True)(double) for each in (vtq.App(), app))
    earlier_copy = worker.using(delay=1)

    @worker.handler
    async def run(ctx: vtq.Context, n: int | None, factor: int = 2, extra: int = 0) -> float:
        return n * factor * ctx.attempt

    msg_id = sender.enqueue(db, 21)
    testing.drain(app)

    assert sender.result(db, msg_id, timeout=120) == testing.run(earlier_copy, 21) == 42
    assert rows(db, "SELECT message FROM vtq.default_archive") == [({"n": 21},)]
    with pytest.raises(TypeError, match="only a declaration"):
        sender(21)
    with pytest.raises(ValueError, match="already has the handler"):
        worker.handler(run)


@pytest.mark.parametrize(
    ("signature", "message"),
    [
        ("(user: str, days: int = 1) -> str", "its parameter 'user' has the type str, not int"),
        ("(person: int, days: int = 1) -> str", "it lacks the parameter 'user'"),
        ("(user: int, /, days: int = 1) -> str", "it lacks the parameter 'user'"),
        ("(user: int, days: int) -> str", "its parameter 'days' must have the default 1"),
        ("(user: int, days: int = 2) -> str", "its parameter 'days' must have the default 1"),
        ("(ctx, user: int, days: int = 1) -> str", "its parameter 'ctx' is not declared"),
        ("(user: int, days: int = 1) -> str | None", "it returns str . None, not str"),
    ],
)
def test_a_handler_that_disagrees_stops_the_worker(app, signature, message):
    @app.declare
    def remind(user: int, days: int = 1) -> str: ...

    exec(f"@remind.handler\ndef handle{signature}: ...", {"remind": remind})  # noqa: S102

    with pytest.raises(TypeError, match=f"handler handle disagrees with the declaration of job 'remind': {message}"):
        testing.drain(app)


def test_a_type_for_type_checkers_may_be_missing_where_it_is_not_needed(app, db):
    # Python 3.14 defers annotations by itself, and evaluates them in another way.
    header = "" if sys.version_info >= (3, 14) else "from __future__ import annotations"
    source = f"""{header}
@app.job
def share(total: int) -> Fraction: ...
@app.declare
def split(total: int) -> list[Fraction]: ...
@split.handler
def handle(total: int) -> list[Fraction]: ...
@other.job
def needed(total: Fraction) -> None: ...
"""
    names = {"app": app, "other": vtq.App()}
    exec(source, names)  # noqa: S102

    app.migrate()
    vtq.enqueue_batch(db, [names["share"].prepare(1), names["split"].prepare(1)])
    assert testing.run_jobs(db, app).done == 2
    with pytest.raises(TypeError, match="return type of job 'share'"):
        names["share"].using(keep_result=True).prepare(1)
    with pytest.raises(TypeError, match="must be available at run time: name 'Fraction'"):
        names["needed"].prepare(1)


def test_pyright_agrees_with_mypy_about_the_typed_usage(tmp_path):
    (tmp_path / "usage.py").write_text(Path(__file__).with_name("typed_usage.py").read_text())
    (tmp_path / "pyrightconfig.json").write_text('{"reportUnnecessaryTypeIgnoreComment": "error"}')

    # With --outputjson, the launcher does not look for a newer version.
    command = [sys.executable, "-m", "pyright", "--outputjson", "--pythonpath", sys.executable]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    assert result.returncode == 0, result.stdout + result.stderr


@pytest.mark.parametrize("schedule", [30.0, vtq.Schedule(30.0)])
def test_a_number_is_not_a_schedule(schedule):
    with pytest.raises(TypeError, match="not 30.0: for an interval, pass a timedelta"):
        vtq.App().job(kind="poll", schedule=schedule)(lambda: None)
