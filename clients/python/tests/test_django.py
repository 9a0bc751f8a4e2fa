"""Uses `django.tasks` on Python 3.12 and later, and its backport on Python 3.11."""

import re
import shlex
import shutil
from pathlib import Path

import psycopg
import pytest
from conftest import finish, on_server, rows, send
from django import VERSION
from psycopg.conninfo import conninfo_to_dict

SITE = Path(__file__).parent / "django_site"
ROOT = Path(__file__).parents[3]
PYTEST = ("-m", "pytest", "-p", "no:cacheprovider", "-p", "pytest_vtq", "--noconftest")


@pytest.fixture
def real_job(url, db, monkeypatch):
    """Checks that the test leaves a job in the real database alone."""
    monkeypatch.setenv("REAL_URL", url)
    send(db, "real")
    yield
    assert rows(db, "SELECT state, read_ct FROM vtq.find('default')") == [("ready", 0)]


def test_tasks_are_enqueued_in_a_transaction_and_run_by_the_worker(empty_url, python, monkeypatch):
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")

    def run(*arguments):
        return finish(python(empty_url, *arguments, cwd=SITE))

    with psycopg.connect(empty_url, autocommit=True) as db:
        db.execute("CREATE TABLE effect (n serial, text text)")
        run("-m", "django", "migrate")
        routine = run("enqueue.py").strip()
        log = run("-m", "django", "vtq_worker", "--once", "--concurrency", "1", "--", "--quiet")

        (first,), (second,) = rows(db, "SELECT text FROM effect ORDER BY n")
        assert first.startswith("urgent 2-") and second == f"routine {routine} 1"
        assert rows(db, "SELECT error_class FROM vtq.dlq_list('emails')") == [("LookupError",)]
        assert "LookupError: no address" in log
        queued = "SELECT state, headers ->> 'vtq_kind' FROM vtq.find('default') ORDER BY msg_id"
        assert rows(db, queued) == [("delayed", "shop.tasks.record"), ("delayed", "typed")]


def test_results_are_stored_and_awaited(empty_url, python, monkeypatch):
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings_with_results")

    finish(python(empty_url, "results.py", cwd=SITE))


def test_task_finished_reports_the_recorded_status(empty_url, python, monkeypatch):
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings_with_results")

    finish(python(empty_url, "finished.py", cwd=SITE))


def test_pytest_django_uses_the_test_database(url, real_job, python):
    finish(python(url, *PYTEST, "--ds", "settings_store", "store_checks.py", cwd=SITE))


def test_djangos_runner_uses_the_test_database_of_another_alias(url, real_job, python):
    output = finish(python(url, "-m", "django", "test", "--settings", "settings_with_alias", "alias_checks", cwd=SITE))

    assert "Ran 8 tests" in output


def test_a_test_without_a_database_cannot_drain_the_real_one(url, real_job, python):
    finish(python(url, *PYTEST, "--ds", "settings", "no_database_checks.py", cwd=SITE))
    finish(python(url, "-m", "django", "test", "--settings", "settings", "no_database_checks", cwd=SITE))


def test_one_worker_runs_tasks_and_jobs_after_a_checked_migration(empty_url, python, monkeypatch):
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings_store")

    def run(*arguments, code=0):
        return finish(python(empty_url, "-m", *arguments, cwd=SITE), code)

    with psycopg.connect(empty_url, autocommit=True) as db:
        run("django", "migrate")
        run("django", "migrate", "--check")
        send(db, "write", {"text": "first job"})
        run("django", "vtq_worker", "--drain-timeout", "5s", "--once", "--preload", "--", "--grace=5s")
        send(db, "write", {"text": "second job"})
        send(db, "store.tasks.note", {"args": ["task"], "kwargs": {}})
        run("vtq", "start", "store.jobs", "--once")

        notes = rows(db, "SELECT text FROM store_note ORDER BY text")
        assert notes == [("first job",), ("from a migration",), ("second job",), ("task",)]
        assert rows(db, "SELECT * FROM vtq.default_attempts") == []

        db.execute("SELECT vtq.drop_queue('typed')")
        assert "queue 'typed' is missing" in run("django", "migrate", "--check", code=1)
        db.execute("DROP SCHEMA vtq CASCADE")
        assert "schema is missing" in run("django", "migrate", "--check", code=1)


@pytest.mark.parametrize(
    ("options", "message"), [({}, "no task was found"), ({"app": "jobs.app"}, "is declared, but has no handler")]
)
def test_an_incomplete_project_is_an_error_without_a_traceback(url, python, tmp_path, options, message):
    (tmp_path / "jobs.py").write_text("import vtq\napp = vtq.App()\n@app.declare\ndef welcome(): ...")
    shutil.copy(SITE / "settings.py", tmp_path)
    (tmp_path / "incomplete.py").write_text(f"""
from settings import DATABASES
INSTALLED_APPS = ["vtq.django"]
TASKS = {{"default": {{"BACKEND": "vtq.django.Backend", "OPTIONS": {options}}}}}
""")

    output = finish(python(url, "-m", "django", "vtq_worker", "--settings", "incomplete", cwd=tmp_path), 2)

    assert message in output
    assert "Traceback" not in output


def test_the_engine_reads_connection_settings_as_django_does(empty_url, python, tmp_path, monkeypatch):
    server = conninfo_to_dict(empty_url)
    role = f"{server['dbname']} owner"
    (tmp_path / "services").write_text("[shop]\n" + "".join(f"{key}={value}\n" for key, value in server.items()))
    monkeypatch.setenv("PGSERVICEFILE", str(tmp_path / "services"))
    (tmp_path / "service_settings.py").write_text(f"""
INSTALLED_APPS = ["vtq.django"]
OPTIONS = {{"service": "shop", "assume_role": {role!r}, "sslmode": "prefer", "sslrootcert": None}}
DATABASES = {{"default": {{"ENGINE": "django.db.backends.postgresql", "OPTIONS": {{**OPTIONS, "isolation_level": 4}}}}}}
TASKS = {{"default": {{"BACKEND": "vtq.django.Backend"}}}}
""")
    on_server(f'CREATE ROLE "{role}"; GRANT CREATE ON DATABASE {server["dbname"]} TO "{role}"')

    with psycopg.connect(empty_url, autocommit=True) as db:
        try:
            finish(python("not a URL", "-m", "django", "migrate", "--settings", "service_settings", cwd=tmp_path))
            assert rows(db, "SELECT tableowner FROM pg_tables WHERE tablename = 'default'") == [(role,)]
        finally:
            db.execute(f'DROP OWNED BY "{role}" CASCADE; DROP ROLE "{role}"')


@pytest.fixture
def libpq_variables(empty_url, monkeypatch):
    for name, value in conninfo_to_dict(empty_url).items():
        monkeypatch.setenv("PGDATABASE" if name == "dbname" else f"PG{name.upper()}", value)


@pytest.fixture
def example(libpq_variables, tmp_path):
    """A copy of examples/django, which takes its database from libpq's variables."""
    return shutil.copytree(ROOT / "examples/django", tmp_path / "example")


def test_the_example_passes_its_tests(example, python):
    finish(python("", "manage.py", "makemigrations", "--check", cwd=example))

    assert "4 passed" in finish(python("", "-m", "pytest", "-p", "pytest_vtq", cwd=example))


def test_the_first_example_of_the_guide_runs_twice_in_an_empty_project(libpq_variables, python, tmp_path):
    page = (ROOT / "docs/manual/django.md").read_text().split("\n## ")[0]
    set_up, run = (re.findall(r"\$ python (.*)", block) for block in re.findall(r"```console(.*?)```", page, re.DOTALL))
    for command in set_up:
        finish(python("", *shlex.split(command), cwd=tmp_path))
    for name, code in re.findall(r"^```python\n# (\S+)\n(.*?)^```", page, re.MULTILINE | re.DOTALL):
        with open(tmp_path / name, "a") as file:
            file.write(code.replace("django.tasks", "django.tasks" if VERSION >= (6, 0) else "django_tasks"))

    for _ in range(2):
        output = [finish(python("", *shlex.split(command), cwd=tmp_path)) for command in run]
        assert output[-1].count("Hello, Ann\n") == 1


def test_the_rest_of_the_guide_runs(example, python):
    page = (ROOT / "docs/manual/django.md").read_text().split("\n## ", 1)[1]
    for name, code in re.findall(r"^```python\n# (\S+)\n(.*?)^```", page, re.MULTILINE | re.DOTALL):
        (example / name).write_text(((example / name).read_text() if name == "settings.py" else "") + code)
    # The example's view imports a task that the guide has replaced.
    (example / "shop/urls.py").write_text("urlpatterns = []")
    tasks = example / "shop/tasks.py"
    tasks.write_text(tasks.read_text().replace("django.tasks", "django.tasks" if VERSION >= (6, 0) else "django_tasks"))

    assert page.count("```python") == page.count("```python\n# ")
    assert "1 passed" in finish(python("", "-m", "pytest", "-p", "pytest_vtq", cwd=example))
