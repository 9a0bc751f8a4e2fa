"""A job is done only if its work was done. The conformance suite has the table of outcomes for all languages."""

import asyncio
import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from conftest import finish, rows, send, wait_until

import vtq
from vtq import testing

TIMEOUT = {"timeout": 0.1, "max_attempts": 1}


def outlast_timeout(ctx: vtq.Context) -> None:
    """No public check could wait for the timeout without seeing it."""
    wait_until(lambda: ctx._cancel_cause)


def dead(db: psycopg.Connection) -> dict[str, str]:
    sql = "SELECT headers ->> 'vtq_kind', headers #>> '{vtq_dead_letter,error_class}' FROM vtq.default_dlq"
    return dict(rows(db, sql))


@pytest.fixture(params=["worker", "run_jobs"])
def work(request, app, db):
    return lambda: testing.drain(app, grace=120) if request.param == "worker" else testing.run_jobs(db, app)


def test_a_late_success_counts_unless_the_handler_has_seen_its_timeout(app, db, work):
    @app.job(kind="never_asks", **TIMEOUT)
    def never_asks(ctx: vtq.Context):
        outlast_timeout(ctx)

    @app.job(kind="asks_in_a_thread", **TIMEOUT)
    def asks_in_a_thread(ctx: vtq.Context):
        with ThreadPoolExecutor() as pool:
            pool.submit(wait_until, lambda: ctx.cancelled)

    @app.job(kind="catches_from_a_step", **TIMEOUT)
    def catches_from_a_step(ctx: vtq.Context):
        outlast_timeout(ctx)
        with contextlib.suppress(asyncio.CancelledError):
            ctx.step("ship", lambda: None)

    @app.job(kind="catches_in_a_coroutine", **TIMEOUT)
    async def catches_in_a_coroutine():
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Event().wait()

    jobs = (never_asks, asks_in_a_thread, catches_from_a_step, catches_in_a_coroutine)
    vtq.enqueue_batch(db, [job.prepare() for job in jobs])

    assert work() == vtq.Summary(done=1, dead=3)
    assert dead(db) == {job.kind: "timed_out" for job in jobs[1:]}


def test_a_late_deferral_counts_unless_the_handler_has_seen_its_timeout(app, db, work):
    @app.job(**TIMEOUT)
    def poll(ctx: vtq.Context, looks: bool):
        outlast_timeout(ctx)
        if looks:
            assert ctx.cancelled
        raise vtq.Defer(3600)

    vtq.enqueue_batch(db, [poll.prepare(False), poll.prepare(True)])
    work()

    assert rows(db, "SELECT msg_id, attempts FROM vtq.find('default')") == [(1, 0)]
    assert dead(db) == {poll.kind: "timed_out"}


def test_a_step_is_saved_unless_its_function_has_seen_the_timeout(app, url, db):
    @app.job(max_attempts=1)
    def move(ctx: vtq.Context, number: int, looks: bool):
        def copy() -> None:
            conn.execute("INSERT INTO effect VALUES (%s)", [number])
            # A real timeout could arrive before the step has begun.
            ctx._cancel("timeout")
            if looks:
                assert ctx.cancelled

        with psycopg.connect(url, autocommit=True) as conn, conn.transaction():
            ctx.step("copy", copy, conn=conn)

    vtq.enqueue_batch(db, [move.prepare(1, False), move.prepare(2, True)])

    assert testing.drain(app, grace=120) == vtq.Summary(done=1, dead=1)
    assert rows(db, "SELECT n FROM effect") == [(1,)]


@pytest.mark.parametrize("options", [{}, {"attempts": 2}])
def test_a_step_that_has_stopped_early_runs_again_in_the_next_delivery(app, options):
    ctx = testing.context()

    @app.job
    def move(ctx: vtq.Context, times_out: bool):
        def copy() -> str:
            if times_out:
                ctx._cancel("timeout")
            return "half" if ctx.cancelled else "all"

        return ctx.step("copy", copy, **options)

    with pytest.raises(asyncio.CancelledError):
        testing.run(move, ctx, True)
    assert testing.run(move, ctx.replay(), False) == "all"


def test_run_raises_a_cancellation_that_the_handler_has_seen_unless_it_completes_the_job(app):
    @app.job
    def export(ctx: vtq.Context, looks: bool, completes: bool):
        if looks:
            assert ctx.cancelled
        if completes:
            ctx.complete(None)
        return "exported"

    assert testing.run(export, testing.context(cancelled=True), False, False) == "exported"
    assert testing.run(export, testing.context(cancelled=True), True, True) == "exported"
    with pytest.raises(asyncio.CancelledError):
        testing.run(export, testing.context(cancelled=True), True, False)


async def send_mail() -> None:
    raise ConnectionError("the server is down")


def send_mails():
    yield


async def stream_mails():
    yield


class LazyQuery:
    def __await__(self):
        return send_mail().__await__()


def submit_mail():
    with ThreadPoolExecutor() as pool:
        return pool.submit(asyncio.run, send_mail())


@pytest.mark.parametrize(
    ("returned", "error"),
    [
        (send_mail, TypeError),
        (send_mails, TypeError),
        (stream_mails, TypeError),
        (submit_mail, ConnectionError),
    ],
)
def test_a_function_that_returns_its_work_does_not_succeed_without_it(returned, error):
    with pytest.raises(error):
        testing.run(vtq.App().job(kind="mail")(lambda: returned()))


def test_a_function_may_return_an_awaitable_that_is_not_of_asyncio():
    handle = LazyQuery()

    assert testing.run(vtq.App().job(kind="submit")(lambda: handle)) is handle


@pytest.mark.parametrize(
    ("returned", "error"),
    [
        (send_mail, TypeError),
        (send_mails, TypeError),
        (stream_mails, TypeError),
        (LazyQuery, ConnectionError),
        (submit_mail, ConnectionError),
        (lambda: asyncio.create_task(send_mail()), ConnectionError),
    ],
)
def test_a_coroutine_that_returns_its_work_does_not_succeed_without_it(returned, error):
    @vtq.App().job
    async def mail():
        return returned()

    with pytest.raises(error):
        testing.run(mail)


def test_an_attempt_lasts_while_its_thread_runs_although_middleware_has_stopped_waiting(app, db):
    has_started, has_given_up, is_reported = threading.Event(), threading.Event(), threading.Event()
    app.on_error(lambda failure: is_reported.set())
    reported_early = []

    @app.middleware
    async def time_limit(ctx: vtq.Context):
        async def expire() -> None:
            await asyncio.to_thread(has_started.wait)
            limit.reschedule(0)

        try:
            async with asyncio.timeout(None) as limit, asyncio.TaskGroup() as tasks:
                tasks.create_task(expire())
                yield
        finally:
            has_given_up.set()

    @app.job(max_attempts=1)
    def export():
        has_started.set()
        has_given_up.wait()
        reported_early.append(is_reported.wait(0.5))

    export.enqueue(db)

    assert testing.drain(app) == vtq.Summary(dead=1)
    assert reported_early == [False]


def test_app_run_does_not_wait_for_a_subprocess_of_a_cancelled_job(url, db, python):
    script = """
import asyncio, vtq
app = vtq.App()
browsers = []

@app.job(kind="browse")
async def browse():
    browsers.append(await asyncio.create_subprocess_exec("cat", stdin=asyncio.subprocess.PIPE))
    await asyncio.Event().wait()

@app.on_shutdown
async def close():
    for browser in browsers:
        await browser.communicate(b"quit")

app.run(once=True, grace=600)
"""
    send(db, "browse", timeout=0.5, max_attempts=1)

    finish(python(url, "-c", script))

    assert dead(db) == {"browse": "timed_out"}
