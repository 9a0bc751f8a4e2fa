"""The filter of `cancel_all` selects a job by the values with which it was enqueued."""

import json
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Annotated, Any, NamedTuple
from uuid import UUID

import pytest
from pydantic import AfterValidator, BaseModel, Field, PlainSerializer, field_serializer, field_validator
from pydantic.alias_generators import to_camel

import vtq

NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)
IN_TOKYO = NOON.astimezone(timezone(timedelta(hours=9)))
LATER = NOON + timedelta(hours=9)
ID = UUID(int=0xABC)


class Customer(BaseModel, alias_generator=to_camel, populate_by_name=True):
    customer_id: int
    email: str = ""
    parent: "Customer | None" = None

    @field_validator("email")
    @classmethod
    def lower(cls, email):
        return email.lower()


class Renamed(BaseModel):
    n: int = Field(serialization_alias="number")


class Visit(BaseModel):
    customer_id: int
    at: datetime = NOON

    @field_serializer("at")
    def as_seconds(self, at):
        return int(at.timestamp())


@dataclass
class Trip:
    route: tuple[str, str]
    at: datetime = NOON


class Pair(NamedTuple):
    base: str
    quote: str


ANN, BOB = Customer(customer_id=1, email="Ann@x"), Customer(customer_id=2)
# Each case has an annotation, a filter, a value that matches, and values that do not.
CASES = [
    (tuple[str, str], ("EUR", "USD"), ("EUR", "USD"), ("USD", "EUR")),
    (tuple[str, str], ["EUR", "USD"], ("EUR", "USD"), ("USD", "EUR")),
    (tuple[str, str] | None, ["EUR", "EUR"], ("EUR", "EUR"), ("EUR", "USD"), None),
    (tuple[str, str], ["EUR"], ("USD", "EUR"), ("USD", "JPY")),
    (tuple[int, str], ["7", "1"], (7, "1"), (1, "7")),
    (tuple[dict, dict], [{"a": 1}, {"b": 2}], ({"a": 1, "c": 3}, {"b": 2}), ({"b": 2}, {"a": 1})),
    (tuple[int, ...], [2, 1], (1, 2), (1,)),
    (list[tuple[int, int]], [[1, 2]], [(3, 4), (1, 2)], [(2, 1)]),
    (Pair, ["EUR", "USD"], Pair("EUR", "USD"), Pair("USD", "EUR")),
    (Trip, {"route": ["a", "b"]}, Trip(("a", "b")), Trip(("b", "a"))),
    (tuple[int, ...], (1, 1), (1, 1), (1,), (1, 2), (1, 1, 1)),
    (list[int], (1, 2), [1, 2], [2, 1]),
    (list[int], ["2"], [1, 2], [1]),
    (tuple[int, ...], [2], (1, 2), (1,)),
    (set[int], {2}, {1, 2}, {1}),
    (tuple[int, ...], {2}, (1, 2), (1,)),
    (list[tuple[int, int]], [(1, 2)], [(3, 4), (1, 2)], [(2, 1)]),
    (Any, ([1], {"a": 1}), [[1], {"a": 1}], [[1, 2], {"a": 1}], [[1], {"a": 1, "b": 2}], 5, None),
    (Trip, Trip(("a", "b")), Trip(("a", "b"), IN_TOKYO), Trip(("b", "a"))),
    (Trip, {"at": "2030-01-01 12:00Z"}, Trip(("a", "b")), Trip(("a", "b"), LATER)),
    (int, "8", "8", 9),
    (int | str, "8", "8", 8),
    (tuple[int, str], ["7"], (1, "7"), (7, "1")),
    (dict[str, int] | dict[str, str], {"a": "7"}, {"a": "7"}, {"a": 7}),
    (int | None, None, None, 0),
    (Decimal, "1.50", "1.50", "1.51"),
    (UUID, ID.hex.upper(), ID, UUID(int=1)),
    (dict[UUID, int], {ID.hex: "1"}, {ID: 1}, {ID: 2}),
    (dict[int, int], {1: 1}, {1: 1, 2: 2}, {2: 1}),
    (datetime, date(2030, 1, 1), date(2030, 1, 1), NOON),
    (datetime, IN_TOKYO, NOON, LATER, NOON.replace(tzinfo=None)),
    (Any, NOON, IN_TOKYO.isoformat(), "2030-13-01T12:00:00Z", "now"),
    (Annotated[str, AfterValidator(str.lower)], "Ann", "ANN", "Bob"),
    (Annotated[int, AfterValidator(lambda n: 2 * n)], 1, 1, 2),
    (Annotated[int, PlainSerializer(str)], 1, 1, 2),
    (Customer, ANN, ANN, BOB),
    (Customer, {"customer_id": "1"}, ANN, BOB),
    (Customer | Trip, {"customerId": 1}, ANN, BOB),
    (list[Customer], [{"email": "ANN@x"}], [BOB, ANN], [BOB]),
    (Customer, {"parent": {"customer_id": 1}}, Customer(customer_id=3, parent=ANN), ANN),
    (Customer | Visit, {"customer_id": 1}, Visit(customer_id=1), BOB),
    (Visit, {"at": NOON}, Visit(customer_id=1), Visit(customer_id=1, at=LATER)),
    (Renamed, {"n": 1}, Renamed(n=1), Renamed(n=2)),
    (tuple[Renamed], (Renamed(n=1),), (Renamed(n=1),), (Renamed(n=2),)),
]


def test_a_filter_cancels_only_the_matching_job(app, db):
    for number, (annotation, wanted, matching, *others) in enumerate(CASES):

        def handler(value): ...

        handler.__annotations__ = {"value": annotation}
        job = app.job(kind=f"case{number}")(handler)
        msg_id, *_ = [job.enqueue(db, value) for value in (matching, *others)]

        assert (job.cancel_all(db, {"value": wanted}), job.cancel(db, msg_id)) == (1, False), CASES[number]


def test_a_filter_also_matches_what_another_sender_has_not_converted(app, db):
    @app.job
    def bill(customer: int): ...

    bill.enqueue(db, 7)
    job = {"queue": bill.queue, "kind": bill.kind, "payload": {"customer": "7"}}
    db.execute("SELECT vtq.enqueue(%s::jsonb)", [json.dumps(job)])

    assert bill.cancel_all(db, {"customer": "7"}, keep=True) == 2


def test_a_misspelled_field_matches_nothing(app, db):
    @app.job
    def greet(customer: Customer, /): ...

    greet.enqueue(db, ANN)

    assert greet.cancel_all(db, {"customer_id": 1, "emial": "bob@x"}) == 0
    assert greet.cancel_all(db, {"customer_id": 1}) == 1


def test_only_sends_and_schedules_default_to_the_first_of_several_queues(app, db):
    @app.job(queue=["default", "urgent"])
    def export(tenant: str): ...

    app.migrate()
    msg_id = export.enqueue(db, "acme")
    export.in_queue("urgent").enqueue(db, "globex")
    export.schedule_add(db, vtq.Schedule("0 0 29 2 *", name="acme", arguments={"tenant": "acme"}))

    for call in (
        *(
            lambda job, name=name: getattr(job, name)(db, msg_id)
            for name in ("lookup", "cancel", "progress", "saved_steps")
        ),
        *(
            lambda job, name=name: getattr(job, name)(db)
            for name in ("dead_letters", "retry_dead_letters", "purge_dead_letters")
        ),
        lambda job: job.result(db, msg_id, timeout=0),
        lambda job: job.signal(db, msg_id, "go"),
        lambda job: job.signal_by_key(db, "key", "go"),
        lambda job: job.reschedule(db, msg_id, delay=0),
        lambda job: job.cancel_all(db, {"tenant": "acme"}),
    ):
        with pytest.raises(TypeError, match=r"has the queues 'default', 'urgent'.*in_queue"):
            call(export.using(max_attempts=1))

    assert export.in_queue("urgent").using(max_attempts=1).cancel_all(db, {"tenant": "globex"}) == 1
    assert export.in_queue("default").cancel(db, msg_id)
