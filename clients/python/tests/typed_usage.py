"""Checked by mypy and pyright, and never run. Both report each `type: ignore` below if its error disappears."""

from functools import partial
from typing import Any, Literal, assert_type

import vtq

app = vtq.App()


@app.job
def plain(order: int) -> str:
    return str(order)


@app.job(queue="orders", max_attempts=3)
async def with_context(ctx: vtq.Context, order: int) -> None: ...


@app.job
async def count() -> int:
    return 1


@app.job
def takes_object(data: object, shelf: int) -> None: ...


@app.job(queue="orders")
async def takes_any(data: Any, shelf: int) -> None: ...


@app.declare(queue="mail", keep_result=True)
def welcome(user: int, tags: dict[str, Any] | None = None) -> str:
    raise NotImplementedError


@app.declare
def remind(user: int) -> None: ...


@welcome.handler
async def send_welcome(ctx: vtq.Context, user: int, tags: dict[str, Any] | None = None) -> str:
    return ""


@remind.handler
def send_reminder(user: int) -> None: ...


def wrong_type(user: str) -> None: ...
def wrong_name(person: int) -> None: ...
def extra_parameter(ctx: vtq.Context, user: int, days: int) -> None: ...
def missing_parameter(ctx: vtq.Context) -> None: ...
def missing_default(user: int, tags: dict[str, Any] | None) -> str:
    return ""


async def wrong_result(user: int, tags: dict[str, Any] | None = None) -> int:
    return 1


remind.handler(wrong_type)  # type: ignore[arg-type]
remind.handler(wrong_name)  # type: ignore[arg-type]
remind.handler(extra_parameter)  # type: ignore[arg-type]
remind.handler(missing_parameter)  # type: ignore[arg-type]
welcome.handler(missing_default)  # type: ignore[arg-type]
welcome.handler(wrong_result)  # type: ignore[arg-type]


async def use(conn: object, ctx: vtq.Context) -> None:
    assert_type(plain(7), str)
    assert_type(await with_context.using(delay=1).aenqueue(conn, order=7), vtq.MsgId)
    await with_context(ctx, 7)
    vtq.enqueue_batch(conn, [plain.prepare(7), with_context.prepare(7)])
    assert_type(plain.result(conn, 1, timeout=5), str)
    assert_type(await plain.in_queue("default").aresult(conn, 1, timeout=5), str)
    assert_type(count.result(conn, 1, timeout=5), int)
    assert_type(await count.aresult(conn, 1, timeout=5), int)
    assert_type(vtq.fan_out(conn, [plain.using(batch_id=ctx.batch_id).prepare(7)], on_end=count.prepare()), int)
    assert_type(await welcome.aresult(conn, welcome.using(delay=1).enqueue(conn, user=7), timeout=5), str)
    assert_type(remind.lookup(conn, 1), vtq.JobInfo | None)
    send_reminder(7)
    takes_object.prepare({"a": 1}, 2)
    takes_any.prepare(data={"a": 1}, shelf=2)

    takes_object.prepare(2)  # type: ignore[call-arg]
    welcome.enqueue(conn, "7")  # type: ignore[arg-type]
    plain.result(conn, 1)  # type: ignore[call-arg]
    vtq.create_batch(conn, on_end=count)  # type: ignore[arg-type]
    plain.enqueue(conn, "7")  # type: ignore[arg-type]
    with_context.enqueue(conn)  # type: ignore[call-arg]
    plain.using(dealy=1)  # type: ignore[call-arg]


async def fetch() -> bytes:
    return b""


async def use_steps(conn: object, ctx: vtq.Context) -> None:
    assert_type(ctx.step("a", lambda: plain(7)), str)
    assert_type(ctx.step("a", partial(plain, 7), conn=conn), str)
    assert_type(ctx.step("a", lambda: "7", returns=int), int)
    assert_type(ctx.step("a", lambda: ctx.topic, returns=str | None), str | None)
    assert_type(await ctx.astep("a", fetch), bytes)
    assert_type(await ctx.astep("a", lambda: plain(7)), str)
    assert_type(await ctx.astep("a", fetch, returns=str), str)
    assert_type(ctx.wait("a"), Any)
    assert_type(await ctx.await_for("a", 60, returns=list[int]), list[int])
    assert_type(await ctx.await_any("a", ["b", "c"]), str)
    assert_type(ctx.call("a", [plain.prepare(7)]), list[str])
    assert_type(await ctx.acall("a", [count.prepare()], timeout=60), list[int])
    assert_type(await plain.asignal(conn, 1, "a"), Literal["stored", "duplicate", "too_late", "unknown"])
    messages: list[vtq.Message] = [plain.prepare(7), count.prepare()]
    ctx.start("a", messages)

    ctx.step("a", plain)  # type: ignore[arg-type]
    ctx.start("a", [plain])  # type: ignore[list-item]
    ctx.sleep("a")  # type: ignore[call-arg]
