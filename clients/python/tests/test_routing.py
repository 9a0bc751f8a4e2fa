"""Topics, queue patterns and schedule keys."""

import asyncio
from dataclasses import dataclass
from decimal import Decimal

import psycopg
import pytest
from conftest import rows, wait_until

import vtq
from vtq import testing


@dataclass
class Order:
    total: Decimal


def test_each_subscriber_receives_a_copy(app, db):
    received = []

    @app.job(subscribe="order.*", max_attempts=7)
    def receipt(ctx: vtq.Context, total: Decimal):
        received.append(("receipt", ctx.topic, total, ctx.max_attempts, ctx.headers["a"]))

    @app.job(queue="audit", subscribe=["order.#", "refund.#"])
    def audit(ctx: vtq.Context, order: Order, /):
        received.append(("audit", ctx.topic, order))

    app.migrate()
    order = Order(Decimal("0.12345678901234567890"))

    assert vtq.publish(db, "order.paid", order, headers={"a": 1}) == [("audit", 1), ("default", 1)]
    assert vtq.publish(db, "refund.card.sent", {"total": 5}, delay=3600) == [("audit", 2)]
    assert vtq.publish(db, "user.created", None) == []
    testing.drain(app)

    assert sorted(received) == [("audit", "order.paid", order), ("receipt", "order.paid", order.total, 7, 1)]


def test_a_publish_with_a_unique_key_can_be_repeated(app, db):
    app.job(subscribe="#")(lambda: None)
    app.migrate()

    for _ in range(2):
        assert vtq.publish(db, "order.paid", {}, unique_key="paid/7", unique_for=3600) == [("default", 1)]
        testing.drain(app)


def test_a_publish_rolls_back_with_its_transaction(app, db):
    job = app.job(subscribe="#")(lambda: None)
    app.migrate()

    with db.transaction(force_rollback=True):
        vtq.publish(db, "order.paid", {})
        testing.assert_enqueued(db, job)

    assert testing.enqueued(db, job) == []


def test_invalid_topics_and_subscriptions_are_rejected(app, db):
    with pytest.raises(psycopg.errors.InvalidParameterValue):
        vtq.publish(db, "order.*", {})
    with pytest.raises(vtq.PayloadError, match="topic 'a': payload.n is nan"):
        vtq.publish(db, "a", {"n": float("nan")})
    with pytest.raises(TypeError, match="unknown option 'priority'"):
        vtq.publish(db, "a", {}, priority=1)
    app.job(subscribe="a", unique_key="k")(lambda: None)
    with pytest.raises(TypeError, match="has a subscription, which does not support the option unique_key"):
        app.migrate()


def test_a_worker_finds_a_matching_queue_that_is_created_later(app, db):
    received = []

    @app.job(queue="tenant_*")
    def sync(ctx: vtq.Context):
        received.append(ctx.queue)

    special = app.job(queue="tenant_vip", kind="sync")(lambda: received.append("special"))
    app.migrate()

    async def main():
        worker = asyncio.create_task(app.arun(signals=False, flags=["--quiet"]))
        try:
            special.enqueue(db)
            await asyncio.to_thread(wait_until, lambda: received)
            db.execute("SELECT vtq.create_queue('tenant_7')")
            sync.in_queue("tenant_7").enqueue(db)
            await asyncio.to_thread(wait_until, lambda: len(received) == 2)
        finally:
            worker.cancel()
            await asyncio.wait([worker])

    asyncio.run(main())
    testing.run(sync.in_queue("tenant_8"))
    testing.run(sync)
    assert received == ["special", "tenant_7", "tenant_8", "tenant_*"]


def test_a_job_on_a_pattern_needs_a_matching_queue(app, db):
    job = app.job(queue="tenant_*")(lambda: None)

    with pytest.raises(TypeError, match="select a queue with in_queue"):
        job.enqueue(db)
    for queue in ("default", "tenant_1*"):
        with pytest.raises(ValueError, match="needs the name of a queue that matches"):
            job.in_queue(queue)
    with pytest.raises(TypeError, match="cannot be a pattern"):
        app.job(queue="other_*", schedule="* * * * *")(lambda: None)


def test_a_schedule_has_the_keys_of_its_job(app, db):
    app.job(kind="skips", schedule="0 3 1 1 *", unique_key="u")(lambda: None)
    app.job(kind="waits", schedule="0 3 1 1 *", group_key="g")(lambda: None)
    app.migrate()

    db.execute("SELECT vtq.schedule_run(name) FROM unnest('{skips,waits,waits}'::text[]) AS name")

    keys = "SELECT unique_key, group_key FROM vtq.find('default') ORDER BY msg_id"
    assert rows(db, keys) == [("u", None), (None, "g"), (None, "g")]
