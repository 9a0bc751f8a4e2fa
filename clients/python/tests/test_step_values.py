"""The types of steps' values, and the rules that need no database."""

import asyncio
import pickle
from collections.abc import Awaitable
from datetime import date
from functools import partial, wraps
from typing import Annotated, Any, TypeVar

import psycopg_pool
import pytest
from test_steps import EXACT, Payment, pay

import vtq
from vtq import testing

T = TypeVar("T")
PAYMENT = pay([])


def quoted() -> "list[Payment]":
    return [PAYMENT]


def unhashable() -> Annotated[Payment, []]:
    return PAYMENT


def unavailable() -> "Missing":  # noqa: F821
    raise AssertionError("it must not run")


def unsupported() -> asyncio.Lock:
    raise AssertionError("it must not run")


def same(value: T) -> T:
    return value


def listed(value: T) -> list[T]:
    return [value]


def anything() -> Any:
    return PAYMENT


def wrong() -> int:
    return "seven"


class Gateway:
    def __call__(self) -> Payment:
        return PAYMENT

    def charge(self) -> Payment:
        return PAYMENT


@pytest.mark.parametrize(
    "fn",
    [
        partial(pay, []),
        partial(Payment, EXACT, (1, 2)),
        partial(wraps(pay)(lambda calls: PAYMENT), []),
        partial(vtq.App().job(pay), []),
        Gateway(),
        Gateway().charge,
        quoted,
        unhashable,
    ],
)
def test_the_annotation_gives_the_type_on_every_delivery(fn):
    first = testing.context().step("pay", fn)
    again = testing.context(steps={"pay": first}).step("pay", fn)
    assert first == again == fn() and first is not PAYMENT


def test_closures_of_one_function_can_have_different_types():
    def constant(value):
        def get() -> type(value):
            return value

        return get

    values = [date(2030, 1, 2), "2030-01-02", PAYMENT]
    assert [testing.context().step("a", constant(value)) for value in values] == values


def test_an_awaitable_is_awaited():
    async def charge() -> Payment:
        return PAYMENT

    def later() -> Awaitable[Payment]:
        return asyncio.ensure_future(charge())

    assert [asyncio.run(testing.context().astep("a", fn)) for fn in (charge, later)] == [PAYMENT] * 2


@pytest.mark.parametrize("value", [None, {"a": [1, 2.5, True, "é"]}, 1e300, 10**30, "\\u0000"])
def test_plain_json_needs_no_type(value):
    received = testing.context().step("a", lambda: value)
    assert received == value and isinstance(received, type(value))


@pytest.mark.parametrize(
    "fn",
    [
        lambda: PAYMENT,
        lambda: {"a": [(1, 2)]},
        lambda: {1: 2},
        lambda: EXACT,
        partial(same, PAYMENT),
        partial(listed, PAYMENT),
        anything,
        date.today,
        unavailable,
    ],
)
def test_any_other_value_needs_a_type(fn):
    with pytest.raises(vtq.InvalidStep, match='step "a" .*returns='):
        testing.context().step("a", fn)


@pytest.mark.parametrize(
    ("message", "mistake"),
    [
        ("is used twice", lambda ctx: [ctx.step("a", int) for _ in "12"]),
        ("is used twice", lambda ctx: [ctx.sleep("a", 1) for _ in "12"]),
        ("has the kind checkpoint", lambda ctx: [ctx.step("a", int), ctx.wait("a")]),
        ('"b" is inside step "a"', lambda ctx: ctx.step("a", lambda: ctx.step("b", int))),
        ('"b" is inside step "a"', lambda ctx: asyncio.run(ctx.astep("a", lambda: ctx.asleep("b", 1)))),
        *(("1 to 200", lambda ctx, name=name: ctx.sleep(name, 1)) for name in ("", "a" * 201, "\0", "\ud800", 7)),
        *(("other steps", lambda ctx, among=among: ctx.wait_any("a", among)) for among in ("bc", [], ["a", "b"])),
        ("cannot be encoded", lambda ctx: ctx.step("a", wrong)),
        ("cannot be encoded", lambda ctx: ctx.step("a", lambda: float("nan"))),
        ("cannot be encoded", lambda ctx: ctx.step("a", lambda: "\0")),
        ("cannot be stored as JSON", lambda ctx: ctx.step("a", unsupported)),
        ("await astep", lambda ctx: ctx.step("a", partial(asyncio.sleep, 0))),
        ("Job.prepare", lambda ctx: ctx.start("a", [pay])),
        ("Job.prepare", lambda ctx: ctx.start("a", [pickle.loads(pickle.dumps(vtq.App().job(wrong).prepare()))])),
    ],
)
def test_a_mistake_is_a_permanent_failure(message, mistake):
    with pytest.raises(vtq.InvalidStep, match=message):
        mistake(testing.context())


def test_a_blocking_method_is_rejected_on_the_event_loop():
    async def handler():
        testing.context().step("a", unsupported)

    with pytest.raises(RuntimeError, match="would block the event loop: .*astep"):
        asyncio.run(handler())


def test_a_pool_is_rejected_before_the_function_runs():
    with pytest.raises(TypeError, match="not a pool"):
        testing.context().step("a", unsupported, conn=psycopg_pool.ConnectionPool(open=False))


def test_a_cancelled_attempt_begins_no_step():
    with pytest.raises(asyncio.CancelledError):
        testing.context(cancelled=True).step("a", unsupported)


def test_a_context_without_a_database_skips_sleeps_and_takes_the_values_of_waits():
    app = vtq.App()
    child = app.job(quoted)

    @app.job
    def fulfil(ctx: vtq.Context):
        ctx.sleep("cool off", 3600)
        return ctx.wait("approved"), ctx.call("pay", [child.prepare()])

    with pytest.raises(vtq.Suspended, match='"approved"'):
        testing.run(fulfil)
    with pytest.raises(RuntimeError, match="without a database"):
        testing.run(fulfil, testing.context(steps={"approved": "ann"}))
    ctx = testing.context(steps={"approved": "ann", "pay": [[PAYMENT], []]})
    assert testing.run(fulfil, ctx) == ("ann", [[PAYMENT], []])
