"""A session that closes with nothing but jobs in its transaction has probably missed a commit."""

import asyncio

import pytest
from conftest import rows
from sqlalchemy import NullPool, event, select, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker
from test_drivers import sqlalchemy_url
from test_run_jobs import Effect
from test_sqlalchemy import engine_of

import vtq
from vtq import testing

confirm = vtq.App().job(kind="confirm")(lambda n=0: None)

ACTIONS = {
    "enqueue": confirm.enqueue,
    "unique": confirm.using(unique_key="key").enqueue,
    "bulk": lambda session: vtq.enqueue_batch(session, [confirm.prepare(), confirm.prepare()]),
    "empty_bulk": lambda session: vtq.enqueue_batch(session, []),
    "fan_out": lambda session: vtq.fan_out(session, [confirm.prepare()]),
    "publish": lambda session: vtq.publish(session, "topic", {}),
    "add": lambda session: session.add(Effect(n=1)),
    "insert": lambda session: session.execute(text("INSERT INTO effect VALUES (1)")),
    "select": lambda session: session.execute(select(Effect)),
    "test_helper": lambda session: testing.enqueued(session, confirm),
    "begin": Session.begin,
    "commit": Session.commit,
    "commit_connection": lambda session: session.connection().commit(),
    "rollback": Session.rollback,
    "close": Session.close,
}


def warnings(caplog):
    return [record.getMessage() for record in caplog.records if getattr(record, "event", "") == "enqueue_discarded"]


def test_an_enqueue_after_the_commit_is_reported(url, db, caplog):
    session = scoped_session(sessionmaker(engine_of(url)))
    session.add(effect := Effect(n=1))
    session.commit()
    # Reading the expired attribute begins the next transaction.
    confirm.enqueue(session, effect.n)
    session.remove()

    (warning,) = warnings(caplog)
    assert "job confirm (default) was discarded" in warning
    assert rows(db, 'SELECT * FROM vtq."default"') == []


@pytest.mark.parametrize(
    ("program", "count"),
    [
        ("enqueue enqueue select", 1),
        ("enqueue commit unique", 1),
        ("bulk close fan_out close publish", 3),
        ("enqueue commit select", 0),
        ("enqueue commit_connection", 0),
        ("enqueue rollback", 0),
        ("begin enqueue", 0),
        ("add enqueue", 0),
        ("insert enqueue", 0),
        ("enqueue add", 0),
        ("enqueue insert enqueue", 0),
        ("enqueue test_helper", 0),
        ("empty_bulk", 0),
    ],
)
def test_only_a_transaction_without_other_writes_or_an_explicit_end_is_reported(url, caplog, program, count):
    with Session(engine_of(url)) as session:
        for action in program.split():
            ACTIONS[action](session)

    assert len(warnings(caplog)) == count


def test_an_exception_autocommit_and_an_outer_transaction_are_not_reported(url, db, caplog):
    with pytest.raises(KeyError), Session(engine_of(url)) as session:
        confirm.enqueue(session)
        raise KeyError
    with Session(engine_of(url, isolation_level="AUTOCOMMIT")) as session:
        confirm.enqueue(session)
    with engine_of(url).begin() as connection, Session(connection) as session:
        confirm.enqueue(session)

    assert warnings(caplog) == []
    assert rows(db, 'SELECT count(*) FROM vtq."default"') == [(2,)]


@pytest.mark.parametrize("driver", ["asyncpg", "psycopg"])
@pytest.mark.parametrize(("level", "count"), [("READ COMMITTED", 1), ("AUTOCOMMIT", 0)])
def test_an_asynchronous_session_is_watched_too(url, caplog, driver, level, count):
    async def request():
        engine = create_async_engine(sqlalchemy_url(url, driver), poolclass=NullPool, isolation_level=level)
        async with AsyncSession(engine) as session:
            await confirm.aenqueue(session)
            await session.commit()
            await confirm.aenqueue(session)

    asyncio.run(request())

    assert len(warnings(caplog)) == count


@pytest.mark.parametrize("name", ["after_transaction_end", "after_flush", "do_orm_execute", "transient_to_pending"])
def test_a_listener_of_the_session_can_enqueue(url, db, name):
    with Session(engine_of(url)) as session:
        pending = [1]

        def listener(*_):
            if pending:
                confirm.enqueue(session, pending.pop())

        event.listen(session, name, listener)
        for action in ("select", "commit", "add", "commit"):
            ACTIONS[action](session)

    assert rows(db, 'SELECT count(*) FROM vtq."default"') == [(1,)]


def test_queries_get_no_hook(url):
    """With such a hook, SQLAlchemy 2.0.44 rejects yield_per together with selectinload."""
    with Session(engine_of(url)) as session:
        confirm.enqueue(session)

        assert not session.dispatch.do_orm_execute
