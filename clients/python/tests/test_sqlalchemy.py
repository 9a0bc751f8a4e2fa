"""SQLAlchemy sessions treat each call that writes as a write."""

import asyncio

import pytest
import sqlalchemy
import transaction
import zope.sqlalchemy
from conftest import finish, rows
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker
from test_drivers import sqlalchemy_url
from test_run_jobs import Effect

import vtq
from vtq import testing

TABLES = [sqlalchemy.Table(name, sqlalchemy.MetaData()) for name in ("first", "second")]
STATE = """
SELECT (SELECT json_agg(m ORDER BY msg_id)::text FROM vtq."default" AS m), (SELECT count(*) FROM vtq.default_dlq),
    (SELECT json_agg(b)::text FROM vtq._batch AS b)
"""


def engine_of(url, **options):
    return sqlalchemy.create_engine(sqlalchemy_url(url, "psycopg"), poolclass=sqlalchemy.NullPool, **options)


@pytest.fixture
def writes(app, db):
    """Every function that writes. Each call changes `STATE`."""
    job = app.job(kind="job", subscribe="topic")(lambda: None)
    app.migrate()
    dead = vtq.enqueue_batch(db, [job.prepare(), job.prepare()])
    db.execute("SELECT vtq.dead_letter('default', msg_id, read_ct) FROM vtq.read('default', qty => 2)")
    job.enqueue(db)
    ((frames,),) = rows(db, """SELECT vtq.inline_read('[{"name": "default", "kinds": ["job"]}]')""")
    ctx, queued, batches = vtq.Context(frames[0], print, str), job.enqueue(db), [vtq.create_batch(db) for _ in "ab"]
    return [
        job.enqueue,
        lambda conn: vtq.enqueue_batch(conn, [job.prepare()]),
        lambda conn: vtq.fan_out(conn, [job.prepare()]),
        vtq.create_batch,
        lambda conn: vtq.seal_batch(conn, batches[0]),
        lambda conn: vtq.cancel_batch(conn, batches[1]),
        lambda conn: vtq.publish(conn, "topic", {}),
        ctx.complete,
        lambda conn: job.cancel(conn, queued),
        lambda conn: job.retry_dead_letters(conn, dead[:1]),
        job.purge_dead_letters,
    ]


@pytest.mark.parametrize(
    "is_write",
    [lambda clause: isinstance(clause, sqlalchemy.Update | sqlalchemy.Delete), lambda clause: clause.is_dml],
    ids=["class", "is_dml"],
)
def test_a_routing_session_uses_the_primary(app, url, db, writes, is_write):
    primary = engine_of(url)

    class Routed(Session):
        def get_bind(self, mapper=None, clause=None):
            assert is_write(clause), "the statement went to the replica"
            return primary

    with Routed() as session:
        for write in writes:
            write(session)
        assert app._find("default", "job").dead_letters(session) == []


def test_a_transaction_manager_commits_each_write(app, url, db, writes):
    manager, session = transaction.TransactionManager(), scoped_session(sessionmaker(engine_of(url)))
    zope.sqlalchemy.register(session, transaction_manager=manager)

    for number, write in enumerate(writes):
        before = rows(db, STATE)
        with manager:
            write(session)
        assert rows(db, STATE) != before, number


def test_a_session_without_a_default_bind_uses_its_only_database(app, url, db):
    job = app.job(lambda: None)

    async def enqueue():
        engine = create_async_engine(sqlalchemy_url(url, "asyncpg"), poolclass=sqlalchemy.NullPool)
        async with AsyncSession(binds=dict.fromkeys(TABLES, engine)) as session, session.begin():
            await job.aenqueue(session)

    asyncio.run(enqueue())
    with Session(binds=dict.fromkeys(TABLES, engine_of(url))) as session:
        job.enqueue(session)
        assert len(testing.enqueued(session, job)) == 2
        assert testing.run_jobs(session, app).done == 2
    with (
        Session(binds={table: engine_of(url) for table in TABLES}) as session,
        pytest.raises(sqlalchemy.exc.UnboundExecutionError, match="2 PostgreSQL binds and no default"),
    ):
        job.enqueue(session)


def test_a_session_works_after_the_mappers_are_cleared(url, python):
    program = f"""
import sqlalchemy.orm, vtq
job = vtq.App().job(lambda: None)
with sqlalchemy.orm.Session(sqlalchemy.create_engine({sqlalchemy_url(url, "psycopg")!r})) as session:
    job.enqueue(session)
    sqlalchemy.orm.clear_mappers()
    print("ID", job.enqueue(session))
"""
    assert "ID 2" in finish(python(url, "-c", program))


def test_enqueue_flushes_a_session_only_if_a_text_statement_does(app, url):
    job = app.job(kind="job")(lambda: None)

    def pending_after(call):
        with Session(engine_of(url)) as session:
            session.add(Effect(n=1))
            call(session)
            return len(session.new)

    assert pending_after(job.enqueue) == pending_after(lambda session: session.execute(sqlalchemy.text("SELECT 1")))
