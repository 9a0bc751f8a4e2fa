"""Each driver enqueues and acknowledges in the caller's transaction. Django is in test_django.py."""

import asyncio
import enum
import json
from contextlib import asynccontextmanager, closing, contextmanager, suppress

import asyncpg
import psycopg
import psycopg2.extras
import psycopg_pool
import pytest
import sqlalchemy
from conftest import rows
from psycopg.rows import dict_row
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

import vtq
from vtq import testing

AWKWARD = "100% 'é😀' \\ \"$1\" :name %s"


class Rollback(Exception):
    pass


def sqlalchemy_url(url, driver):
    return f"postgresql+{driver}://{url.partition('://')[2]}"


@contextmanager
def psycopg_connection(url):
    with psycopg.connect(url, row_factory=dict_row, cursor_factory=psycopg.RawCursor) as conn:
        yield conn


@contextmanager
def psycopg_cursor(url):
    with psycopg.connect(url) as conn, conn.cursor() as cursor:
        yield cursor


@contextmanager
def psycopg2_connection(url):
    with closing(psycopg2.connect(url, cursor_factory=psycopg2.extras.RealDictCursor)) as conn, conn:
        yield conn


@contextmanager
def psycopg2_cursor(url):
    with psycopg2_connection(url) as conn, conn.cursor() as cursor:
        yield cursor


@contextmanager
def psycopg2_session(url):
    engine = sqlalchemy.create_engine(sqlalchemy_url(url, "psycopg2"), poolclass=sqlalchemy.NullPool)
    with Session(engine) as session, session.begin():
        yield session


@contextmanager
def sqlalchemy_connection(url):
    with sqlalchemy.create_engine(sqlalchemy_url(url, "psycopg"), poolclass=sqlalchemy.NullPool).begin() as conn:
        yield conn


@contextmanager
def sqlalchemy_session(url):
    engine = sqlalchemy.create_engine(sqlalchemy_url(url, "psycopg"), poolclass=sqlalchemy.NullPool)
    with Session(engine) as session, session.begin():
        yield session


@asynccontextmanager
async def psycopg_async(url):
    async with await psycopg.AsyncConnection.connect(url, row_factory=dict_row) as conn:
        yield conn


@asynccontextmanager
async def asyncpg_pooled(url):
    async with asyncpg.create_pool(url, min_size=1) as pool, pool.acquire() as conn, conn.transaction():
        await conn.set_type_codec("jsonb", encoder=json.dumps, decoder=json.loads, schema="pg_catalog")
        yield conn


@asynccontextmanager
async def sqlalchemy_async_connection(url):
    async with create_async_engine(sqlalchemy_url(url, "psycopg"), poolclass=sqlalchemy.NullPool).begin() as conn:
        yield conn


@asynccontextmanager
async def sqlalchemy_async_session(url):
    engine = create_async_engine(sqlalchemy_url(url, "asyncpg"), poolclass=sqlalchemy.NullPool)
    async with AsyncSession(engine) as session, session.begin():
        yield session


SYNCHRONOUS = [
    psycopg_connection,
    psycopg_cursor,
    psycopg2_connection,
    psycopg2_cursor,
    psycopg2_session,
    sqlalchemy_connection,
    sqlalchemy_session,
]
ASYNCHRONOUS = [psycopg_async, asyncpg_pooled, sqlalchemy_async_connection, sqlalchemy_async_session]


def assert_second_attempts_completed(db, summary):
    assert summary.dead == 0
    assert rows(db, "SELECT message ->> 'text', read_ct FROM vtq.default_archive ORDER BY 1") == [
        (AWKWARD, 2),
        ("b", 2),
    ]


@pytest.mark.parametrize("begin", SYNCHRONOUS)
def test_a_synchronous_driver_joins_the_transaction(app, url, db, begin):
    @app.job
    def note(ctx: vtq.Context, text: str):
        with begin(url) as conn:
            ctx.complete(conn)
            if ctx.attempt == 1:
                raise Rollback
        raise vtq.PermanentError("ignored after the commit")

    with suppress(Rollback), begin(url) as conn:
        note.enqueue(conn, "rolled back")
        testing.assert_enqueued(conn, note, text="rolled back")
        raise Rollback
    with begin(url) as conn:
        note.enqueue(conn, AWKWARD)
        vtq.enqueue_batch(conn, [note.prepare("b")])
        assert testing.enqueued(db, note) == []

    testing.drain(app)
    db.execute("SELECT vtq.run_now_all('default', '{}')")
    assert_second_attempts_completed(db, testing.drain(app))


@pytest.mark.parametrize("begin", ASYNCHRONOUS)
def test_an_asynchronous_driver_joins_the_transaction(app, url, db, begin):
    @app.job
    async def note(ctx: vtq.Context, text: str):
        async with begin(url) as conn:
            await ctx.acomplete(conn)
            if ctx.attempt == 1:
                raise Rollback
        raise vtq.PermanentError("ignored after the commit")

    async def main():
        with suppress(Rollback):
            async with begin(url) as conn:
                await note.aenqueue(conn, "rolled back")
                assert await testing.aenqueued(conn, note) == [{"text": "rolled back"}]
                raise Rollback
        async with begin(url) as conn:
            await note.aenqueue(conn, AWKWARD)
            await vtq.aenqueue_batch(conn, [note.prepare("b")])
            assert testing.enqueued(db, note) == []

        await testing.adrain(app)
        db.execute("SELECT vtq.run_now_all('default', '{}')")
        return await testing.adrain(app)

    assert_second_attempts_completed(db, asyncio.run(main()))


def sqlstate(error):
    error = getattr(error, "orig", error)
    return getattr(error, "sqlstate", None) or error.pgcode


@pytest.mark.parametrize("begin", SYNCHRONOUS)
def test_a_send_to_a_dropped_queue_has_the_code_of_a_missing_one(app, url, db, begin):
    note = app.job(kind="note")(lambda text: None)
    with begin(url) as conn:
        note.enqueue(conn, "first")
    db.execute("SELECT vtq.drop_queue('default')")

    for _ in range(2):
        with pytest.raises(Exception, match='queue "default" does not exist') as raised, begin(url) as conn:
            note.enqueue(conn, "second")
        assert sqlstate(raised.value) == "VT001"


@pytest.mark.parametrize("begin", ASYNCHRONOUS)
def test_an_asynchronous_send_to_a_dropped_queue_has_that_code_too(app, url, db, begin):
    note = app.job(kind="note")(lambda text: None)

    async def send():
        async with begin(url) as conn:
            await note.aenqueue(conn, "text")

    asyncio.run(send())
    db.execute("SELECT vtq.drop_queue('default')")

    with pytest.raises(Exception, match='queue "default" does not exist') as raised:
        asyncio.run(send())
    assert sqlstate(raised.value) == "VT001"


@pytest.mark.parametrize("options", [{}, {"max_attempts": 3, "timeout": 60, "backoff": {"base": 1}, "delay": 5}])
def test_later_sends_plan_nothing_and_store_the_same_message(app, db, options):
    note = app.job(kind="note", headers={"tenant": AWKWARD}, **options)(lambda text: None)
    for _ in range(20):
        assert note.enqueue(db, f"{AWKWARD}\n").outcome == "sent"
    notices = []
    db.add_notice_handler(lambda notice: notices.append(notice.message_primary))
    db.execute("SET log_min_messages = panic; SET client_min_messages = log; SET log_planner_stats = on")

    note.enqueue(db, f"{AWKWARD}\n")

    assert "PLANNER STATISTICS" not in notices
    stored = "SELECT DISTINCT message, headers, max_attempts, policy, vt - enqueued_at FROM vtq.default"
    assert len(rows(db, stored)) == 1


def test_later_sends_accept_a_member_of_an_enum_as_the_queue(app, db):
    queues = enum.Enum("Queue", {"MAIN": "default"}, type=str)
    note = app.job(kind="note", queue=queues.MAIN)(lambda text: None)

    assert [note.enqueue(db, "text") for _ in range(3)] == [1, 2, 3]


def define_album(app):
    member = app.job(kind="member", keep_result=True)(lambda text: text)
    app.job(kind="subscriber", subscribe="album.*")(lambda text: None)
    app.migrate()
    return member, app.job(kind="summary")(lambda text: None).prepare(AWKWARD)


def assert_album_completed(db):
    assert rows(db, "SELECT headers ->> 'vtq_kind', message ->> 'text' FROM vtq.default_archive ORDER BY msg_id") == [
        (kind, AWKWARD) for kind in ("member", "member", "subscriber", "summary")
    ]


@pytest.mark.parametrize("begin", SYNCHRONOUS)
def test_a_synchronous_driver_supports_batches_results_and_topics(app, url, db, begin):
    member, summary = define_album(app)

    with begin(url) as conn:
        sealed = vtq.fan_out(conn, [member.prepare(AWKWARD)], on_success=summary)
        opened = vtq.create_batch(conn, name=AWKWARD)
        msg_id = member.using(batch_id=opened).enqueue(conn, AWKWARD)
        assert vtq.seal_batch(conn, opened)
        assert vtq.cancel_batch(conn, vtq.create_batch(conn)) == 0
        assert vtq.publish(conn, "album.created", {"text": AWKWARD}) == [("default", msg_id + 1)]
        with pytest.raises(RuntimeError, match="commit first"):
            member.result(conn, msg_id, timeout=120)
    testing.drain(app)

    with begin(url) as conn:
        assert member.result(conn, msg_id, timeout=120) == AWKWARD
        assert member.progress(conn, msg_id) is None
        assert (vtq.batch_status(conn, sealed).state, vtq.batch_status(conn, opened).name) == ("succeeded", AWKWARD)
    assert_album_completed(db)


@pytest.mark.parametrize("begin", ASYNCHRONOUS)
def test_an_asynchronous_driver_supports_batches_results_and_topics(app, url, db, begin):
    member, summary = define_album(app)

    async def main():
        async with begin(url) as conn:
            sealed = await vtq.afan_out(conn, [member.prepare(AWKWARD)], on_success=summary)
            opened = await vtq.acreate_batch(conn, name=AWKWARD)
            msg_id = await member.using(batch_id=opened).aenqueue(conn, AWKWARD)
            assert await vtq.aseal_batch(conn, opened)
            assert await vtq.acancel_batch(conn, await vtq.acreate_batch(conn)) == 0
            assert await vtq.apublish(conn, "album.created", {"text": AWKWARD}) == [("default", msg_id + 1)]
            with pytest.raises(RuntimeError, match="commit first"):
                await member.aresult(conn, msg_id, timeout=120)
        await testing.adrain(app)

        async with begin(url) as conn:
            assert await member.aresult(conn, msg_id, timeout=120) == AWKWARD
            assert await member.aprogress(conn, msg_id) is None
            assert (await vtq.abatch_status(conn, sealed)).state == "succeeded"

    asyncio.run(main())
    assert_album_completed(db)


def test_a_pool_or_an_engine_commits_immediately(app, url, db):
    job = app.job(lambda: None)

    async def enqueue_asynchronously():
        async with asyncpg.create_pool(url, min_size=1) as pool:
            await job.aenqueue(pool)
        async with psycopg_pool.AsyncConnectionPool(url, min_size=1, open=False) as pool:
            await job.aenqueue(pool)
        await job.aenqueue(create_async_engine(sqlalchemy_url(url, "asyncpg"), poolclass=sqlalchemy.NullPool))

    with psycopg_pool.ConnectionPool(url, min_size=1, open=False) as pool:
        job.enqueue(pool)
    job.enqueue(sqlalchemy.create_engine(sqlalchemy_url(url, "psycopg"), poolclass=sqlalchemy.NullPool))
    asyncio.run(enqueue_asynchronously())

    assert len(testing.enqueued(db, job)) == 5


def test_a_connection_of_the_wrong_type_is_rejected(app, url, db):
    job = app.job(lambda n=0: None)

    async def main():
        with pytest.raises(TypeError, match="not psycopg.Connection.*such as enqueue"):
            await job.aenqueue(db)
        async with psycopg_async(url) as conn:
            with pytest.raises(TypeError, match="not psycopg.AsyncConnection.*aenqueue"):
                job.enqueue(conn)

    asyncio.run(main())
    with pytest.raises(TypeError, match="first argument must be .* not builtins.int"):
        job.enqueue(7)


def test_a_forgotten_connection_is_reported_before_the_arguments(app):
    charge = app.job(lambda purchase, total: None)

    with pytest.raises(TypeError, match="first argument must be a synchronous connection"):
        charge.enqueue(1, total=1)
    with pytest.raises(TypeError, match="first argument must be an asynchronous connection"):
        asyncio.run(charge.aenqueue(1, total=1))


def test_enqueueing_before_migrating_names_the_remedy(app, db, empty_url):
    job = app.job(queue="missing")(lambda: None)
    remedy = "python -m vtq migrate"

    async def enqueue(begin):
        async with begin(empty_url) as conn:
            await job.aenqueue(conn)

    with pytest.raises(psycopg.errors.InvalidSchemaName, match=remedy), psycopg_connection(empty_url) as conn:
        job.enqueue(conn)
    with pytest.raises(sqlalchemy.exc.ProgrammingError, match=remedy), sqlalchemy_session(empty_url) as conn:
        vtq.enqueue_batch(conn, [job.prepare()])
    with pytest.raises(asyncpg.InvalidSchemaNameError, match=remedy):
        asyncio.run(enqueue(asyncpg_pooled))
    with pytest.raises(sqlalchemy.exc.DBAPIError, match=remedy):
        asyncio.run(enqueue(sqlalchemy_async_session))
    with pytest.raises(psycopg.Error, match="missing") as other:
        job.enqueue(db)
    assert not hasattr(other.value, "__notes__")


def test_an_older_schema_names_the_remedy(app, url):
    with psycopg.connect(url) as conn, conn.transaction(force_rollback=True):
        conn.execute("ALTER FUNCTION vtq.enqueue RENAME TO absent")
        with pytest.raises(psycopg.errors.UndefinedFunction, match="older than this package.*python -m vtq migrate"):
            app.job(lambda: None).enqueue(conn)


def test_a_payload_is_independent_of_the_client_encoding(app, url, db):
    job = app.job(lambda text: None)

    with psycopg.connect(url, client_encoding="latin1") as conn:
        job.enqueue(conn, AWKWARD)

    assert testing.enqueued(db, job) == [{"text": AWKWARD}]
