"""Small Django projects with the settings, roles and modules that real ones have."""

import re
import shutil
from pathlib import Path

import psycopg
import pytest
from conftest import finish, rows, send, wait_until
from django import VERSION

from vtq.django._checks import QUEUE_NAME

PACKAGE = "django.tasks" if VERSION >= (6, 0) else "django_tasks"
SETUP = """
import django
django.setup()
from django.core.management import call_command
from django.db import connection
from vtq.django.testing import run_jobs
"""


@pytest.fixture
def project(url, python, tmp_path, monkeypatch):
    """Returns a function that writes a project with the application `shop`, and starts a script in it."""
    shutil.copy(Path(__file__).parent / "django_site/settings.py", tmp_path / "common.py")
    (tmp_path / "shop").mkdir()
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")

    def start(script, settings="", **modules):
        backend = 'VTQ = {"BACKEND": "vtq.django.Backend", "OPTIONS": {"keep_result": True}}\nTASKS = {"default": VTQ}'
        (tmp_path / "settings.py").write_text(f"from common import *\n{backend}\n{settings}")
        for name, source in {"__init__": "", **modules}.items():
            (tmp_path / f"shop/{name}.py").write_text(f"from {PACKAGE} import task\n{source}" if source else "")
        return python(url, "-c", SETUP + script, cwd=tmp_path)

    return start


@pytest.mark.parametrize(
    ("settings", "code", "message"),
    [
        ('VTQ["OPTIONS"]["database"] = "jobs"', 1, "(vtq.E001)"),
        ('DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3"}}', 1, "(vtq.E002)"),
        ('VTQ["OPTIONS"]["app"] = "shop.missing.app"', 1, "(vtq.E003)"),
        ('VTQ["QUEUES"] = ["default", "Emails"]', 1, "(vtq.E004)"),
        ('VTQ["OPTIONS"]["queues"] = {"mail_dlq": {}}', 1, "(vtq.E004)"),
        ('INSTALLED_APPS = ["shop"]', 0, "(vtq.W001)"),
        ('DATABASES["default"]["OPTIONS"]["port"] = 1', 0, "no issues"),
    ],
)
def test_the_system_check_reports_unusable_settings(project, settings, code, message):
    assert finish(project('call_command("check")', settings), code).count(message) == 1


@pytest.mark.parametrize(("alias", "flags"), [("default", ""), ("jobs", " --database jobs")])
def test_a_worker_without_the_schema_names_the_command_of_django(project, empty_url, python, tmp_path, alias, flags):
    settings = f'DATABASES["{alias}"] = dict(DATABASES["default"])\nVTQ["OPTIONS"]["database"] = "{alias}"'
    finish(project("", settings, tasks="@task\ndef greet(): ..."))

    output = finish(python(empty_url, "-m", "django", "vtq_worker", cwd=tmp_path), 2)

    assert f"run `python manage.py migrate{flags}`" in output


def test_unusable_settings_stop_no_other_command(project):
    script = 'call_command("showmigrations", skip_checks=False); call_command("test")'
    settings = 'DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}'

    assert finish(project(script, settings)).count("(vtq.E002)") == 2


def test_the_system_check_and_the_database_accept_the_same_queue_names(db):
    names = ["a", "0", "a-b_c", "a" * 47, "dlq", "a_dlq_b", "", "A", "_a", "-a", "a.b", "a b", "é", "a\n", "a" * 48]
    for name in [*names, "a_dlq", "a_archive", "a_attempts"]:
        try:
            is_valid = bool(db.execute("SELECT vtq.create_queue(%s)", [name]))
        except psycopg.errors.InvalidParameterValue:
            is_valid = False
        assert bool(re.fullmatch(QUEUE_NAME, name)) == is_valid, name


def test_a_task_does_not_get_the_result_of_another_task_with_its_unique_key(project):
    tasks = "from vtq.django import options\n" + "".join(
        f"@task\n@options(unique_key='ann', unique_scope='queue', unique_for=3600)\ndef {name}(): return '{name}'\n"
        for name in ("welcome", "invoice")
    )
    script = """
from shop.tasks import invoice, welcome
first = welcome.enqueue()
for _ in "before", "after":
    second = invoice.enqueue()
    assert (second.task.name, second.status, second.id[:2]) == ("invoice", "FAILED", "0-"), second
    assert "the kind shop.tasks.welcome" in second.errors[0].traceback
    assert welcome.enqueue().id == first.id
    run_jobs()
"""

    finish(project(script, 'VTQ["OPTIONS"]["keep_result"] = True', tasks=tasks))


def test_a_task_sees_the_id_that_its_sender_has_got(project):
    tasks = "@task(takes_context=True)\ndef own(context): return context.task_result.id"
    script = """
from django.conf import settings
from django.db import connection
from shop.tasks import own
rotated, old = own.enqueue(), own.enqueue()
connection.cursor().execute("UPDATE vtq.default SET headers = headers #- '{django_task,key}' WHERE msg_id = 2")
settings.SECRET_KEY, settings.SECRET_KEY_FALLBACKS = "new", [settings.SECRET_KEY]
run_jobs()
assert [own.get_result(result.id).return_value for result in (rotated, old)] == [rotated.id, "default/2"]
"""

    finish(project(script, 'VTQ["OPTIONS"]["keep_result"] = True', tasks=tasks))


def test_a_task_with_an_odd_return_value_succeeds_in_a_worker(project):
    tasks = "@task\ndef odd(index): return [object(), float('nan'), '\\0', {'a': len}][index]"
    script = """
from shop.tasks import odd
results = [odd.enqueue(index) for index in range(4)]
call_command("vtq_worker", once=True)
for result in results:
    result.refresh()
    assert (result.status, result.return_value, result.errors[0].exception_class) == ("SUCCESSFUL", None, TypeError)
"""

    finish(project(script, tasks=tasks))


def test_a_task_of_another_backend_runs_when_it_is_sent_to_vtq(project):
    settings = f'TASKS = {{"default": {{"BACKEND": "{PACKAGE}.backends.dummy.DummyBackend"}}, "vtq": VTQ}}'
    tasks = "@task\ndef moved(): print('it has run')"
    finish(project("from shop.tasks import moved; moved.using(backend='vtq').enqueue()", settings, tasks=tasks))

    assert "it has run" in finish(project('call_command("vtq_worker", once=True, backend="vtq")', settings))


def test_a_running_task_without_queries_holds_no_connection(project):
    tasks = "from django.db import connection\n@task\ndef call(): print('connection:', connection.connection)"
    script = 'from shop.tasks import call; call.enqueue(); call_command("vtq_worker", once=True)'

    assert "connection: None" in finish(project(script, tasks=tasks))


def test_refresh_needs_only_the_grant_for_results(project, db):
    role = f"{db.info.dbname}_sender"
    tasks = f"""
from django.db import connection
@task(takes_context=True)
def look(context):
    connection.cursor().execute("SET ROLE {role}")
    return look.get_result(context.task_result.id).status
"""
    script = f"""
from shop.tasks import look
connection.cursor().execute("SET ROLE {role}")
result = look.enqueue()
result.refresh()
call_command("vtq_worker", once=True)
result.refresh()
print(result.status, result.return_value)
"""
    db.execute(f"CREATE ROLE {role}; SELECT vtq.grant('default', '{role}', 'send_unique')")
    try:
        assert "SUCCESSFUL RUNNING" in finish(project(script, tasks=tasks))
    finally:
        db.execute(f"DROP OWNED BY {role}; DROP ROLE {role}")


def test_the_hooks_of_the_app_apply_to_tasks(project):
    jobs = """
import vtq
from django.db import connection
app = vtq.App()
app.on_enqueue(lambda: {"tenant": "acme"})

@app.middleware
def show(ctx):
    print("event", ctx.headers["tenant"])
    yield

@app.on_startup
def lifespan():
    print("event open", connection.cursor().execute("SELECT 1") is not False)
    yield
    print("event close", connection.cursor().execute("SELECT 1") is not False)
"""
    script = 'from shop.tasks import work; work.enqueue(); call_command("vtq_worker", once=True)'

    output = finish(
        project(script, 'VTQ["OPTIONS"]["app"] = "shop.jobs.app"', jobs=jobs, tasks="@task\ndef work(): ...")
    )

    events = [line for line in output.splitlines() if line.startswith("event")]
    assert events == ["event open True", "event acme", "event close True"]


def test_options_that_no_send_can_use_fail_the_migration(project):
    tasks = "from vtq.django import options\n@task\n@options(max_attempts=0, unique_key=lambda: 'k')\ndef work(): ..."

    assert "max_attempts 0 is not allowed" in finish(project('call_command("migrate")', tasks=tasks), 1)


def test_a_task_gets_the_classes_and_signals_of_its_own_package(project):
    """On Django 6, these are two packages."""
    tasks = "import django_tasks\n@task\ndef own(): ...\n@django_tasks.task\ndef backported(): ..."
    script = f"""
import pytest, django_tasks.exceptions, django_tasks.signals, {PACKAGE}.signals
from shop.tasks import backported, own

for task, package in (own, {PACKAGE}), (backported, django_tasks):
    seen = []
    def record(task_result, **_):
        seen.append((type(task_result), task_result.status))
    for name in "task_enqueued", "task_started", "task_finished":
        getattr(package.signals, name).connect(record)
    result = task.enqueue()
    run_jobs()
    assert seen == [(package.TaskResult, status) for status in ("READY", "RUNNING", "SUCCESSFUL")], seen
    assert type(task.get_result(result.id)) is package.TaskResult
    with pytest.raises(package.exceptions.TaskResultDoesNotExist):
        task.get_result("default/999")
    del record
"""

    finish(project(script, tasks=tasks))


LAZY = {
    "tasks": "@task\ndef first():\n    from .emails import second\n    second.enqueue()",
    "emails": "@task\ndef second(): print('second has run')\ndef plain(): print('plain has run')",
    "broken": "raise LookupError('a broken module')",
    "__main__": "print('main has run')",
}


def test_the_worker_imports_a_task_by_its_path_and_calls_nothing_else(project, db):
    finish(project("from shop.emails import second; second.enqueue()", **LAZY))
    others = ["shop.emails.plain", "shop.broken.job", "shop.__main__.job", "shop.missing.job", "os.getpid", "typed"]
    for kind in others:
        send(db, kind, {"args": [], "kwargs": {}})

    output = finish(project('call_command("vtq_worker", once=True)'))

    assert output.count(" has run") == 1 and "second has run" in output and "a broken module" in output
    assert "failed on attempt" not in output
    queued = rows(db, "SELECT headers ->> 'vtq_kind', attempts FROM vtq.find('default') ORDER BY msg_id")
    assert queued == [(kind, 0) for kind in others]


def test_run_jobs_runs_a_task_that_another_has_imported(project):
    assert "second has run" in finish(project("from shop.tasks import first; first.enqueue(); run_jobs()", **LAZY))


def test_a_worker_whose_credentials_have_expired_exits(project, db):
    role = f"{db.info.dbname}_rotated"
    settings = f'DATABASES["default"]["OPTIONS"].update(user="{role}", password="first")'
    sessions = f"FROM pg_stat_activity WHERE usename = '{role}'"
    db.execute(f"CREATE ROLE {role} LOGIN SUPERUSER PASSWORD 'first'")
    try:
        script = "from django.core.management import execute_from_command_line as run; run(['', 'vtq_worker'])"
        worker = project(script, settings, **LAZY)
        send(db, "shop.tasks.first", {"args": [], "kwargs": {}})
        wait_until(lambda: len(rows(db, "SELECT FROM vtq.default_archive")) == 2)

        db.execute(f"ALTER ROLE {role} NOLOGIN")
        db.execute(f"SELECT pg_terminate_backend(pid) {sessions}")

        assert "rejects the credentials that it started with" in finish(worker, 2)
    finally:
        db.execute(f"REASSIGN OWNED BY {role} TO CURRENT_USER; DROP OWNED BY {role}; DROP ROLE {role}")


def test_migrate_without_the_program_continues_only_if_the_schema_is_current(project):
    settings = """
import os, shutil
del os.environ["VTQ_BINARY"]
shutil.which = lambda *_: None
VTQ["QUEUES"] = ["default", "added"]
"""
    script = """
import pytest, vtq
call_command("migrate")
pytest.raises(SystemExit, call_command, "migrate", "--check")
vtq.django._schema.FIRST_REVISION += 1000
pytest.raises(vtq.EngineError, call_command, "migrate").match("WSL")
"""
    assert "were not updated; vtq's queue 'added' is missing" in finish(project(script, settings))
