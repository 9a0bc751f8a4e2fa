"""A handler gets what was passed, or the sender gets a `PayloadError`."""

import asyncio
import os
import random
from collections import deque
from dataclasses import dataclass
from decimal import Decimal
from typing import Annotated, Any

import psycopg
import pytest
from conftest import send
from generated import (
    PRESERVED,
    REDUCED,
    REJECTED,
    USABLE,
    WRONG,
    Box,
    Camel,
    Cents,
    Patch,
    random_type,
)
from pydantic import (
    AfterValidator,
    BaseModel,
)

import vtq
from vtq import testing


def job_for(app, annotation, kind="job", received=None, **options):
    def handle(value):
        if received is not None:
            received.setdefault(kind, []).append(describe(value))
        return value

    handle.__annotations__ = {"value": annotation, "return": annotation}
    return app.job(kind=kind, **options)(handle)


def describe(value):
    """Shows the types and the unset fields, which `==` ignores."""
    if isinstance(value, BaseModel):
        return type(value), value.model_fields_set, {name: describe(item) for name, item in value}
    if isinstance(value, dict):
        return {(type(key), key): describe(item) for key, item in value.items()}
    if isinstance(value, list | tuple | deque):
        return type(value), [describe(item) for item in value]
    return type(value), value


def test_ordinary_models_arrive_unchanged_as_arguments_and_schedule_arguments(app, db):
    received = {}
    for number, (annotation, value) in enumerate(PRESERVED):
        schedule = vtq.Schedule("0 0 1 1 *", arguments={"value": value})
        job_for(app, annotation, f"job{number}", received, schedule=schedule).enqueue(db, value)
    app.migrate()
    db.execute("SELECT vtq.schedule_run(name) FROM vtq.schedule_list()")

    testing.drain(app)

    assert received == {f"job{number}": [describe(value)] * 2 for number, (_, value) in enumerate(PRESERVED)}


def test_a_result_is_invalid_only_if_it_would_arrive_wrong(app, db, caplog):
    def returning(number, annotation, value):
        def handle():
            return value

        handle.__annotations__ = {"return": annotation}
        job = app.job(kind=f"job{number}", keep_result=True)(handle)
        return job, job.enqueue(db)

    expected = [value for _, value in PRESERVED] + [case[-1] for case in USABLE + REDUCED]
    jobs = [returning(number, *case[:2]) for number, case in enumerate(PRESERVED + USABLE + REDUCED + WRONG)]

    assert testing.drain(app) == vtq.Summary(done=len(jobs))

    assert [job.result(db, msg_id, timeout=120) for job, msg_id in jobs[: len(expected)]] == expected
    assert caplog.text.count("a part of the result") == len(REDUCED)
    for job, msg_id in jobs[len(expected) :]:
        with pytest.raises(vtq.ResultError) as raised:
            job.result(db, msg_id, timeout=0)
        assert raised.value.state == "invalid_result"


@pytest.mark.parametrize(("annotation", "value", "expected"), USABLE)
def test_a_value_can_arrive_in_another_form_that_its_union_allows(annotation, value, expected):
    assert describe(testing.run(job_for(vtq.App(), annotation), value)) == describe(expected)


def test_a_handler_gets_plain_floats(app, db):
    @dataclass(frozen=True)
    class Held:
        item: Any

    class Open(BaseModel, extra="allow"):
        item: Any

    received = []

    @app.job
    def exact(ctx: vtq.Context, price: Decimal, items: Any, pair: tuple[Any, int], held: Held, model: Open):
        assert str(price) == "1.50"
        received.extend([items[0]["a"], pair[0], held.item, model.item, model.more, ctx.headers["h"]])

    app.job(kind="untyped")(lambda item: received.append(item))
    payloads = {
        "exact": """{"price": 1.50, "items": [{"a": 1.50}], "pair": [1.50, 1], "held": {"item": 1.50},
            "model": {"item": 1.50, "more": 1.50}}""",
        "untyped": '{"item": 1.50}',
    }
    for kind, payload in payloads.items():
        db.execute("SELECT vtq.send('default', %s, %s)", [payload, f'{{"vtq_kind": "{kind}", "h": 1.50}}'])

    assert testing.drain(app).done == 2
    assert [(type(number), number) for number in received] == [(float, 1.5)] * 7


def test_a_worker_warns_once_about_each_key_that_it_drops(app, db, caplog):
    @app.job
    def purge(account: int, boxes: list[Box] = (), user: Camel | None = None, counts: dict[int, int] | None = None): ...

    send(db, "purge", {"account": 1, "boxes": [{"size": 1}], "user": {"userId": 1}, "counts": {"1": 1}})
    for number, (annotation, value) in enumerate(PRESERVED):
        job_for(app, annotation, f"job{number}").enqueue(db, value)
    testing.drain(app)
    assert caplog.text == ""

    for _ in range(2):
        boxes = [{"size": 1}, {"size": 1, "color": "s3cret"}, {"size": 1, "color": 3}]
        send(db, "purge", {"account": 7, "boxes": boxes})
    assert testing.drain(app, concurrency=1).done == 2

    (warning,) = caplog.records
    assert "'boxes.1.color'." in warning.message and "s3cret" not in warning.message
    assert (warning.event, warning.kind) == ("unknown_arguments", "purge")


@pytest.mark.parametrize(("annotation", "value", "message"), REJECTED)
def test_a_value_that_cannot_survive_is_rejected(annotation, value, message):
    with pytest.raises(vtq.PayloadError, match=message):
        job_for(vtq.App(), annotation).prepare(value)
    with pytest.raises(vtq.PayloadError, match=message):
        app = vtq.App("dbname=unused")
        job_for(app, annotation, schedule=vtq.Schedule("0 0 1 1 *", arguments={"value": value}))
        app._manifest()


def test_published_models_are_checked(db):
    with pytest.raises(vtq.PayloadError, match="amount would arrive with another value"):
        vtq.publish(db, "paid", Cents(amount=5))


def test_a_validator_of_a_parameter_runs_once():
    job = job_for(vtq.App(), Annotated[int, AfterValidator(lambda amount: amount * 100)])

    assert testing.run(job, 5) == 500


def test_a_payload_is_what_it_was_at_the_call(app, db, url):
    job, numbers = job_for(app, list[int]), []

    async def main():
        async with await psycopg.AsyncConnection.connect(url, autocommit=True) as conn:
            calls = [(numbers.append(number), job.aenqueue(conn, numbers))[1] for number in range(3)]
            await asyncio.gather(*calls)

    asyncio.run(main())

    assert sorted(arguments["value"] for arguments in testing.enqueued(db, job)) == [[0], [0, 1], [0, 1, 2]]


def test_payloads_of_earlier_versions_still_decode(app, db):
    job = job_for(app, Patch)
    send(db, "job", {"value": {"name": None, "email": None, "retries": 3}})

    assert testing.enqueued(db, job) == [{"value": Patch()}]


def test_random_values_arrive_equal_or_are_rejected(app, db):
    sent, rejected, received = [], 0, {}
    for seed in range(int(os.environ.get("VTQ_PAYLOAD_SEEDS", "300"))):
        annotation, make = random_type(random.Random(seed), unions=False)
        job, value = job_for(app, annotation, f"job{seed}", received), make()
        try:
            job.enqueue(db, value)
            sent.append((seed, job, value))
        except vtq.PayloadError:
            rejected += 1

    testing.drain(app)

    for seed, job, value in sent:
        assert received[job.kind] == [describe(value)], f"seed {seed}"
    assert 0 < rejected < len(sent) / 3
