"""Intervals, and rescheduling a job."""

import asyncio
from datetime import UTC, datetime, timedelta

import psycopg
import pytest
from conftest import rows

import vtq


def test_an_interval_is_declared_or_added(app: vtq.App, db: psycopg.Connection) -> None:
    @app.job(schedule=timedelta(minutes=90))
    def sync() -> None: ...

    app.migrate()
    sync.schedule_add(db, vtq.Schedule(timedelta(hours=1.5), name="added"))

    assert rows(db, "SELECT cron, missed FROM vtq.schedule_list()") == [("@every 5400s", "once")] * 2


def test_reschedule_changes_only_a_waiting_job_of_its_kind(app: vtq.App, db: psycopg.Connection, url: str) -> None:
    @app.job
    def remind() -> None: ...

    @app.job
    def other() -> None: ...

    async def make_due() -> bool:
        async with await psycopg.AsyncConnection.connect(url) as conn:
            return await remind.areschedule(conn, msg_id, visible_at=datetime(2000, 1, 1, tzinfo=UTC))

    msg_id = remind.enqueue(db)
    read = "SELECT msg_id FROM vtq.read('default')"

    assert remind.reschedule(db, msg_id, delay="2h")
    assert not other.reschedule(db, msg_id, delay=0)
    assert rows(db, read) == []
    assert asyncio.run(make_due())
    assert rows(db, read) == [(msg_id,)]
    assert not remind.reschedule(db, msg_id, delay=0)
    with pytest.raises(TypeError, match="either delay or visible_at"):
        remind.reschedule(db, msg_id)
