from __future__ import annotations

import enum
import random
import uuid
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import Annotated, Any

import pytest
from conftest import rows
from pydantic import BaseModel, ConfigDict, Field, SecretStr, field_serializer

import vtq
from vtq import testing

LONG = Decimal("12345678901234567890.123456789012345678901")


class Color(enum.Enum):
    RED = "red"


@dataclass
class Line:
    price: Decimal
    tags: tuple[str, ...] = ()


class Order(BaseModel):
    model_config = ConfigDict(strict=True)

    order_id: uuid.UUID = Field(alias="orderId")
    placed: datetime
    color: Color
    lines: list[Line]


def test_models_and_exact_numbers_reach_the_handler(app, db):
    received = []

    @app.job
    def handle(order: Order, line: Line, big: int, extra: Any, ratio: float = 0.5):
        received.append((order, line, big, extra, ratio))

    order = Order(orderId=uuid.uuid4(), placed=datetime.now(UTC), color=Color.RED, lines=[Line(LONG, ("a",))])
    arguments = (order, Line(Decimal("19.90")), -(10**40) - 1, {"long": LONG, "float": 1e-7})
    handle.enqueue(db, *arguments)

    stored = "SELECT message #> '{line,price}' = '19.90', message -> 'order' ? 'orderId' FROM vtq.find('default')"
    assert rows(db, stored) == [(True, True)]
    assert testing.drain(app).done == 1
    assert received == [(*arguments, 0.5)]
    assert str(received[0][1].price) == "19.90"


def test_random_payloads_survive_postgresql(app, db):
    rng = random.Random(1)

    def text():
        return "".join(rng.choices("a\"\\\n\x01é😀{},%$'", k=rng.randrange(6)))

    def value(depth=0):
        choices = [text, lambda: None, lambda: rng.random() < 0.5, lambda: rng.getrandbits(rng.randrange(1, 200))]
        choices.append(lambda: rng.uniform(-1, 1) * 10 ** rng.randrange(-30, 15))
        if depth < 3:
            choices.append(lambda: [value(depth + 1) for _ in range(rng.randrange(4))])
            choices.append(lambda: {text(): value(depth + 1) for _ in range(rng.randrange(4))})
        return rng.choice(choices)()

    def decimal():
        return Decimal(f"{rng.getrandbits(rng.randrange(1, 130)) - 1000}E-{rng.randrange(40)}")

    @app.job
    def handle(anything: Any, exact: Decimal, number: float): ...

    sent = [
        {"anything": value(), "exact": decimal(), "number": rng.random() * 10.0 ** rng.randrange(-300, 300)}
        for _ in range(500)
    ]
    vtq.enqueue_batch(db, (handle.prepare(**arguments) for arguments in sent))

    received = testing.enqueued(db, handle)
    assert received == sent
    assert [str(r["exact"]) for r in received] == [str(s["exact"]) for s in sent]


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ({"price": Decimal("0.1")}, "payload.value.price has the type Decimal, but would arrive as float"),
        ([float("nan")], "payload.value.0 is nan"),
        ({float("inf")}, "payload.value.0 is inf"),
        (Decimal("Infinity"), "payload.value is Infinity"),
        ("a\0", "payload.value contains the character U\\+0000"),
        ("\ud800", "surrogate"),
        (SecretStr("key"), "payload.value is a secret"),
        (object(), "Unable to serialize"),
    ],
)
def test_a_value_that_would_change_is_rejected(value, message):
    with pytest.raises(vtq.PayloadError, match=message):
        vtq.App().job(lambda value: None).prepare(value)


def test_arguments_are_validated_before_the_send():
    @vtq.App().job
    def charge(cents: Annotated[int, Field(gt=0)]): ...

    with pytest.raises(vtq.PayloadError, match="job 'charge': payload.cents: Input should be greater than 0"):
        charge.prepare(0)
    with pytest.raises(TypeError, match="job 'charge': missing a required argument: 'cents'"):
        charge.prepare()


def test_an_invalid_payload_is_dead_lettered_without_its_values(app, db):
    @app.job
    def charge(cents: int): ...

    db.execute("""SELECT vtq.send_batch('default', ARRAY['{"cents": "s3cret"}', '{"cents": 1, "new": 2}']::jsonb[])""")

    assert testing.drain(app) == vtq.Summary(done=1, dead=1)
    assert rows(db, "SELECT reason, error_class FROM vtq.dlq_list('default')") == [("undecodable", "PayloadError")]
    [(detail,)] = rows(db, "SELECT error_detail FROM vtq.attempts('default', 1)")
    assert "payload.cents" in detail and "s3cret" not in detail


class Sizes(BaseModel):
    values: set[float]

    @field_serializer("values", when_used="json")
    def _ascending(self, values):
        return sorted(values)


def test_a_set_keeps_the_order_of_its_serializer(app, db):
    @app.job
    def cut(sizes: Sizes): ...

    cut.enqueue(db, Sizes(values={100.0, 9.5, 10.5}))

    assert rows(db, "SELECT message FROM vtq.default") == [({"sizes": {"values": [9.5, 10.5, 100.0]}},)]


def misplaced_context(n: int, ctx: vtq.Context): ...
def unknown_type(n: Missing): ...  # noqa: F821
def unsupported_type(n: random.Random): ...
def generator():
    yield


@pytest.mark.parametrize(
    ("function", "message"),
    [
        (misplaced_context, "must be its first parameter"),
        (unknown_type, "must be available at run time"),
        (unsupported_type, "cannot be stored as JSON"),
        (generator, "cannot be a generator"),
        (lambda *args: None, "cannot take \\*args"),
        (lambda a, /, b: None, "no other is allowed"),
    ],
)
def test_an_unsupported_signature_is_rejected(function, message):
    with pytest.raises(TypeError, match=message):
        vtq.App().job(function).prepare()
