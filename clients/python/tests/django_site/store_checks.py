"""Tests that pytest-django runs with settings_store."""

import os
import sys
from datetime import timedelta
from urllib.parse import urlsplit

import psycopg
import pytest
from asgiref.sync import async_to_sync, sync_to_async
from django.core.exceptions import ImproperlyConfigured
from django.core.management import call_command
from django.db import connection, connections, transaction
from django.test import TestCase
from django.utils import timezone
from store import jobs, tasks
from store.models import Note

import vtq
from vtq import testing
from vtq.django import close_old_connections, options
from vtq.django._tasks import TaskResultDoesNotExist, framework, signals
from vtq.django.testing import run_jobs

REAL_URL = os.environ["REAL_URL"]


def rows(sql):
    with connection.cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchall()


def notes():
    return sorted(Note.objects.values_list("text", flat=True))


@pytest.fixture(scope="session")
def django_db_setup(django_db_setup, django_db_blocker):
    with django_db_blocker.unblock():
        testing.assert_enqueued(connection, tasks.note, text="from a migration")
        call_command("flush", interactive=False)


@pytest.fixture
def finished():
    results = []

    def receive(task_result, **_):
        results.append(task_result)

    tasks.seen.clear()
    signals.task_finished.connect(receive)
    yield results
    signals.task_finished.disconnect(receive)


class InTestCase(TestCase):
    def test_tasks_and_jobs_run_in_the_transaction(self):
        before = connection.connection
        tasks.note.enqueue("task")
        tasks.note_async.enqueue("async task")
        jobs.write.enqueue(connection, "job")
        jobs.write_async.enqueue(connection, "async job")
        jobs.refuse.enqueue(connection, "job")

        assert run_jobs() == vtq.Summary(done=4, dead=1)
        assert notes() == ["async job", "async task", "job", "refused job", "task"]
        assert connection.connection is before
        with psycopg.connect(REAL_URL, dbname=connection.settings_dict["NAME"]) as other:
            assert other.execute("SELECT * FROM store_note").fetchall() == []

    def test_the_commit_callbacks_of_a_job_can_be_captured(self):
        app = vtq.App()
        app.job(kind="later")(lambda: connection.on_commit(lambda: tasks.note.enqueue("later"))).enqueue(connection)

        with self.captureOnCommitCallbacks(execute=True):
            testing.run_jobs(connection, app)

        testing.assert_enqueued(connection, tasks.note, text="later")

    async def test_an_asynchronous_test_runs_jobs(self):
        result = await tasks.note_async.aenqueue("a")
        await jobs.write_async.aenqueue(connection, "b")

        assert (await sync_to_async(run_jobs)()).done == 2
        await result.arefresh()
        assert result.status == "SUCCESSFUL"


def test_the_fixture_needs_no_configuration(db, vtq_run_jobs):
    tasks.note.using(run_after=timezone.now() + timedelta(days=1)).enqueue("later")

    assert vtq_run_jobs().done == 0
    assert vtq_run_jobs(skip_delays=True).done == 1


def test_a_failed_query_fails_only_its_attempt(db):
    tasks.note.enqueue("same")
    second = tasks.note.enqueue("same")

    assert run_jobs() == vtq.Summary(done=1, retried=1)
    second.refresh()
    assert (second.status, second.errors[0].exception_class.__name__) == ("READY", "IntegrityError")
    assert notes() == ["same"]


@pytest.mark.parametrize("is_async", [False, True])
def test_a_step_survives_a_failed_query_and_a_signal_resumes_its_job(db, is_async):
    app = vtq.App()

    @app.job
    def child(ctx: vtq.Context) -> None:
        with transaction.atomic():
            ctx.step("write", lambda: Note.objects.create(text="child").pk, conn=connection)

    @app.job
    async def flow(ctx: vtq.Context):
        async def write(text) -> None:
            await Note.objects.acreate(text=text)

        await ctx.astep("write", lambda: write(f"attempt {ctx.attempt}"))
        if ctx.attempt == 1:
            await write("attempt 1")
        await ctx.acall("child", [child.prepare()])
        await write(await ctx.await_for("text"))

    run = async_to_sync(testing.arun_jobs) if is_async else testing.run_jobs
    msg_id = flow.enqueue(connection)
    assert run(connection, app, skip_delays=True) == vtq.Summary(done=1, retried=1, released=2)
    assert (async_to_sync(flow.asignal) if is_async else flow.signal)(connection, msg_id, "text", "signal") == "stored"
    assert run(connection, app) == vtq.Summary(done=1)
    assert notes() == ["attempt 1", "child", "signal"]


def test_a_new_result_equals_the_stored_one(db):
    task = tasks.flaky.using(priority=10, run_after=timezone.now() + timedelta(hours=1))
    result = task.enqueue(failures=0)

    assert tasks.flaky.get_result(result.id) == result
    assert result.task == task
    with pytest.raises(TaskResultDoesNotExist):
        tasks.flaky.get_result("emails/0")


@pytest.mark.parametrize(("failures", "status"), [(2, "SUCCESSFUL"), (3, "FAILED")])
def test_a_result_describes_every_attempt(db, finished, failures, status):
    task = tasks.flaky.using(priority=10, run_after=timezone.now())
    sent = task.enqueue(failures)

    run_jobs(skip_delays=True)

    result = task.get_result(sent.id)
    first, _, last = (running for running, _ in tasks.seen)
    assert [reported.status for reported in finished] == ["READY", "READY", status]
    for each in (result, finished[-1]):
        assert (each.status, each.task, each.attempts, each.enqueued_at) == (status, task, 3, sent.enqueued_at)
        assert (each.started_at, each.last_attempted_at) == (first.started_at, last.last_attempted_at)
        assert each.started_at < each.last_attempted_at <= each.finished_at
        assert [error.exception_class for error in each.errors] == [LookupError] * failures
        assert all(each.worker_ids)
        assert status == "FAILED" or each.return_value == ["ok", 3]


def test_a_timeout_is_an_error_of_the_result(db):
    result = tasks.slow.enqueue()

    run_jobs()

    result.refresh()
    assert (result.status, result.errors[0].exception_class) == ("FAILED", TimeoutError)


def test_an_unsupported_return_value_is_an_error_of_a_successful_task(db, finished):
    good, bad = tasks.odd_value.enqueue(True), tasks.odd_value.enqueue(False)

    assert run_jobs() == vtq.Summary(done=2)
    good.refresh()
    bad.refresh()
    assert good.return_value == "2020-01-02"
    assert (bad.status, bad.return_value) == ("SUCCESSFUL", None)
    assert bad.errors[0].exception_class is finished[1].errors[0].exception_class is TypeError


def test_keys_depend_on_the_arguments_however_they_are_passed(db):
    first = tasks.sync.enqueue(7, note="first")

    assert tasks.sync.enqueue(region="eu", account=7) == first
    tasks.sync.enqueue(7, "us")
    assert rows("SELECT unique_key, exclusive_key FROM vtq.find('default')") == [("us:7", "us"), ("eu:7", "eu")]
    with pytest.raises(TypeError, match="store.tasks.sync.*'account'"):
        tasks.sync.enqueue()


def test_the_types_of_a_task_may_be_imported_only_for_type_checking(db):
    # Python 3.14 defers annotations by itself, and evaluates them in another way.
    header = "" if sys.version_info >= (3, 14) else "from __future__ import annotations"
    source = f"""{header}
def key(account: Missing) -> Missing: return str(account)
@options(unique_key=key)
def annotated(account: Missing) -> Missing: ...
"""
    names = {"__name__": __name__, "options": options}
    exec(source, names)  # noqa: S102
    task = framework.task(names["annotated"])
    task.enqueue(7)

    testing.assert_enqueued(connection, task, account=7)


def test_invalid_options_are_rejected():
    with pytest.raises(TypeError, match="unknown option 'retries'"):
        options(retries=3)
    with pytest.raises(TypeError, match="schedule must be"):
        options(schedule=60)
    with pytest.raises(TypeError, match="backoff must have the type Mapping"):
        options(backoff=10)
    with pytest.raises(TypeError, match="timeout must be a number of seconds"):
        options(timeout=True, unique_key=lambda: None)
    with pytest.raises(TypeError, match="has the parameter 'txt'.*: text, suffix"):
        options(unique_key=lambda txt: txt)(tasks.note)


def test_a_scheduled_task_has_its_arguments_and_options(db, finished):
    assert rows("SELECT name, queue FROM vtq.schedule_list()") == [("store.tasks.report", "emails")]
    rows("SELECT vtq.schedule_run('store.tasks.report')")

    assert rows("SELECT priority, group_key FROM vtq.find('emails')") == [(10, "yearly")]
    run_jobs()
    assert notes() == ["yearly"]
    assert finished[0].task == tasks.report


def test_a_task_with_options_works_with_another_backend(db, settings):
    settings.TASKS = {"default": {"BACKEND": f"{framework.__name__}.backends.immediate.ImmediateBackend", "QUEUES": []}}

    assert framework.task(tasks.report.func).enqueue("now").status == "SUCCESSFUL"
    with pytest.raises(ImproperlyConfigured, match="needs vtq.django.Backend"):
        run_jobs()


def test_the_option_app_must_name_an_app(db, settings):
    settings.TASKS = {"default": {"BACKEND": "vtq.django.Backend", "OPTIONS": {"app": "store.jobs"}}}

    with pytest.raises(ImproperlyConfigured, match="must be the path of a vtq.App"):
        run_jobs()


def test_enqueued_names_the_arguments_of_a_task(db):
    tasks.note.enqueue("a", suffix="b")
    tasks.sync.enqueue(7)

    assert testing.enqueued(connection, tasks.note) == [{"text": "a", "suffix": "b"}]
    assert async_to_sync(testing.aenqueued)(connection, tasks.sync) == [{"account": 7}]
    with pytest.raises(AssertionError, match="store.tasks.note"):
        testing.assert_enqueued(connection, tasks.note, text="b")


def test_run_names_the_alternatives_for_a_task():
    for run in (testing.run, async_to_sync(testing.arun)):
        with pytest.raises(TypeError, match="For a Django task, use its call method"):
            run(tasks.note, "a")


@pytest.mark.parametrize(
    "url", [None, REAL_URL, urlsplit(REAL_URL)._replace(scheme="postgresql+asyncpg").geturl()], ids=str
)
def test_every_app_of_the_real_database_uses_the_test_database(transactional_db, monkeypatch, url):
    monkeypatch.setenv("DATABASE_URL", REAL_URL)
    app = vtq.App(url)
    job = app.job(kind="real")(lambda: None)
    app.migrate()
    job.enqueue(connection)
    job.enqueue(connection)

    # The real database has one such job.
    assert testing.drain(app).done == 2


def test_an_app_of_another_database_keeps_its_url(db):
    with pytest.raises(vtq.EngineError, match="unrelated"):
        vtq.App(urlsplit(REAL_URL)._replace(path="/unrelated").geturl()).migrate()


def test_drain_runs_the_tasks_with_the_configured_app(transactional_db, finished):
    sent = tasks.flaky.enqueue(0)
    jobs.write.enqueue(connection, "job")

    assert testing.drain(jobs.app).done == 2
    ((running, stored),) = tasks.seen
    sent.refresh()
    assert (stored.status, stored.started_at, stored.worker_ids) == ("RUNNING", sent.started_at, sent.worker_ids)
    assert running == stored
    assert finished == [sent]


def test_run_jobs_closes_no_connection_outside_of_a_transaction(transactional_db, monkeypatch):
    tasks.note.enqueue("a")
    monkeypatch.setattr(connection, "close_at", 0)
    before = connection.connection

    assert run_jobs().done == 1
    assert connection.connection is before


def test_a_dropped_connection_is_replaced(transactional_db):
    plain = vtq.App()
    plain.middleware(close_old_connections)
    write_async = plain.job(queue="typed", kind="plain")(jobs.write_async.__wrapped__)

    def drop_connections():
        rows("""
            SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity
            WHERE datname = current_database() AND pid <> pg_backend_pid()
        """)

    for text in "ab":
        write_async.enqueue(connection, f"plain {text}")
        assert testing.drain(plain).done == 1
        jobs.write_async.enqueue(connection, f"async {text}")
        jobs.refuse.enqueue(connection, text)
        testing.drain(jobs.app, queues=["typed"])
        drop_connections()

    assert notes() == ["async a", "async b", "plain a", "plain b", "refused a", "refused b"]


def test_flush_removes_messages_and_keeps_the_configuration(transactional_db, monkeypatch):
    done, dead = tasks.sync.enqueue(1), tasks.slow.enqueue()
    run_jobs()
    queued = tasks.note.enqueue("queued")
    vtq.fan_out(connection, [jobs.write.prepare("member")], on_end=jobs.write.prepare("follow-up"))

    monkeypatch.setattr("builtins.input", lambda _: "no")
    call_command("flush")
    queued.refresh()
    call_command("flush", interactive=False, inhibit_post_migrate=True)

    for result in (done, dead, queued):
        with pytest.raises(TaskResultDoesNotExist):
            result.refresh()
    assert rows("SELECT * FROM vtq.dlq_list('default')") == rows("SELECT * FROM vtq.batches()") == []
    assert tasks.sync.enqueue(1).id != done.id
    assert run_jobs() == vtq.Summary(done=1)
    assert rows("SELECT name FROM vtq.schedule_list()") == [("store.tasks.report",)]


def test_the_hooks_of_a_worker_can_query_the_database(transactional_db, monkeypatch):
    used = []

    def write():
        used.append(connections["default"])
        Note.objects.create(text=str(len(used)))

    async def write_async():
        await sync_to_async(write)()

    for name in ("on_startup", "on_ready", "on_shutdown"):
        monkeypatch.setattr(jobs.app._hooks, name, [write, write_async])
    jobs.write_async.enqueue(connection, "job")

    testing.drain(jobs.app)

    assert notes() == [*"123456", "job"]
    assert [each.connection for each in used] == [None] * 6


def test_drain_closes_persistent_connections(transactional_db):
    app, used = vtq.App(), []
    app.middleware(close_old_connections)

    @app.job
    def query():
        used.append(connections["default"])
        notes()

    query.enqueue(connection)
    testing.drain(app)

    assert [each.connection for each in used] == [None]
