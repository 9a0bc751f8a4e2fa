import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import date
from decimal import Decimal

import asyncpg
import psycopg
import psycopg_pool
import pytest
from conftest import rows, wait_until

import vtq
from vtq import testing

LIMIT = 120
WAITERS = 1000


@dataclass
class Quote:
    price: Decimal
    until: date


QUOTE = Quote(Decimal("0.12345678901234567890"), date(2100, 1, 1))


def test_a_result_has_the_handlers_return_type(app, db):
    @app.job(keep_result=60)
    async def quote() -> Quote:
        return QUOTE

    nothing = app.job(kind="nothing", keep_result=True)(lambda: None)
    zero = app.job(kind="zero", keep_result=True)(lambda: 0)
    ids = {job: job.enqueue(db) for job in (quote, nothing, zero)}
    testing.drain(app)

    assert [job.result(db, msg_id, timeout=LIMIT) for job, msg_id in ids.items()] == [QUOTE, None, 0]
    assert quote.result(db, ids[quote], timeout=0) == testing.run(quote) == QUOTE


def test_a_return_value_is_encoded_only_on_request(app, db, caplog):
    job = app.job(lambda: threading.Lock())
    ignored, wanted = vtq.enqueue_batch(db, [job.prepare(), job.using(keep_result=True).prepare()])

    assert testing.drain(app) == vtq.Summary(done=2)

    with pytest.raises(vtq.ResultError, match="keep_result") as raised:
        job.result(db, ignored, timeout=LIMIT)
    assert raised.value.state == "unknown"
    with pytest.raises(vtq.ResultError, match="invalid result for job") as raised:
        job.result(db, wanted, timeout=LIMIT)
    assert raised.value.state == "invalid_result"
    assert caplog.text.count("is done, but its result is not stored: invalid result for job") == 1
    with pytest.raises(vtq.PayloadError, match="invalid result for job"):
        testing.run(job.using(keep_result=True))


@pytest.mark.parametrize("value", [threading.Lock(), float("nan"), "\0", "\ud800"], ids=["lock", "nan", "nul", "half"])
def test_run_jobs_completes_a_job_whose_result_cannot_be_stored(app, db, value):
    job = app.job(keep_result=True)(lambda: value)
    msg_id = job.enqueue(db)

    assert testing.run_jobs(db, app) == vtq.Summary(done=1)

    with pytest.raises(vtq.ResultError, match="the message is done, but invalid result for job") as raised:
        job.result(db, msg_id, timeout=0)
    assert raised.value.state == "invalid_result"


def test_an_unsupported_return_type_is_rejected_before_the_send(app, db):
    @app.job
    def start() -> threading.Thread: ...

    start.enqueue(db)
    with pytest.raises(TypeError, match="return type of job 'start' cannot be stored"):
        start.using(keep_result=True).enqueue(db)


def test_complete_stores_a_result_in_its_transaction(app, url, db):
    @app.job(keep_result=True)
    def quote(ctx: vtq.Context) -> Quote:
        with psycopg.connect(url) as conn:
            ctx.complete(conn, QUOTE)
        return Quote(Decimal(0), QUOTE.until)

    msg_id = quote.enqueue(db)
    testing.drain(app)

    assert quote.result(db, msg_id, timeout=LIMIT) == QUOTE


@pytest.mark.parametrize("timeout", [0, 0.05])
def test_a_wait_times_out_and_leaves_the_connection_usable(app, url, db, timeout):
    job = app.job(keep_result=True)(lambda: None)
    msg_id = job.enqueue(db)

    async def main():
        async with asyncpg.create_pool(url, min_size=1) as pool, pool.acquire() as conn:
            with pytest.raises(TimeoutError, match=f"default/{msg_id} has not ended"):
                await job.aresult(conn, msg_id, timeout=timeout)
            assert await conn.fetchval("SELECT 1") == 1

    asyncio.run(main())
    with pytest.raises(TimeoutError, match=f"default/{msg_id} has not ended"):
        job.result(db, msg_id, timeout=timeout)


def test_a_wait_times_out_while_its_pool_is_exhausted(app, url, db):
    job = app.job(keep_result=True)(lambda: None)

    with (
        psycopg_pool.ConnectionPool(url, min_size=1, open=False) as pool,
        pool.connection(),
        pytest.raises(TimeoutError),
    ):
        job.result(pool, job.enqueue(db), timeout=0.05)


def test_a_wait_on_a_fixed_snapshot_is_rejected(app, url, db):
    job = app.job(keep_result=True)(lambda: None)

    with psycopg.connect(url) as conn:
        conn.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        with pytest.raises(RuntimeError, match="repeatable read"):
            job.result(conn, job.enqueue(db), timeout=LIMIT)


def test_a_failed_or_cancelled_waiter_affects_no_other(app, url, db):
    job = app.job(keep_result=True)(lambda: 7)
    lost = vtq.App().job(queue="missing")(lambda: None)
    msg_id = job.enqueue(db)

    async def main():
        async with asyncpg.create_pool(url, min_size=1) as pool:
            first, second = (asyncio.create_task(job.aresult(pool, msg_id, timeout=LIMIT)) for _ in range(2))
            with pytest.raises(asyncpg.PostgresError, match="missing"):
                await lost.aresult(pool, 1, timeout=LIMIT)
            first.cancel()
            await testing.adrain(app)
            return await second

    assert asyncio.run(main()) == 7


class Crowd:
    """Jobs for many waiters. A quarter each succeed later, fail, are cancelled, or are done before the wait."""

    def __init__(self, app, db):
        self.app, self.db = app, db

        @app.job(keep_result=True)
        async def job(n: int) -> int:
            if n % 4 == 1:
                raise vtq.PermanentError("refused")
            return n

        self.job = job
        self.ids = vtq.enqueue_batch(db, [job.using(delay=3600 * (n % 4 < 3)).prepare(n) for n in range(WAITERS)])
        testing.drain(app)

    def end_the_rest(self):
        self.db.execute(
            "SELECT vtq.cancel_all('default', jsonb_build_object('msg_id', %s::bigint[]))", [self.ids[2::4]]
        )
        self.db.execute("SELECT vtq.run_now_all('default', '{}')")
        testing.drain(self.app, concurrency=100)

    def check(self, outcomes):
        states = [outcome.state if isinstance(outcome, vtq.ResultError) else outcome for outcome in outcomes]
        assert states == [(n, "dead", "cancelled", n)[n % 4] for n in range(WAITERS)]


def test_1000_coroutines_wait_on_one_connection_of_their_pool(app, url, db):
    crowd, opened = Crowd(app, db), []

    async def record(conn):
        opened.append(conn)

    async def main():
        async with asyncpg.create_pool(url, min_size=0, max_size=20, init=record) as pool:
            waits = [asyncio.create_task(crowd.job.aresult(pool, msg_id, timeout=LIMIT)) for msg_id in crowd.ids]
            await asyncio.wait(waits[3::4])
            assert sum(wait.done() for wait in waits) == WAITERS / 4
            await asyncio.to_thread(crowd.end_the_rest)
            return await asyncio.gather(*waits, return_exceptions=True)

    crowd.check(asyncio.run(main()))
    assert len(opened) == 1


def test_1000_threads_wait_on_one_connection_of_their_pool(app, url, db):
    crowd = Crowd(app, db)

    with psycopg_pool.ConnectionPool(url, min_size=1, max_size=20, timeout=LIMIT, open=False) as pool:
        pool.wait(LIMIT)
        with ThreadPoolExecutor(WAITERS) as threads:
            waits = [threads.submit(crowd.job.result, pool, msg_id, timeout=LIMIT) for msg_id in crowd.ids]
            wait_until(lambda: all(wait.done() for wait in waits[3::4]))
            wait_until(lambda: sum(wait.running() for wait in waits) == WAITERS * 3 / 4)
            crowd.end_the_rest()

        crowd.check([wait.exception() or wait.result() for wait in waits])
        assert pool.get_stats()["connections_num"] == 1


def test_progress_is_visible_while_the_job_runs(app, db):
    seen = []

    @app.job
    def convert(ctx: vtq.Context):
        ctx.report_progress(40, "resizing \udc80")
        wait_until(lambda: convert.progress(db, ctx.msg_id))
        seen.append(convert.progress(db, ctx.msg_id))

    msg_id = convert.enqueue(db)
    assert convert.progress(db, msg_id) is None
    testing.drain(app)

    assert [(progress.percent, progress.note) for progress in seen] == [(40, "resizing ?")]
    assert convert.progress(db, msg_id) is None
    assert rows(db, "SELECT FROM vtq.dlq_list('default')") == []


def test_a_test_context_records_and_validates_progress():
    ctx = testing.context()

    ctx.report_progress(40)
    ctx.report_progress(note="resizing")

    assert ctx.progress == [(40, None), (None, "resizing")]
    for arguments in [(), ("half",), (float("nan"),), (1, 2)]:
        with pytest.raises(TypeError, match="percent|note"):
            ctx.report_progress(*arguments)


@pytest.fixture
def reserve(app):
    class CartError(vtq.PermanentError):
        pass

    @app.job(keep_result=True)
    def reserve(ctx: vtq.Context):
        raise KeyError("bug") if ctx.attempt == 1 else CartError("none: left", code="sold_out")

    return reserve


def last_error(job, conn, msg_id):
    error = pytest.raises(vtq.ResultError, job.result, conn, msg_id, timeout=LIMIT).value
    return error.state, error.error_class, error.code, error.message


def test_a_role_that_may_read_attempts_learns_which_error_has_ended_a_job(app, reserve, db):
    msg_id, cancelled = reserve.enqueue(db), reserve.enqueue(db)
    reserve.cancel(db, cancelled)
    testing.run_jobs(db, app, skip_delays=True)
    sold_out = ("dead", "CartError", "sold_out", "none: left")
    role = f"{db.info.dbname}_sender"

    assert last_error(reserve, db, cancelled) == ("cancelled", None, None, None)
    with db.transaction(force_rollback=True):
        db.execute(f"CREATE ROLE {role}; SELECT vtq.grant('default', '{role}', 'send_unique'); SET ROLE {role}")
        assert last_error(reserve, db, msg_id) == sold_out
        db.execute(f"RESET ROLE; REVOKE SELECT ON vtq.default_attempts FROM {role}; SET ROLE {role}")
        assert last_error(reserve, db, msg_id) == ("dead", None, None, None)
    with db.transaction(force_rollback=True):
        reserve.purge_dead_letters(db)
        db.execute("SELECT vtq.rename_queue('default', 'renamed')")
        assert last_error(reserve, db, msg_id) == sold_out


def test_a_job_that_dies_during_a_check_has_its_error(app, reserve, db, url):
    msg_id = reserve.enqueue(db)

    with psycopg.connect(url, autocommit=True) as conn, ThreadPoolExecutor() as pool:
        with db.transaction():
            db.execute('LOCK vtq."default"')
            testing.run_jobs(db, app, skip_delays=True)
            waiter = pool.submit(last_error, reserve, conn, msg_id)
            wait_until(lambda: rows(db, "SELECT unnest(pg_blocking_pids(%s))", conn.info.backend_pid))

        assert waiter.result()[2] == "sold_out"


def test_an_error_from_before_a_retry_is_not_reported(reserve, db):
    msg_id = reserve.enqueue(db)
    end = "SELECT vtq.dead_letter('default', msg_id, read_ct, 'by_operator', %s::jsonb) FROM vtq.read('default')"
    db.execute(end, ['{"class": "Obsolete", "message": "the message"}'])
    db.execute("SELECT vtq.redrive_all('default')")
    db.execute(end, [None])

    assert last_error(reserve, db, msg_id) == ("dead", None, None, None)


def test_the_error_outlasts_the_attempts(app, reserve, db):
    msg_id = reserve.enqueue(db)
    testing.run_jobs(db, app, skip_delays=True)
    db.execute("TRUNCATE vtq.default_attempts")

    assert last_error(reserve, db, msg_id) == ("dead", "CartError", "sold_out", "none: left")
