"""A worker inside the application's process, which the engine cannot replace."""

import asyncio
import threading
import time

import pytest
from conftest import rows

import vtq

FAST = {"grace": 0.1, "flags": ["--quiet"]}


@pytest.fixture
def release():
    """Ends the stuck handlers of a test."""
    event = threading.Event()
    yield event
    event.set()


async def until(condition):
    async with asyncio.timeout(120):
        while not condition():
            await asyncio.sleep(0.02)


def test_a_worker_whose_slots_are_all_stuck_fails_without_reading_more(app, db, release):
    hang = app.job(kind="hang", timeout=0.1, max_attempts=1)(lambda: release.wait())
    good = app.job(kind="good")(lambda: None)
    vtq.enqueue_batch(db, [hang.prepare(), hang.prepare()])

    async def main():
        worker = asyncio.create_task(app.arun(concurrency=2, **FAST))
        await until(lambda: len(rows(db, "SELECT * FROM vtq.stuck_handlers()")) == 2)
        good.enqueue(db)
        await worker

    with pytest.raises(vtq.EngineError, match="every slot of a worker pool has a stuck handler"):
        asyncio.run(main())

    assert rows(db, "SELECT error_class FROM vtq.dlq_list('default')") == [("timed_out",)] * 2
    assert rows(db, "SELECT state, read_ct FROM vtq.find('default')") == [("ready", 0)]


def test_a_stuck_thread_inside_asynchronous_middleware_does_not_keep_the_event_loop_open(app, db, release):
    returned = []
    hang = app.job(kind="hang", timeout=0.1, max_attempts=1)(lambda: returned.append(release.wait(120)))
    hang.enqueue(db)

    @app.middleware
    async def trace(ctx: vtq.Context):
        yield

    assert app.run(once=True, **FAST) == vtq.Summary(dead=1)
    assert returned == []


def test_a_key_is_kept_while_its_stuck_handler_runs(app, db, release):
    events = []

    @app.job(timeout=0.1, max_attempts=1)
    def keyed(number: int):
        events.append(f"start {number}")
        release.wait()
        events.append(f"end {number}")

    other = app.job(kind="other")(lambda: events.append("other"))
    vtq.enqueue_batch(db, [keyed.using(exclusive_key="k").prepare(number) for number in (1, 2)])

    async def main():
        worker = asyncio.create_task(app.arun(visibility_timeout=2, **FAST))
        await until(lambda: rows(db, "SELECT kind FROM vtq.stuck_handlers()"))
        # The lease has been renewed, and the worker still reads.
        await until(lambda: rows(db, "SELECT 1 FROM vtq.default WHERE last_read_at < now() - interval '3 s'"))
        other.enqueue(db)
        await until(lambda: "other" in events)
        release.set()
        await until(lambda: "end 2" in events and not rows(db, "SELECT kind FROM vtq.stuck_handlers()"))
        worker.cancel()
        await asyncio.wait([worker])

    asyncio.run(main())

    assert events == ["start 1", "other", "end 1", "start 2", "end 2"]


def test_a_worker_that_runs_once_waits_for_a_stuck_job_with_a_key(app, db):
    # This outlasts the 5 s after which other workers give up on their only slot.
    slow = app.job(kind="slow", timeout=0.1, max_attempts=1, exclusive_key="k")(lambda: time.sleep(7.5))
    after = app.job(kind="after", exclusive_key="k")(lambda: None)
    vtq.enqueue_batch(db, [slow.prepare(), after.prepare()])

    assert app.run(once=True, concurrency=1, **FAST) == vtq.Summary(done=2)


def test_a_job_does_not_time_out_while_another_blocks_the_event_loop(app, db):
    @app.job
    async def block():
        time.sleep(3)  # noqa: ASYNC251

    @app.job(timeout=1, max_attempts=1)
    async def quick(): ...

    @app.job(timeout=2, max_attempts=1)
    async def started_earlier():
        await asyncio.sleep(0.01)

    vtq.enqueue_batch(db, [started_earlier.prepare(), block.prepare(), *[quick.prepare()] * 5])

    assert app.run(once=True, **FAST) == vtq.Summary(done=7)


def test_a_worker_in_a_task_logs_why_it_has_stopped(empty_url, caplog):
    app = vtq.App(empty_url)
    app.job(lambda: None)

    async def main():
        await asyncio.wait([task := asyncio.create_task(app.arun())])
        return task.exception()

    assert isinstance(asyncio.run(main()), vtq.EngineError)
    [record] = [record for record in caplog.records if record.levelname == "ERROR"]
    assert record.event == "failed" and "migrate" in record.getMessage()
