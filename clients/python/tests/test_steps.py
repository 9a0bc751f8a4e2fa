"""Steps in a worker. tests/conformance covers the scenarios that all languages share."""

import asyncio
import logging
import threading
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from decimal import Decimal
from functools import partial
from http import HTTPStatus
from urllib.error import HTTPError

import psycopg
import pytest
from conftest import rows, wait_until
from opentelemetry.sdk.trace import TracerProvider
from test_drivers import ASYNCHRONOUS, AWKWARD, SYNCHRONOUS, Rollback

import vtq
from vtq import _drivers, testing

EXACT = Decimal("1.10000000000000000001")
INSERT = "INSERT INTO effect VALUES ($1::text::integer) RETURNING ''"
AT_ONCE = {"kind": "fixed", "base": 0.001}


@dataclass
class Payment:
    total: Decimal
    parcels: tuple[int, ...]


def pay(calls) -> Payment:
    calls.append("pay")
    return Payment(EXACT, (1, 2))


def steps(db, msg_id):
    return dict(rows(db, "SELECT name, state FROM vtq.steps('default', %s)", msg_id))


def errors(db, job):
    return [(dead.error.error_class, dead.error.message) for dead in job.dead_letters(db)]


@pytest.mark.parametrize("variant", ["sync", "async", "sync in async middleware"])
def test_a_job_resumes_after_a_failure_a_sleep_a_signal_and_its_children(app, db, variant):
    calls, seen = [], []

    @app.job
    async def label(n: int) -> Payment:
        return Payment(EXACT, (n,))

    @app.job
    def total() -> Decimal:
        return EXACT

    def sync(ctx: vtq.Context):
        payment = ctx.step(AWKWARD, partial(pay, calls))
        ctx.step("flaky", lambda: 1 // (ctx.attempt - 1))
        ctx.sleep("cool off", 0)
        winner = ctx.wait_any("decision", ["approved", "declined"])
        approval = ctx.wait(winner, returns=Payment)
        results = ctx.call("labels", [*map(label.prepare, payment.parcels), total.prepare()])
        seen.append((ctx.attempt, payment, winner, approval, results, ctx.call("none", [])))

    async def on_loop(ctx: vtq.Context):
        payment = await ctx.astep(AWKWARD, lambda: asyncio.to_thread(pay, calls), returns=Payment)
        await ctx.astep("flaky", lambda: 1 // (ctx.attempt - 1))
        await ctx.asleep("cool off", 0)
        winner = await ctx.await_any("decision", ["approved", "declined"])
        approval = await ctx.await_for(winner, returns=Payment)
        results = await ctx.acall("labels", [*map(label.prepare, payment.parcels), total.prepare()])
        seen.append((ctx.attempt, payment, winner, approval, results, await ctx.acall("none", [])))

    job = app.job(backoff=AT_ONCE)(on_loop if variant == "async" else sync)
    if variant == "sync in async middleware":

        @app.middleware
        async def nothing(ctx):
            yield

    msg_id = job.enqueue(db)
    drain_until(app, lambda: "decision" in steps(db, msg_id))
    assert job.signal(db, msg_id, "approved", Payment(EXACT, ())) == "stored"
    assert job.signal(db, msg_id, "approved") == "duplicate"
    drain_until(app, lambda: seen)

    results = [Payment(EXACT, (1,)), Payment(EXACT, (2,)), EXACT]
    assert seen == [(2, Payment(EXACT, (1, 2)), "approved", Payment(EXACT, ()), results, [])]
    assert calls == ["pay"] and job.signal(db, msg_id, "approved") == "unknown"


def drain_until(app, condition):
    wait_until(lambda: testing.drain(app, concurrency=1) and condition())


def test_a_suspension_survives_being_caught_and_is_no_failure(app, db, caplog):
    seen, spans = [], []

    @app.middleware
    def observe(ctx):
        with TracerProvider().get_tracer("test").start_as_current_span("job") as span:
            spans.append(span)
            try:
                yield
                seen.append("success")
            except Exception:  # noqa: BLE001
                seen.append("failure")
            except vtq.Suspended:
                seen.append("suspended")
                if ctx.headers["then"] != "return":
                    raise

    @app.job
    def stubborn(ctx: vtq.Context):
        with suppress(BaseException):
            ctx.sleep("nap", 3600)
        match ctx.headers["then"]:
            case "raise":
                raise vtq.PermanentError
            case "step":
                ctx.step("later", lambda: seen.append("step"))
            case "complete":
                ctx.complete(db)

    app.on_error(seen.append)
    ids = [stubborn.using(headers={"then": then}).enqueue(db) for then in ("return", "raise", "step", "complete")]
    assert testing.drain(app) == vtq.Summary(released=4)

    assert seen == ["suspended"] * 4 and all(span.status.is_ok for span in spans)
    assert [record for record in caplog.records if record.levelno >= logging.WARNING] == []
    assert [(steps(db, one), stubborn.lookup(db, one).attempts) for one in ids] == [({"nap": "open"}, 0)] * 4


@pytest.mark.parametrize("way", ["gather", "group", "threads"])
def test_a_suspension_lets_concurrent_checkpoints_finish(app, db, way):
    async def slow():
        await asyncio.sleep(0.1)

    async def on_loop(ctx: vtq.Context):
        await ctx.astep("first", int)
        work = [ctx.await_for("go"), ctx.astep("a", slow), ctx.astep("b", slow)]
        if way == "gather":
            await asyncio.gather(*work)
        async with asyncio.TaskGroup() as group:
            for coroutine in work:
                group.create_task(coroutine)

    def in_threads(ctx: vtq.Context):
        ctx.step("first", int)
        barrier, pool = threading.Barrier(3), ThreadPoolExecutor()
        for name in "ab":
            pool.submit(ctx.step, name, lambda: [barrier.wait(), asyncio.run(slow())])
        pool.shutdown(wait=False)
        barrier.wait()
        ctx.wait("go")

    msg_id = app.job(in_threads if way == "threads" else on_loop).enqueue(db)
    assert testing.drain(app) == vtq.Summary(released=1)
    assert steps(db, msg_id) == {"first": "done", "a": "done", "b": "done", "go": "open"}


@pytest.mark.parametrize("way", ["gather", "group", "wrapped", "ignored"])
def test_a_step_that_fails_beside_a_wait_counts_unless_the_handler_ignores_it(app, db, way):
    @app.job(max_attempts=1)
    async def job(ctx: vtq.Context):
        await ctx.astep("first", int)
        work = [ctx.await_for("go"), ctx.astep("mail", lambda: 1 // 0)]
        if way == "group":
            async with asyncio.TaskGroup() as group:
                for coroutine in work:
                    group.create_task(coroutine)
        try:
            await asyncio.gather(*work, return_exceptions=way == "ignored")
        except ZeroDivisionError:
            await asyncio.sleep(0.05)
            if way == "wrapped":
                raise LookupError from None
            raise

    msg_id = job.enqueue(db)
    assert testing.drain(app) == (vtq.Summary(released=1) if way == "ignored" else vtq.Summary(dead=1))
    assert ("go" in steps(db, msg_id)) == (way == "ignored")


@pytest.mark.parametrize("way", ["beside a wait", "in a task group", "in a group", "as a cause"])
def test_a_timeout_among_other_errors_reopens_its_step(app, db, way):
    @app.job
    async def job(ctx: vtq.Context):
        if way == "beside a wait":
            await asyncio.gather(ctx.await_for("brief", 0), ctx.await_for("long"))
        if way == "in a task group":
            async with asyncio.TaskGroup() as group:
                group.create_task(ctx.await_for("brief", 0))
        try:
            await ctx.await_for("brief", 0)
        except vtq.StepTimeout as error:
            assert error.step == "brief"
            if way == "in a group":
                raise ExceptionGroup("several", [LookupError(), error]) from None
            raise vtq.PermanentError("not approved") from error

    msg_id = job.enqueue(db)
    drain_until(app, lambda: job.dead_letters(db))
    timeout = ("StepTimeout", 'step "brief" cannot continue: it timed out')
    assert errors(db, job) == [("PermanentError", "not approved") if way == "as a cause" else timeout]
    assert steps(db, msg_id) == {"brief": "open"}


def test_a_step_can_return_the_id_of_a_job_that_it_enqueues(app, db):
    seen = []

    @app.job
    def mail():
        pass

    @app.job
    def job(ctx: vtq.Context):
        seen.append(ctx.step("lambda", lambda: [mail.enqueue(db)]))
        seen.append(ctx.step("method", partial(mail.enqueue, db)))

    first = job.enqueue(db)
    assert testing.drain(app).done == 3 and seen == [[first + 1], first + 2]


def test_a_rejected_request_and_a_changed_kind_are_permanent(app, url, db):
    def with_connection(ctx):
        with psycopg.connect(url) as conn:
            ctx.step("large", lambda: "x" * 9_000_000, conn=conn)

    mistakes = [
        ("cannot have a unique_key", lambda ctx: ctx.call("a", [job.using(unique_key="k").prepare(0)])),
        ("has the kind signal", lambda ctx: [ctx.wait("early"), ctx.step("early", int)]),
        ("cannot be decoded", lambda ctx: ctx.wait("early", returns=Payment)),
        ("the limit is 8388608", with_connection),
    ]

    @app.job
    def job(ctx: vtq.Context, n: int):
        mistakes[n][1](ctx)

    ids = [job.enqueue(db, n) for n in range(len(mistakes))]
    assert {job.signal(db, msg_id, "early", "text") for msg_id in ids} == {"stored"}
    assert testing.drain(app) == vtq.Summary(dead=len(mistakes))
    for msg_id, (message, _) in zip(ids, mistakes):
        error = job.lookup(db, msg_id).error
        assert error.error_class == "InvalidStep" and message in error.message


def test_each_driver_saves_a_step_and_signals_in_its_transaction(app, url, db):
    seen = []

    @app.job(backoff=AT_ONCE)
    def sync(ctx: vtq.Context, n: int):
        with SYNCHRONOUS[n](url) as conn:
            text = ctx.step("write", lambda: _drivers.write(conn, INSERT, str(ctx.attempt)) + AWKWARD, conn=conn)
            sync.signal(conn, ctx.msg_id, "own", [ctx.attempt, AWKWARD])
            if ctx.attempt == 1:
                raise Rollback
        ctx.sleep("pause", 0)
        seen.append((text, ctx.wait("own")))

    @app.job(backoff=AT_ONCE)
    async def on_loop(ctx: vtq.Context, n: int):
        async def write() -> str:
            return await _drivers.awrite(conn, INSERT, str(ctx.attempt)) + AWKWARD

        async with ASYNCHRONOUS[n](url) as conn:
            text = await ctx.astep("write", write, conn=conn)
            await on_loop.asignal(conn, ctx.msg_id, "own", [ctx.attempt, AWKWARD])
            if ctx.attempt == 1:
                raise Rollback
        await ctx.asleep("pause", 0)
        seen.append((text, await ctx.await_for("own")))

    jobs = [*map(sync.prepare, range(len(SYNCHRONOUS))), *map(on_loop.prepare, range(len(ASYNCHRONOUS)))]
    vtq.enqueue_batch(db, jobs)
    drain_until(app, lambda: len(seen) == len(jobs))
    assert seen == [(AWKWARD, [2, AWKWARD])] * len(jobs) and rows(db, "SELECT n FROM effect") == [(2,)] * len(jobs)


@pytest.mark.parametrize("cause", ["stale", "duplicate"])
def test_a_step_that_cannot_be_saved_rolls_back_its_transaction(app, url, db, cause):
    failures = []

    @app.job(max_attempts=1)
    def write(ctx: vtq.Context):
        def interfere():
            conn.execute("INSERT INTO effect VALUES (1)")
            if cause == "stale":
                write.cancel(db, ctx.msg_id)
            else:
                db.execute("SELECT vtq.step_save('default', %s, %s, 'write')", [ctx.msg_id, ctx.read_ct])

        with pytest.raises(vtq.LeaseLost) as raised, psycopg.connect(url) as conn:
            ctx.step("write", interfere, conn=conn)
        failures.append(raised.value)

    write.enqueue(db)
    testing.drain(app)
    assert len(failures) == 1 and rows(db, "SELECT n FROM effect") == []


@pytest.mark.parametrize("end", ["timeout", "engine"])
def test_a_request_without_a_reply_ends_with_its_attempt(app, url, db, end):
    ended, blocker = [], psycopg.connect(url)

    def block_the_save(ctx):
        blocker.execute("SELECT vtq.step_save('default', %s, %s, 'blocked')", [ctx.msg_id, ctx.read_ct])

    def watch(ctx):
        # The job's cancellation does not reach this task.
        async def save():
            await ctx.astep("blocked", partial(block_the_save, ctx))

        asyncio.run(save())

    @app.job(timeout=1 if end == "timeout" else None, max_attempts=1)
    def job(ctx: vtq.Context):
        try:
            ctx.step("blocked", partial(block_the_save, ctx)) if end == "timeout" else watch(ctx)
        except BaseException as error:
            ended.append(type(error))
            raise

    def interrupt():
        with blocker, psycopg.connect(url, autocommit=True) as conn:
            if end == "engine":
                waiting = "SELECT FROM pg_stat_activity WHERE %s = ANY (pg_blocking_pids(pid))"
                wait_until(lambda: rows(conn, waiting, blocker.info.backend_pid))
                worker._engine.channel.disconnect()
            wait_until(lambda: ended)

    job.enqueue(db)
    worker = vtq._worker.Worker(app, {"once": True, "flags": ["--quiet"]})
    with ThreadPoolExecutor() as pool:
        interrupted = pool.submit(interrupt)
        with suppress(vtq.EngineError):
            asyncio.run(worker.arun(signals=False))
        interrupted.result()
    assert ended == [asyncio.CancelledError]


@pytest.mark.parametrize("is_loaded", [False, True])
def test_a_failed_step_is_neither_hidden_by_a_concurrent_wait_nor_repeats_a_concurrent_step(app, db, is_loaded):
    charges = []

    async def charge():
        await asyncio.sleep(0.05)
        charges.append(1)

    @app.job(max_attempts=2, backoff=AT_ONCE)
    async def order(ctx: vtq.Context):
        if is_loaded:
            await ctx.astep("first", lambda: 0)
        await asyncio.gather(ctx.astep("mail", lambda: 1 / 0), ctx.astep("charge", charge), ctx.await_for("approved"))

    app.migrate()
    order.enqueue(db)
    wait_until(lambda: app.run(once=True) and errors(db, order))

    assert errors(db, order) == [("ZeroDivisionError", "division by zero")] and charges == [1]


def test_a_step_can_be_repeated_after_its_transaction_has_rolled_back(app, db, url):
    @app.job(keep_result=True)
    def order(ctx: vtq.Context):
        with psycopg.connect(url, autocommit=True) as conn:
            for rolls_back in (True, False):
                with conn.transaction(force_rollback=rolls_back):
                    value = ctx.step("write", partial(str, rolls_back), conn=conn)
            with pytest.raises(vtq.InvalidStep, match="used twice"), conn.transaction():
                ctx.step("write", lambda: "again", conn=conn)
        return value

    app.migrate()
    msg_id = order.enqueue(db)
    app.run(once=True)

    assert rows(db, "SELECT result FROM vtq.results('default', ARRAY[%s::bigint])", int(msg_id)) == [("False",)]


class CarrierDown(ConnectionError):
    def __init__(self, *, status):
        super().__init__(f"the carrier answered {status}")
        self.status, self.code = status, "carrier.down"


@pytest.mark.parametrize("end", ["same error", "cause", "other error", "permanent"])
def test_a_caught_failure_is_replayed_unless_it_ends_the_attempt(app, db, end):
    calls, seen = [], []

    def ship():
        calls.append("ship")
        raise CarrierDown(status=503)

    @app.job(max_attempts=2, backoff=AT_ONCE)
    def fulfil(ctx: vtq.Context):
        try:
            ctx.step("ship", ship)
        except CarrierDown as error:
            seen.append((type(error), str(error), error.status, error.code))
            ctx.step("refund", lambda: calls.append("refund"))
            ctx.sleep("pause", -1)
            if end == "same error":
                raise
            if end == "other error":
                raise LookupError
            raise (vtq.PermanentError if end == "permanent" else LookupError)() from error

    fulfil.enqueue(db)
    drain_until(app, lambda: fulfil.dead_letters(db))
    assert calls == ["ship", "refund", *(["ship"] if end in ("same error", "cause") else [])]
    assert len(seen) > 1 and set(seen) == {(CarrierDown, "the carrier answered 503", 503, "carrier.down")}


def test_a_step_that_is_tried_in_a_loop_runs_once_for_each_try(app, db):
    calls = []

    def flaky():
        calls.append(1)
        return 1 // (len(calls) // 3)

    @app.job
    def job(ctx: vtq.Context):
        for n in range(5):
            with suppress(ZeroDivisionError):
                ctx.step("flaky", flaky)
                return
            ctx.sleep(f"backoff {n}", 0)

    msg_id = job.enqueue(db)
    drain_until(app, lambda: job.lookup(db, msg_id).state == "done")
    assert len(calls) == 3


def test_no_step_function_runs_after_the_lease_is_lost(app, db):
    calls = []

    @app.job
    def fulfil(ctx: vtq.Context):
        try:
            ctx.step("ship", lambda: fulfil.cancel(db, ctx.msg_id))
        except vtq.LeaseLost:
            calls.append("lost")
            ctx.step("refund", lambda: calls.append("refund"))

    fulfil.enqueue(db)
    testing.drain(app)
    assert "refund" not in calls and calls


def test_a_past_sleep_an_endless_wait_and_a_group_in_an_except_block_suspend_the_job(app, db):
    @app.job(max_attempts=1)
    async def review(ctx: vtq.Context):
        await ctx.asleep("past", -1)
        try:
            await ctx.await_for("approved", -1)
        except vtq.StepTimeout:
            async with asyncio.TaskGroup() as group:
                group.create_task(ctx.await_for("manager", float("inf")))

    msg_id = review.enqueue(db)
    drain_until(app, lambda: errors(db, review) or "manager" in steps(db, msg_id))
    assert steps(db, msg_id) == {"past": "done", "approved": "timed_out", "manager": "open"}


@pytest.mark.parametrize("way", ["call", "start"])
def test_a_parent_gets_its_results_after_the_children_have_left_nothing_to_do(app, db, way):
    pending, seen = [1, 2], []

    @app.job
    def resize(photo: int) -> int:
        pending.remove(photo)
        return photo

    @app.job
    def publish(ctx: vtq.Context):
        children = list(map(resize.prepare, pending))
        if way == "call":
            seen.append(ctx.call("resize", children))
        else:
            ctx.start("resize", children)
            seen.append(ctx.wait("resize"))

    publish.enqueue(db)
    drain_until(app, lambda: seen or errors(db, publish))
    assert seen == [[1, 2]]


def test_a_suspension_inside_the_transaction_of_a_step_is_rejected(app, db, url):
    @app.job
    def job(ctx: vtq.Context):
        with psycopg.connect(url) as conn:
            ctx.step("write", int, conn=conn)
            ctx.sleep("pause", 0)

    job.enqueue(db)
    testing.drain(app)
    message = 'step "pause" cannot suspend the job inside the transaction of step "write": commit it first'
    assert errors(db, job) == [("InvalidStep", message)]


def test_a_malformed_signal_is_corrected_by_key_and_a_stray_one_gives_way(app, db):
    seen = []

    @app.job(unique_key="order 7")
    def fulfil(ctx: vtq.Context):
        ctx.step("charge", lambda: seen.append("charged"))
        seen.append(ctx.wait("paid", returns=int))

    fulfil.enqueue(db)
    assert [fulfil.signal_by_key(db, "order 7", name, "no number") for name in ("charge", "paid")] == ["stored"] * 2
    assert testing.drain(app) == vtq.Summary(dead=1)
    fulfil.retry_dead_letters(db)
    assert testing.drain(app) == vtq.Summary(released=1)
    assert fulfil.signal_by_key(db, "order 7", "paid", 1990) == "stored"
    drain_until(app, lambda: 1990 in seen)
    assert seen == ["charged", 1990]


@pytest.mark.parametrize("cause", ["commit", "savepoint", "deferral"])
def test_a_step_without_a_result_stays_failed_once_the_handler_goes_on(app, db, url, cause):
    calls = []

    def ship(conn):
        calls.append("ship")
        if cause == "deferral":
            raise vtq.Defer(0)
        conn.execute("CREATE TEMPORARY TABLE parcel (n int UNIQUE DEFERRABLE INITIALLY DEFERRED)")
        conn.execute("INSERT INTO parcel VALUES (1), (1)")

    @app.job
    def fulfil(ctx: vtq.Context):
        try:
            with psycopg.connect(url) as conn, conn.transaction(), suppress(KeyError), conn.transaction():
                ctx.step("ship", lambda: ship(conn), conn=conn)
                if cause == "savepoint":
                    raise KeyError
            raise vtq.StepError
        except (psycopg.errors.UniqueViolation, vtq.Defer, vtq.StepError) as error:
            ctx.step("refund", lambda: calls.append("refund"))
            ctx.sleep("pause", 0)
            calls.append(type(error).__name__)

    fulfil.enqueue(db)
    drain_until(app, lambda: len(calls) >= 3)
    assert calls == ["ship", "refund", {"commit": "UniqueViolation", "savepoint": "StepError"}.get(cause, "Defer")]


def test_a_deferral_reopens_its_cause_and_a_shared_error_only_its_last_step(app, db):
    calls, shared = [], ConnectionError("no token")

    def call(name):
        calls.append(name)
        if calls.count(name) == 1:
            raise shared

    @app.job(backoff=AT_ONCE)
    def fulfil(ctx: vtq.Context):
        with suppress(ConnectionError):
            ctx.step("ship", lambda: call("ship"))
        try:
            ctx.step("mail", lambda: call("mail"))
        except ConnectionError as error:
            ctx.step("alert", lambda: calls.append("alert"))
            raise vtq.Defer(0) from error

    fulfil.enqueue(db)
    drain_until(app, lambda: len(calls) >= 4)
    assert calls == ["ship", "mail", "alert", "mail"]


class Slotted(Exception):
    __slots__ = ("status",)


def test_a_replayed_error_keeps_what_handlers_branch_on():
    slotted = Slotted("down")
    slotted.status, slotted.__cause__ = HTTPStatus.BAD_GATEWAY, ConnectionResetError(104, "reset")

    def ship():
        with HTTPError("http://carrier", 503, "down", {}, None) as response:
            raise ExceptionGroup("carriers", [slotted, response])

    ctx = testing.context()
    with pytest.raises(ExceptionGroup):
        ctx.step("ship", ship)
    ctx.step("refund", int)

    with pytest.raises(ExceptionGroup) as replayed:
        ctx.replay().step("ship", int)
    first, second = replayed.value.exceptions
    assert type(first) is Slotted and first.status is HTTPStatus.BAD_GATEWAY and first.__cause__.errno == 104
    assert isinstance(second, HTTPError) and second.code == 503
    assert "HTTP Error 503: down" in "".join(traceback.format_exception(replayed.value))


def test_a_final_failure_handler_reads_the_saved_steps(app, db):
    seen = []

    @app.job(max_attempts=1)
    def fulfil(ctx: vtq.Context):
        ctx.step("charge", lambda: {"payment": 7})
        ctx.step("log", lambda: None)
        ctx.step("ship", lambda: 1 // 0)

    fulfil.on_dead_letter(lambda failure: seen.append(fulfil.saved_steps(db, failure.context.msg_id)))

    msg_id = fulfil.enqueue(db)
    assert fulfil.saved_steps(db, msg_id) == {}
    assert testing.drain(app) == vtq.Summary(dead=1)
    assert seen == [{"charge": {"payment": 7}, "log": None}]


def test_child_failed_has_the_results_and_the_failures(app, db):
    seen = []

    @app.job(max_attempts=1)
    def invert(n: int) -> Decimal:
        return Decimal(1 // n)

    @app.job
    def parent(ctx: vtq.Context):
        try:
            ctx.call("children", [invert.prepare(1), invert.prepare(0)])
        except vtq.ChildFailed as error:
            seen.append(error)

    parent.enqueue(db)
    drain_until(app, lambda: seen)
    assert str(seen[0]).startswith('step "children" cannot continue: of its children in')
    [failure] = seen[0].failures
    assert seen[0].results == [Decimal(1), None] and "by zero" in failure.error
    assert (failure.index, failure.queue, failure.msg_id) == (1, "default", invert.dead_letters(db)[0].msg_id)


@pytest.mark.parametrize("connect", ASYNCHRONOUS)
def test_an_asynchronous_connection_signals_by_key_and_reads_the_saved_steps(app, url, db, connect):
    @app.job(unique_key="order 7")
    def fulfil(ctx: vtq.Context):
        ctx.step("charge", lambda: {"payment": 7})
        ctx.wait("paid")

    async def pay_order():
        async with connect(url) as conn:
            assert await fulfil.asaved_steps(conn, msg_id) == {"charge": {"payment": 7}}
            assert await fulfil.asignal_by_key(conn, "order 8", "paid") == "unknown"
            assert await fulfil.asignal_by_key(conn, "order 7", "paid", AWKWARD) == "stored"

    msg_id = fulfil.enqueue(db)
    testing.drain(app)
    asyncio.run(pay_order())
    assert rows(db, "SELECT value FROM vtq.steps('default', %s) WHERE name = 'paid'", msg_id) == [(AWKWARD,)]
