"""Handlers whose steps would give them a wrong answer: lists of children that change, and a sleep beside a wait."""

import asyncio
from contextlib import suppress

import pytest
from conftest import rows
from test_steps import drain_until

import vtq
from vtq import testing


def run_all(app, db):
    drain_until(app, lambda: not rows(db, "SELECT FROM vtq.default"))


def test_each_call_gets_its_own_outcome_or_the_parent_fails(app, db):
    @app.job
    def render(name: str) -> str | None:
        if name == "x":
            raise vtq.PermanentError("no invoice")
        return name.upper() if name.isalpha() else None

    @app.job(keep_result=True)
    def parent(ctx: vtq.Context, lists: list[str]) -> str:
        names = lists[min(ctx.read_ct, len(lists)) - 1]
        try:
            results = ctx.call("render", [render.prepare(name) for name in names])
        except vtq.ChildFailed as error:
            results = list(error.results)
            for failure in error.failures:
                results[failure.index] = "!"
        except vtq.InvalidStep:
            return "caught"
        ctx.sleep("pause", 0.001)
        return "".join(result or "-" for result in results)

    cases = {"abca caab": "CAAB", "axb xba bax": "BA!", "ab yz": "AB", "123 234": "---"}
    ids = [parent.enqueue(db, lists.split()) for lists in cases]
    shifted = parent.enqueue(db, ["abc", "bcd"])

    run_all(app, db)

    assert [parent.result(db, msg_id, timeout=0) for msg_id in ids] == list(cases.values())
    with pytest.raises(vtq.ResultError) as raised:
        parent.result(db, shifted, timeout=0)
    assert raised.value.error_class == "InvalidStep"


@pytest.mark.parametrize("order", [1, -1])
def test_a_sleep_beside_a_wait_is_rejected_by_a_worker_and_in_a_test(app, db, order):
    @app.job
    async def race(ctx: vtq.Context):
        steps = [ctx.await_for("approved"), ctx.asleep("deadline", 60)]
        await asyncio.gather(*steps[::order])

    with pytest.raises(vtq.InvalidStep, match='step "deadline" sleeps while step "approved" waits'):
        asyncio.run(testing.arun(race))
    race.enqueue(db)

    assert testing.drain(app).dead == 1
    assert rows(db, "SELECT error_class FROM vtq.default_attempts") == [("InvalidStep",)]


def test_a_wait_that_the_handler_has_cancelled_does_not_hinder_a_sleep(app):
    @app.job
    async def impatient(ctx: vtq.Context):
        wait = asyncio.ensure_future(ctx.await_for("approved"))
        await asyncio.sleep(0)
        wait.cancel()
        with suppress(asyncio.CancelledError):
            await wait
        await ctx.asleep("nap", 60)
        return "slept"

    assert asyncio.run(testing.arun(impatient)) == "slept"
