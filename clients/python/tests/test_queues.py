"""Schedules, pauses, counts, queues and headers that an application selects at run time."""

import asyncio
import contextvars
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import asyncpg
import psycopg
import pytest
import sqlalchemy
from conftest import rows
from sqlalchemy.orm import Session

import vtq
from vtq import testing

YEARLY = "0 3 1 1 *"


def test_a_schedule_that_is_added_at_run_time_equals_a_declared_one(url, app, db):
    def report(tenant: int, fee: Decimal): ...

    options = {"max_attempts": 2, "timeout": 9, "delay": 5, "unique_key": "k", "headers": {"a": 1}, "kind": "report"}
    stored = "SELECT to_jsonb(s) - '{state,next_at}'::text[] FROM vtq.schedule_list_v2() AS s"
    arguments = {"tenant": 7, "fee": Decimal("1.50")}
    full = {"timezone": "Asia/Tokyo", "missed": "all", "missed_cap": 3, "grace": timedelta(hours=1), "expires_in": 90}

    for settings in {}, full:
        schedule = vtq.Schedule(YEARLY, name="report", arguments=arguments, **settings)
        declaring = vtq.App(url)
        job = declaring.job(schedule=schedule, **options)(report)
        declaring.migrate()
        declared = rows(db, stored)

        assert [job.schedule_remove(db), job.schedule_remove(db)] == [True, False]
        assert [job.schedule_add(db, schedule), job.schedule_add(db, schedule)] == [True, False]
        assert rows(db, stored) == declared


def test_a_schedule_for_one_tenant_needs_a_name(app, db):
    export = app.job(kind="export", queue=["default", "tenant_*"])(lambda tenant=0: None)

    with pytest.raises(ValueError, match="'export' with arguments or a selected queue needs a name"):
        export.schedule_add(db, vtq.Schedule(YEARLY, arguments={"tenant": 1}))
    with pytest.raises(ValueError, match="needs a name"):
        export.in_queue("tenant_a").schedule_add(db, YEARLY)

    assert export.schedule_add(db, YEARLY)
    assert rows(db, "SELECT name, missed FROM vtq.schedule_list()") == [("export", "once")]


def test_each_tenant_can_have_a_schedule_that_commits_with_the_caller(app, db):
    seen = []
    report = app.job(kind="report")(lambda tenant: seen.append(tenant))

    for tenant in 1, 2, 3:
        with db.transaction(force_rollback=tenant == 2):
            report.schedule_add(db, vtq.Schedule(YEARLY, name=f"report-{tenant}", arguments={"tenant": tenant}))
    report.schedule_remove(db, "report-3")
    db.execute("SELECT vtq.schedule_run(name) FROM vtq.schedule_list()")
    testing.drain(app)

    assert seen == [1]


def test_an_invalid_schedule_names_its_problem(app, db):
    job = app.job(kind="report")(lambda tenant=1: None)

    with pytest.raises(TypeError, match="cron expression or a vtq.Schedule, not 5"):
        job.schedule_add(db, 5)
    with pytest.raises(TypeError, match="grace must be a number of seconds"):
        job.schedule_add(db, vtq.Schedule(YEARLY, grace=True))
    with pytest.raises(TypeError, match="select a queue with in_queue"):
        app.job(queue="tenant_*")(lambda: None).schedule_add(db, YEARLY)
    with pytest.raises(psycopg.DataError, match="never"):
        job.schedule_add(db, "never")


def test_a_paused_queue_keeps_its_jobs_until_it_is_resumed(app, db):
    job, until = app.job(lambda: None), datetime(2100, 1, 1, tzinfo=UTC)
    vtq.enqueue_batch(db, [job.prepare(), job.prepare(), job.using(delay=3600).prepare()])

    assert vtq.pause(db, "default", reason="import") is True
    assert testing.run_jobs(db, app).done == 0
    paused = vtq.metrics(db, "default", exact=True)
    assert (paused.ready, paused.delayed, paused.dead, paused.estimated) == (2, 1, 0, False)
    assert (paused.is_paused, paused.paused_until, paused.pause_reason) == (True, None, "import")
    assert paused.oldest_ready_age > timedelta()
    assert vtq.pause(db, "default", until=until) is False
    assert vtq.metrics(db, "default").paused_until == until

    assert [vtq.resume(db, "default"), vtq.resume(db, "default")] == [True, False]
    assert testing.run_jobs(db, app).done == 2
    assert vtq.metrics(db, "default") == vtq.Metrics(0, 0, 1, 0, 0, 0, 0, 0, False, None, False, None, None)
    with pytest.raises(TypeError, match="until must be a datetime with a time zone"):
        vtq.pause(db, "default", until=until.replace(tzinfo=None))


def test_the_calls_work_with_asyncpg_and_sqlalchemy(url, app):
    job = app.job(kind="job", unique_key="k")(lambda: None)

    async def main():
        conn = await asyncpg.connect(url)
        assert await job.aschedule_add(conn, YEARLY) and await job.aschedule_remove(conn)
        assert await vtq.apause(conn, "default") and await vtq.aresume(conn, "default")
        assert [(await job.aenqueue(conn)).outcome for _ in range(2)] == ["sent", "skipped"]
        assert (await vtq.ametrics(conn, "default")).ready == 1
        await conn.close()

    asyncio.run(main())
    engine = sqlalchemy.create_engine(sqlalchemy.make_url(url).set(drivername="postgresql+psycopg2"))
    with Session(engine) as session:
        assert job.schedule_add(session, YEARLY) and job.schedule_remove(session)
        assert vtq.pause(session, "default") and vtq.metrics(session, "default").is_paused
        assert vtq.resume(session, "default") and job.enqueue(session).outcome == "skipped"
    engine.dispose()


def test_a_job_runs_in_each_of_its_queues(app, db):
    seen = []

    @app.job(queue=["mails", "urgent", "tenant_*"], schedule=YEARLY)
    def mail(ctx: vtq.Context):
        seen.append(ctx.queue)

    app.migrate()
    db.execute("SELECT vtq.create_queue('tenant_7')")
    for job in mail, mail.in_queue("urgent"), mail.using(priority=0).in_queue("tenant_7"):
        job.enqueue(db)
    testing.drain(app)

    assert sorted(seen) == ["mails", "tenant_7", "urgent"]
    assert rows(db, "SELECT queue FROM vtq.schedule_list()") == [("mails",)]
    with pytest.raises(ValueError, match="not 'default': workers run it only there"):
        mail.in_queue("default")
    with pytest.raises(ValueError, match="queue 'urgent' already has a job of the kind 'mail'"):
        app.job(queue=["other", "urgent"], kind="mail")(lambda: None)
    with pytest.raises(TypeError, match=r"a list of them, not \[\]"):
        app.job(queue=[])(lambda: None)


def test_a_hook_adds_headers_to_every_job(app, db):
    tenant, seen = contextvars.ContextVar("tenant", default=None), []
    app.on_enqueue(lambda: tenant.get() and {"tenant": tenant.get()})

    @app.middleware
    def select_tenant(ctx):
        tenant.set(ctx.headers.get("tenant"))
        yield

    @app.job
    def child(name):
        seen.append((name, tenant.get()))

    @app.job
    def parent(ctx: vtq.Context):
        ctx.call("children", [child.prepare("child")])

    child.enqueue(db, "without")
    tenant.set("a")
    parent.enqueue(db)
    child.using(headers={"tenant": "b"}).enqueue(db, "overridden")
    vtq.fan_out(db, [child.prepare("member")], on_end=child.prepare("follow-up"))
    testing.run_jobs(db, app)

    assert dict(seen) == {"without": None, "child": "a", "overridden": "b", "member": "a", "follow-up": "a"}
    app.on_enqueue(lambda: "tenant")
    with pytest.raises(TypeError, match="must return a mapping or None, not str"):
        child.prepare("")
    with pytest.raises(TypeError, match="cannot be a coroutine function"):
        app.on_enqueue(asyncio.sleep)
