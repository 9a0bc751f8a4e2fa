"""Failed steps in a worker. tests/steps/ in the repository has the cases that all languages share."""

import asyncio
import pickle
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import timedelta
from functools import partial

import psycopg
import pytest
from conftest import rows
from test_steps import AT_ONCE, drain_until, errors, steps

import vtq
from vtq import testing


class Declined(Exception):
    def __init__(self):
        super().__init__("no funds")
        self.code, self.status, self.response = "declined", 402, object()


def act(calls, name, failures=0):
    calls.append(name)
    if calls.count(name) <= failures:
        raise Declined


def finish(app, db):
    drain_until(app, lambda: not rows(db, "SELECT FROM vtq.default"))


def events(caplog):
    return [(record.event, record.step) for record in caplog.records if hasattr(record, "step")]


def test_a_final_failure_is_the_same_in_every_delivery_and_each_try_is_logged(app, db, caplog):
    seen = []

    @app.job(max_attempts=1)
    def pay(ctx: vtq.Context):
        try:
            ctx.step("charge", partial(act, [], "charge", 9), attempts=2, backoff={"base": timedelta(milliseconds=1)})
        except vtq.StepFailed as error:
            copy = pickle.loads(pickle.dumps(error))
            seen.append((copy.step, copy.error_class, copy.message, copy.code, copy.details, error.__context__))
            ctx.sleep("grace", 0)

    pay.enqueue(db)
    finish(app, db)

    assert seen == [("charge", "Declined", "no funds", "declined", {"code": "declined", "status": 402}, None)] * 2
    assert events(caplog) == [("step_try_failed", "charge")] * 2 and "raise Declined" in caplog.text


def test_only_due_steps_run_and_a_wait_begins_after_them(app, db):
    calls = []

    @app.job(max_attempts=1)
    async def review(ctx: vtq.Context):
        await asyncio.gather(
            ctx.await_for("approved"),
            ctx.astep("slow", partial(act, calls, "slow", 1), attempts=2, backoff={"base": 250}),
            ctx.astep("fast", partial(act, calls, "fast", 2), attempts=3, backoff={"base": 0.05}),
        )

    msg_id = review.enqueue(db)
    drain_until(app, lambda: steps(db, msg_id) == {"slow": "open", "fast": "done"})
    assert calls.count("slow") == 1

    db.execute("SELECT vtq.run_now('default', %s)", [msg_id])
    drain_until(app, lambda: steps(db, msg_id) == {"slow": "done", "fast": "done", "approved": "open"})


@pytest.mark.parametrize(("max_attempts", "expected"), [(2, ["ship", "ship"]), (1, ["ship", "refund"])])
def test_a_remaining_branch_makes_no_failure_final_if_a_retry_follows(app, db, max_attempts, expected):
    calls = []

    @app.job(max_attempts=max_attempts, backoff=AT_ONCE)
    async def fulfil(ctx: vtq.Context):
        has_begun, has_failed = asyncio.Event(), asyncio.Event()

        async def ship():
            has_begun.set()
            await has_failed.wait()
            act(calls, "ship", 1)

        async def saga():
            try:
                await ctx.astep("ship", ship)
            except Declined:
                await ctx.astep("refund", partial(act, calls, "refund"))

        branch = asyncio.create_task(saga())
        await has_begun.wait()
        has_failed.set()
        if ctx.attempt == 1:
            raise ConnectionError
        await branch

    fulfil.enqueue(db)
    finish(app, db)

    assert calls == expected


def test_errors_of_vtq_end_the_delivery_even_if_they_are_caught(app, db, url):
    calls = []
    db.execute("ALTER TABLE vtq._step ADD CONSTRAINT broken CHECK (name <> 'unsaved' OR state <> 'done')")

    def ship(ctx, case):
        if case == "changed":
            ctx.step(case, lambda: "label", returns=str if ctx.read_ct == 1 else int)
            ctx.sleep("deployment", 0)
        elif case == "unsaved":
            ctx.step(case, lambda: 1)
        elif case == "backoff":
            ctx.step(case, partial(act, calls, case), attempts=2, backoff={"kind": "soon"})
        else:
            with psycopg.connect(url) as conn:
                ctx.step("write", lambda: 1, conn=conn, attempts=2 if case == "conn" else None)
                ctx.step(case, partial(act, [], case, 1), attempts=2)

    @app.job(max_attempts=1)
    def fulfil(ctx: vtq.Context, case: str):
        with suppress(Exception):
            return ship(ctx, case)
        with suppress(Exception):
            ctx.step("refund", partial(act, calls, "refund"))

    for case in ("changed", "unsaved", "backoff", "conn", "backoff in a transaction"):
        fulfil.enqueue(db, case)
    finish(app, db)
    db.execute("ALTER TABLE vtq._step DROP CONSTRAINT broken")

    assert sorted(name for name, _ in errors(db, fulfil)) == ["InvalidStep"] * 4 + ["StepError"] and calls == []


def test_a_timeout_of_the_job_uses_no_try(app, db):
    @app.job(timeout=1, backoff=AT_ONCE, keep_result=True)
    async def fulfil(ctx: vtq.Context):
        async def ship():
            try:
                await asyncio.sleep(60 if ctx.attempt == 1 else 0)
            except asyncio.CancelledError:
                raise ConnectionError from None
            return "shipped"

        return await ctx.astep("ship", ship, attempts=1)

    msg_id = fulfil.enqueue(db)
    finish(app, db)

    assert fulfil.result(db, msg_id, timeout=0) == "shipped"


def test_a_job_sets_the_default_of_save_failure():
    calls, ctx = [], testing.context()

    @vtq.App().job(save_failure=False)
    def sync(ctx: vtq.Context):
        for name, options in {"poll": {}, "saved": {"save_failure": True}, "tried": {"attempts": 1}}.items():
            with suppress(Exception):
                ctx.step(name, partial(act, calls, name, 9), **options)

    testing.run(sync, ctx)
    testing.run(sync, ctx.replay())

    assert calls == ["poll", "saved", "tried", "poll"]


def test_doubtful_handlers_get_warnings_and_late_children_are_cancelled(app, db, caplog):
    calls = []

    @app.job(delay=3600)
    def child(n: int):
        pass

    @app.job
    async def doubtful(ctx: vtq.Context):
        with suppress(Declined):
            await ctx.astep("poll", partial(act, calls, "poll", 1))
        await ctx.astart("same", [child.using(delay=0, headers={"n": ctx.read_ct}).prepare(0)])
        with suppress(vtq.StepTimeout):
            await ctx.acall("late", [child.prepare(ctx.read_ct)], timeout=0, on_timeout="cancel")
        if ctx.read_ct == 2:
            raise vtq.Defer(0)
        await ctx.astep("poll", partial(act, calls, "poll", 1))
        with suppress(TimeoutError):
            await asyncio.wait_for(ctx.astep("hang", asyncio.Event().wait), 0.01)
        await ctx.await_for("approved")

    msg_id = doubtful.enqueue(db)
    drain_until(app, lambda: "approved" in steps(db, msg_id))

    assert rows(db, "SELECT msg_id FROM vtq.default") == [(msg_id,)]
    assert events(caplog) == [
        ("step_children_changed", "late"),
        ("step_failure_replayed", "poll"),
        ("step_failure_replaced", "poll"),
        ("step_abandoned", "hang"),
    ]


def test_results_over_the_limit_cannot_be_read(app, db):
    seen = []

    @app.job
    def large() -> str:
        return "x" * 900_000

    @app.job
    def parent(ctx: vtq.Context):
        try:
            ctx.call("parts", [large.prepare()] * 10)
        except vtq.ChildFailed as error:
            seen.append(pickle.loads(pickle.dumps(error)).failures)
            seen.append(error.results)

    parent.enqueue(db)
    testing.run_jobs(db, app)

    assert seen == [[]]
    assert errors(db, parent) == [("InvalidStep", 'the results of step "parts" exceed the limit of 8 MiB')]


def test_a_concurrent_saga_refunds_after_another_has_failed_the_job():
    calls = []

    @vtq.App().job
    async def trip(ctx: vtq.Context):
        async def book(name, delay):
            await asyncio.sleep(delay)
            raise Declined

        async def saga(name, delay):
            try:
                await ctx.astep(name, partial(book, name, delay), attempts=1)
            except vtq.StepFailed:
                await ctx.astep(f"refund {name}", partial(act, calls, name))
                raise

        await asyncio.gather(saga("hotel", 0), saga("flight", 0.05))

    pytest.raises(vtq.StepFailed, testing.run, trip)

    assert calls == ["hotel", "flight"]


def test_a_backoff_suspends_a_handler_that_waits_for_the_task_of_the_step(app, db, monkeypatch):
    monkeypatch.setattr("vtq._context._UNWIND_SECONDS", 0)
    calls = []

    @app.job(max_attempts=1, timeout=60, backoff={"base": 250})
    async def pool(ctx: vtq.Context):
        async def consume():
            await ctx.astep("item", partial(act, calls, "item", 1), attempts=2)
            is_done.set()

        is_done, consumer = asyncio.Event(), asyncio.create_task(consume())
        await is_done.wait()
        await consumer

    pool.enqueue(db)

    assert testing.run_jobs(db, app).done == 1 and calls == ["item", "item"]


def test_a_step_with_attempts_knows_its_try(app, db):
    seen = []

    @app.job
    def fetch(ctx: vtq.Context):
        def call():
            seen.append(ctx.step_try)
            if len(seen) < 3:
                raise vtq.Defer(0) if len(seen) == 1 else Declined()

        ctx.step("with", call, attempts=3)
        ctx.step("without", call)
        seen.append(ctx.step_try)

    fetch.enqueue(db)
    testing.run_jobs(db, app)

    assert seen == [1, 1, 2, None, None]


@pytest.mark.parametrize("compensates", [False, True])
def test_a_thread_warns_if_it_saves_a_failure_that_it_is_not_handling(app, db, caplog, compensates):
    @app.job(kind=f"pooled_{compensates}")
    def pooled(ctx: vtq.Context):
        def first():
            try:
                ctx.step("first", lambda: 1 / 0)
            except ZeroDivisionError:
                if compensates:
                    ctx.step("undo", lambda: None)

        with ThreadPoolExecutor(1) as pool:
            pool.submit(first)
            pool.submit(ctx.step, "second", lambda: None)

    pooled.enqueue(db)
    testing.drain(app)

    assert ("step_failure_saved_in_thread" in [record.event for record in caplog.records]) != compensates
