"""`testing.run_jobs` on each type of connection. The conformance suite compares its outcomes with a worker's."""

import asyncio
import contextvars
import sys
import threading
from contextlib import asynccontextmanager, contextmanager, suppress
from decimal import Decimal

import psycopg
import psycopg_pool
import pytest
import sqlalchemy
from conftest import rows, wait_until
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column
from test_drivers import ASYNCHRONOUS, SYNCHRONOUS, Rollback, sqlalchemy_url

import vtq
from vtq import _drivers, testing


class Base(DeclarativeBase):
    pass


class Effect(Base):
    __tablename__ = "effect"
    n: Mapped[int] = mapped_column(primary_key=True)


INSERT = "INSERT INTO effect VALUES ($1::text::integer) RETURNING ''"
EFFECTS = "SELECT coalesce(string_agg(n::text, $1::text ORDER BY n), '') FROM effect"


@pytest.fixture(params=["asyncio", "asgiref"])
def adapter(request, monkeypatch):
    import asgiref.sync  # noqa: F401

    if request.param == "asyncio":
        monkeypatch.delitem(sys.modules, "asgiref.sync")


def engine_of(url, **options):
    return sqlalchemy.create_engine(sqlalchemy_url(url, "psycopg"), poolclass=sqlalchemy.NullPool, **options)


@contextmanager
def joined_session(url):
    with engine_of(url).begin() as conn, Session(conn, join_transaction_mode="create_savepoint") as session:
        yield session


@asynccontextmanager
async def joined_async_session(url):
    engine = create_async_engine(sqlalchemy_url(url, "asyncpg"), poolclass=sqlalchemy.NullPool)
    async with engine.begin() as conn, AsyncSession(conn, join_transaction_mode="create_savepoint") as session:
        yield session


@pytest.mark.parametrize("begin", [*SYNCHRONOUS, joined_session])
def test_a_sql_error_fails_only_its_attempt(app, url, db, begin):
    @app.job(keep_result=True)
    def write(ctx: vtq.Context) -> Decimal:
        _drivers.write(conn, INSERT, str(ctx.attempt))
        if ctx.attempt == 1:
            _drivers.write(conn, INSERT, "not a number")
        if ctx.attempt == 2:
            raise ConnectionError
        return Decimal("1.10000000000000000001")

    with suppress(Rollback), begin(url) as conn:
        msg_id = write.enqueue(conn)
        assert testing.run_jobs(conn, app) == vtq.Summary(retried=1)
        assert testing.run_jobs(conn, app, skip_delays=True) == vtq.Summary(done=1, retried=1)
        assert _drivers.fetch(conn, EFFECTS, " ") == "2 3"
        assert write.result(conn, msg_id, timeout=120) == Decimal("1.10000000000000000001")
        raise Rollback
    assert write.lookup(db, msg_id) is None and rows(db, "SELECT * FROM effect") == []


@pytest.mark.parametrize("begin", [*ASYNCHRONOUS, joined_async_session])
def test_a_sql_error_fails_only_its_attempt_on_an_asynchronous_connection(app, url, db, begin):
    @app.job
    async def write(ctx: vtq.Context):
        await _drivers.awrite(connections[0], INSERT, str(ctx.attempt))
        if ctx.attempt == 1:
            await _drivers.awrite(connections[0], INSERT, "not a number")
        await ctx.acomplete(connections[0])

    async def main():
        async with begin(url) as conn:
            connections.append(conn)
            await write.aenqueue(conn)
            assert await testing.arun_jobs(conn, app, skip_delays=True) == vtq.Summary(done=1, retried=1)
            assert await _drivers.afetch(conn, EFFECTS, " ") == "2"
            raise Rollback

    connections = []
    with pytest.raises(Rollback):
        asyncio.run(main())
    assert rows(db, "SELECT * FROM effect") == []


@pytest.mark.parametrize("passed", ["session", "connection"])
@pytest.mark.parametrize("is_shared", [True, False])
def test_a_handler_can_commit_and_roll_back_a_joined_session(app, url, db, passed, is_shared):
    db.execute("ALTER TABLE effect ADD PRIMARY KEY (n); INSERT INTO effect VALUES (1)")

    @app.job
    def write(ctx: vtq.Context):
        own = session if is_shared else Session(session.bind, join_transaction_mode="create_savepoint")
        with own:
            own.add(Effect(n=ctx.attempt))
            if ctx.attempt == 2:
                raise ConnectionError
            own.commit()

    with joined_session(url) as session:
        write.enqueue(session)
        session.commit()
        conn = session if passed == "session" else session.bind
        assert testing.run_jobs(conn, app, skip_delays=True) == vtq.Summary(done=1, retried=2)
        assert _drivers.fetch(session, EFFECTS, " ") == "1 3"


def test_a_failed_flush_keeps_the_sessions_earlier_writes(app, url, db):
    db.execute("ALTER TABLE effect ADD PRIMARY KEY (n); INSERT INTO effect VALUES (1)")

    @app.job
    def write(ctx: vtq.Context):
        session.add(Effect(n=ctx.attempt))
        if ctx.attempt == 1:
            session.flush()

    with joined_session(url) as session:
        session.add(Effect(n=7))
        write.enqueue(session)
        assert testing.run_jobs(session, app, skip_delays=True) == vtq.Summary(done=1, retried=1)
        assert _drivers.fetch(session, EFFECTS, " ") == "1 2 7"


@pytest.mark.parametrize("fails", [False, True])
def test_a_handler_can_commit_the_connection(app, url, fails):
    @app.job(max_attempts=1)
    def write():
        conn.commit()
        conn.execute("SELECT 1 / %s", [0 if fails else 1])

    with psycopg.connect(url) as conn:
        write.enqueue(conn)
        assert testing.run_jobs(conn, app) == vtq.Summary(done=not fails, dead=fails)


@pytest.mark.parametrize("begin", [psycopg.connect, joined_session])
def test_a_handler_that_rolls_back_the_test_is_reported(app, url, begin):
    job = app.job(kind="undo")(lambda: conn.rollback())

    with begin(url) as conn, pytest.raises(RuntimeError, match="'undo' has rolled back"):
        job.enqueue(conn)
        testing.run_jobs(conn, app)


def test_a_handler_can_cancel_its_own_job(app, db):
    @app.job
    def withdraw(ctx: vtq.Context):
        withdraw.cancel(db, ctx.msg_id)

    withdraw.enqueue(db)
    assert testing.run_jobs(db, app) == vtq.Summary()


def test_a_swallowed_sql_error_and_a_failing_hook_leave_the_transaction_usable(app, url):
    @app.job(max_attempts=1)
    def swallow():
        with suppress(psycopg.Error):
            conn.execute("SELECT 1 / 0")

    app.on_error(lambda failure: conn.execute("SELECT 1 / 0"))
    with psycopg.connect(url) as conn:
        msg_id = swallow.enqueue(conn)
        assert testing.run_jobs(conn, app).dead == 1
        assert "aborted the transaction" in swallow.lookup(conn, msg_id).error.message


def test_a_connection_without_a_transaction_works(app, url, db):
    job = app.job(lambda: None)

    with (
        psycopg_pool.ConnectionPool(url, min_size=1, open=False) as pool,
        engine_of(url, isolation_level="AUTOCOMMIT").connect() as autocommit,
        Session(autocommit) as session,
    ):
        for conn in (db, pool, engine_of(url), autocommit, session):
            job.enqueue(conn)
            assert testing.run_jobs(conn, app) == vtq.Summary(done=1)


def test_handlers_middleware_and_hooks_run_in_a_synchronous_test(app, db, adapter, monkeypatch):
    events = []
    monkeypatch.setenv("VTQ_BINARY", "missing")
    plain = app.job(kind="plain")(lambda: events.append(threading.current_thread()))
    app.on_startup(lambda: events.append("startup"))

    @app.job
    async def coroutine():
        await asyncio.sleep(0)
        raise vtq.PermanentError("no")

    @coroutine.on_dead_letter
    async def on_dead_letter(failure):
        events.append(type(failure.error))

    vtq.fan_out(db, [coroutine.prepare()], on_end=plain.prepare())
    db.execute('UPDATE vtq."default" SET expires_at = now() WHERE msg_id = %s', [int(coroutine.enqueue(db))])
    assert testing.run_jobs(db, app) == vtq.Summary(done=1, dead=2)
    assert sorted(events, key=str) == sorted(
        [vtq.PermanentError, vtq.AttemptError, threading.current_thread()], key=str
    )

    @app.middleware
    async def around(ctx):
        events.clear()
        yield

    plain.enqueue(db)
    testing.run_jobs(db, app)
    assert events == [threading.current_thread()]


def test_a_function_inside_asynchronous_middleware_shares_its_variables_and_sees_no_loop(app, db, adapter):
    variable = contextvars.ContextVar("variable")
    seen = []

    @app.middleware
    async def around(ctx):
        token = variable.set("middleware")
        try:
            yield
        except KeyError:
            seen.append(variable.get())
            raise
        finally:
            variable.reset(token)

    @app.job(max_attempts=1)
    def job(ctx: vtq.Context):
        ctx.sleep("pause", 60)
        seen.append(ctx.step("read", lambda: asyncio.run(asyncio.sleep(0, variable.get()))))
        variable.set("handler")
        raise KeyError

    job.enqueue(db)

    assert testing.run_jobs(db, app).dead == 1
    assert seen == ["middleware", "handler"]


def test_synchronous_handlers_and_asynchronous_hooks_run_in_an_asynchronous_test(app, url, adapter):
    loops = []
    job = app.job(max_attempts=1)(lambda: 1 / 0)

    @app.on_error
    async def on_error(failure):
        loops.append(asyncio.get_running_loop())

    async def main():
        async with await psycopg.AsyncConnection.connect(url) as conn:
            await job.aenqueue(conn)
            assert await testing.arun_jobs(conn, app) == vtq.Summary(dead=1)
        assert loops == [asyncio.get_running_loop()]

    asyncio.run(main())


def test_a_timeout_cancels_the_attempt(app, db, adapter):
    errors = []
    app.on_error(lambda failure: errors.append(type(failure.error)))

    @app.job(timeout=0.05, max_attempts=1)
    async def coroutine():
        await asyncio.Event().wait()

    @app.job(timeout=0.05, max_attempts=1)
    def plain(ctx: vtq.Context):
        wait_until(lambda: ctx.cancelled)

    vtq.enqueue_batch(db, [coroutine.prepare(), plain.prepare()])

    assert testing.run_jobs(db, app) == vtq.Summary(dead=2)
    assert errors == [TimeoutError, TimeoutError]


def test_a_timeout_that_closes_the_connection_is_explained(app, url):
    async def main():
        engine = create_async_engine(sqlalchemy_url(url, "asyncpg"), poolclass=sqlalchemy.NullPool)
        async with engine.connect() as conn:

            @app.job(timeout=1)
            async def query():
                await conn.exec_driver_sql("SELECT pg_sleep(60)")

            await query.aenqueue(conn)
            await testing.arun_jobs(conn, app)

    with pytest.raises(RuntimeError, match="if a job's timeout interrupts a query"):
        asyncio.run(main())


def test_the_limit_stops_a_job_that_always_defers(app, db):
    @app.job
    def wait():
        raise vtq.Defer(60)

    msg_id = wait.enqueue(db)
    with pytest.raises(RuntimeError, match="after 3 attempts, and the next is 'wait'"):
        testing.run_jobs(db, app, skip_delays=True, limit=3)

    assert wait.cancel(db, msg_id)
    app.job(kind="once")(lambda: None).enqueue(db)
    assert testing.run_jobs(db, app, limit=1).done == 1
    with pytest.raises(ValueError, match="limit must be at least 1, not 0"):
        testing.run_jobs(db, app, limit=0)


def test_queues_selects_the_jobs(app, db):
    db.execute("SELECT vtq.create_queue('tenant_a'), vtq.create_queue('tenant_b')")
    plain, tenant = app.job(lambda: None), app.job(queue="tenant_*")(lambda: None)
    vtq.enqueue_batch(db, [job.prepare() for job in (plain, tenant.in_queue("tenant_a"), tenant.in_queue("tenant_b"))])

    assert [testing.run_jobs(db, app, queues=queues).done for queues in ("tenant_a", ["ten*"], None)] == [1, 1, 1]
    with pytest.raises(ValueError, match="no job in the queue 'other'"):
        testing.run_jobs(db, app, queues="other")


def test_an_interrupt_ends_the_run(app, db):
    @app.job
    def interrupted():
        raise KeyboardInterrupt

    interrupted.enqueue(db)
    with pytest.raises(KeyboardInterrupt):
        testing.run_jobs(db, app)


@pytest.mark.parametrize("begin", [*SYNCHRONOUS, joined_session])
def test_a_step_and_its_writes_survive_a_sql_error(app, url, db, begin):
    calls = []

    @app.job
    def double(n: int) -> int:
        return 2 * n

    @app.job(keep_result=True)
    def flow(ctx: vtq.Context) -> list[int]:
        ctx.step("write", lambda: calls.append(_drivers.write(conn, INSERT, str(ctx.attempt))))
        if ctx.attempt == 1:
            _drivers.write(conn, INSERT, "not a number")
        ctx.sleep("cool off", 3600)
        return ctx.call("double", map(double.prepare, ctx.wait("numbers")))

    with suppress(Rollback), begin(url) as conn:
        msg_id = flow.enqueue(conn)
        assert testing.run_jobs(conn, app, skip_delays=True) == vtq.Summary(retried=1, released=2)
        assert flow.signal(conn, msg_id, "numbers", [1, 2]) == "stored"
        assert testing.run_jobs(conn, app) == vtq.Summary(done=3, released=1)
        assert flow.result(conn, msg_id, timeout=0) == [2, 4]
        assert len(calls) == 1 and _drivers.fetch(conn, EFFECTS, " ") == "1"
        raise Rollback
    assert flow.lookup(db, msg_id) is None


@pytest.mark.parametrize("begin", [*ASYNCHRONOUS, joined_async_session])
def test_steps_run_on_an_asynchronous_connection(app, url, begin, adapter):
    connections = []

    @app.job
    def child(ctx: vtq.Context) -> int:
        return ctx.step("in a thread", lambda: 7)

    @app.job
    async def flow(ctx: vtq.Context):
        await ctx.astep("write", lambda: _drivers.awrite(connections[0], INSERT, str(ctx.attempt)))
        if ctx.attempt == 1:
            await _drivers.awrite(connections[0], INSERT, "not a number")
        assert await asyncio.gather(ctx.acall("a", [child.prepare()]), ctx.astep("b", int)) == [[7], 0]
        await ctx.await_for("go")

    async def main():
        async with begin(url) as conn:
            connections.append(conn)
            msg_id = await flow.aenqueue(conn)
            assert await testing.arun_jobs(conn, app, skip_delays=True) == vtq.Summary(done=1, retried=1, released=2)
            await flow.asignal(conn, msg_id, "go")
            assert await testing.arun_jobs(conn, app) == vtq.Summary(done=1)
            assert await _drivers.afetch(conn, EFFECTS, " ") == "1"

    asyncio.run(main())


@pytest.mark.parametrize("variant", ["sync", "async", "sync in async middleware"])
@pytest.mark.parametrize("begin", [psycopg.connect, joined_session])
def test_a_handlers_rollback_undoes_only_the_steps_on_its_connection(app, url, adapter, variant, begin):
    calls = []

    def savepoint():
        return conn.begin_nested() if begin is joined_session else conn.transaction()

    def sync(ctx: vtq.Context):
        with savepoint():
            ctx.step("kept", lambda: calls.append("kept"))
            ctx.step("undone", lambda: calls.append("undone"), conn=conn)
            assert ctx.attempt == 2

    async def on_loop(ctx: vtq.Context):
        with savepoint():
            await ctx.astep("kept", lambda: calls.append("kept"))
            calls.append("undone")
            assert ctx.attempt == 2

    job = app.job(on_loop if variant == "async" else sync)
    if variant == "sync in async middleware":

        @app.middleware
        async def nothing(ctx):
            yield

    with begin(url) as conn:
        job.enqueue(conn)
        assert testing.run_jobs(conn, app, skip_delays=True) == vtq.Summary(done=1, retried=1)
    assert calls == ["kept", "undone", "undone"]
