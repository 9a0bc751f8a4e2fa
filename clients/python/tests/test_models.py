"""A handler gets what was passed, or the sender gets a `PayloadError`."""

import asyncio
import enum
import os
import random
import uuid
from collections import OrderedDict, deque
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Generic, Literal, NamedTuple, TypeVar, Union

import psycopg
import pytest
from conftest import send
from pydantic import (
    AfterValidator,
    AliasChoices,
    BaseModel,
    ConfigDict,
    Field,
    PlainSerializer,
    PlainValidator,
    PrivateAttr,
    create_model,
    field_validator,
)
from pydantic.alias_generators import to_camel
from typing_extensions import TypedDict

import vtq
from vtq import testing


class Aliased(BaseModel):
    dry_run: bool = Field(False, serialization_alias="dryRun")
    limit: int = Field(1, validation_alias=AliasChoices("max", "limit"))


class Camel(BaseModel):
    model_config = ConfigDict(alias_generator=to_camel, extra="forbid")
    user_id: int


class Patch(BaseModel):
    name: str | None = None
    email: str | None = None
    retries: int = 3


class Created(BaseModel):
    id: int


class Deleted(BaseModel):
    id: int


class Archived(Created):
    reason: str


class Tagged(BaseModel):
    type: Literal["tagged"] = "tagged"
    id: int


class Cents(BaseModel):
    amount: int

    @field_validator("amount")
    @classmethod
    def to_cents(cls, amount):
        return amount * 100


class Lowered(BaseModel):
    email: Annotated[str, AfterValidator(str.lower)]


class Private(BaseModel):
    _token: str = PrivateAttr("")


class Excluded(BaseModel):
    note: str = Field("", exclude=True)


class Level(enum.IntEnum):
    LOW = 1


class Point(NamedTuple):
    x: int
    y: float


class Options(TypedDict):
    size: int


@dataclass(frozen=True)
class Box:
    size: int


T = TypeVar("T")


@dataclass
class Wrapper(Generic[T]):
    item: T


class Revalidated(BaseModel, revalidate_instances="always"):
    id: int


class Extended(Revalidated):
    reason: str


class Defaults(BaseModel):
    out: Path = "/tmp"
    id: uuid.UUID = Field(default_factory=uuid.uuid4)


class Money:
    def __init__(self, cents):
        self.cents = cents


IN_EUROS = PlainValidator(lambda value: value if isinstance(value, Money) else Money(value * 100))


def with_token():
    model = Private()
    model._token = "t"
    return model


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


PRESERVED = [
    (Aliased, Aliased(dry_run=True, max=5)),
    (Camel, Camel(userId=7)),
    (Patch, Patch(name=None)),
    (list[Patch], [Patch(email="a"), Patch(), Patch(retries=3)]),
    (Created | Tagged, Tagged(id=7)),
    (Created | Archived, Archived(id=7, reason="old")),
    (Lowered, Lowered(email="Ann@example.com")),
    (Defaults, Defaults()),
    (tuple[Patch, Any], (Patch(name="a"), 1)),
    (dict[int, Point], {1: Point(1, 2.5)}),
]
REJECTED = [
    (Created | Deleted, Deleted(id=7), "has the type Deleted, but would arrive as Created"),
    (Created, Archived(id=7, reason="old"), "has the type Archived, but would arrive as Created"),
    (Cents, Cents(amount=5), "value.amount would arrive with another value"),
    (Private, with_token(), "_token is a private attribute"),
    (Excluded, Excluded(note="a"), "value.note would arrive with another value"),
    (str | uuid.UUID, uuid.UUID(int=1), "has the type UUID, but would arrive as str"),
    (list[int] | tuple[int, ...], (1,), "has the type tuple, but would arrive as list"),
    (dict[str | int, int], {1: 1}, "has a key of the type int"),
    (dict[str | int, Any], {1: 1}, "has a key of the type int"),
    (Iterable[Created | Deleted], [Deleted(id=7)], "has the type Deleted"),
    (Wrapper[Created | Deleted], Wrapper(Deleted(id=7)), "has the type Deleted"),
    (tuple[Created | Deleted, Any], (Deleted(id=7), 1), "has the type Deleted"),
    (Revalidated, Extended(id=7, reason="old"), "has the type Extended"),
    (float, 2**53 + 1, "more digits than a float preserves"),
    (Annotated[Money, IN_EUROS, PlainSerializer(lambda money: money.cents)], Money(5), "another value"),
    (Options, {"size": 1, "color": 2}, "value.color is not in the annotation"),
    (OrderedDict[str, int], OrderedDict(b=1, a=2), "PostgreSQL sorts the keys"),
]


def test_ordinary_models_arrive_unchanged_as_arguments_and_schedule_arguments(app, db):
    received = {}
    for number, (annotation, value) in enumerate(PRESERVED):
        schedule = vtq.Schedule("0 0 1 1 *", arguments={"value": value})
        job_for(app, annotation, f"job{number}", received, schedule=schedule).enqueue(db, value)
    app.migrate()
    db.execute("SELECT vtq.schedule_run(name) FROM vtq.schedule_list()")

    testing.drain(app)

    assert received == {f"job{number}": [describe(value)] * 2 for number, (_, value) in enumerate(PRESERVED)}


def test_results_arrive_equal_or_fail_their_job(app, db):
    def returning(number, annotation, value):
        def handle():
            return value

        handle.__annotations__ = {"return": annotation}
        job = app.job(kind=f"job{number}", keep_result=True)(handle)
        return job, job.enqueue(db), value

    jobs = [returning(number, *case[:2]) for number, case in enumerate(PRESERVED + REJECTED)]

    assert testing.drain(app) == vtq.Summary(done=len(PRESERVED), dead=len(REJECTED))

    for job, msg_id, value in jobs[: len(PRESERVED)]:
        assert job.result(db, msg_id, timeout=120) == value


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


def random_type(rng, depth=0):
    """Returns an annotation, and a function that generates its values."""
    zone = rng.choice([None, UTC, timezone(timedelta(hours=5, minutes=30))])
    text = lambda: rng.choice(["", "1", "true", "2024-01-01", "é😀\n", str(uuid.UUID(int=1)), "null"])
    leaves = [
        (int, lambda: rng.getrandbits(rng.randrange(1, 90)) - 5),
        (float, lambda: rng.choice([1.0, 0.1, 1e22, -0.0, rng.random()])),
        (bool, lambda: rng.random() < 0.5),
        (str, text),
        (None, lambda: None),
        (bytes, lambda: rng.randbytes(rng.randrange(3))),
        (Decimal, lambda: Decimal(rng.getrandbits(80)).scaleb(-rng.randrange(30))),
        (datetime, lambda: datetime(2024, 1, 1, tzinfo=zone) + timedelta(microseconds=rng.getrandbits(45))),
        (date, lambda: date(2024, 1, rng.randrange(1, 30))),
        (time, lambda: time(rng.randrange(24))),
        (timedelta, lambda: timedelta(microseconds=rng.getrandbits(45) - 2**44)),
        (uuid.UUID, lambda: uuid.UUID(int=rng.getrandbits(128))),
        (Path, lambda: Path("a/b")),
        (Level, lambda: Level.LOW),
        (Box, lambda: Box(rng.randrange(9))),
        (Point, lambda: Point(1, rng.random())),
    ]
    if depth == 3 or rng.random() < 0.25:
        return rng.choice(leaves)
    if rng.random() < 0.2:
        annotation, value, *_ = rng.choice(PRESERVED + REJECTED[:5])
        return annotation, lambda: value
    (a, make_a), (b, make_b), (key, make_key) = (
        random_type(rng, depth + 1),
        random_type(rng, depth + 1),
        rng.choice(leaves),
    )
    some = lambda: range(rng.randrange(3))
    model = create_model("Model", a=(a, ...), b=(Union[b, None], None))  # noqa: UP007
    return rng.choice(
        [
            (Union[a, b], lambda: rng.choice([make_a, make_b])()),  # noqa: UP007
            (list[a], lambda: [make_a() for _ in some()]),
            (tuple[a, b], lambda: (make_a(), make_b())),
            (set[key], lambda: {make_key() for _ in some()}),
            (dict[key, a], lambda: {make_key(): make_a() for _ in some()}),
            (model, lambda: model(a=make_a(), **({"b": make_b()} if rng.random() < 0.5 else {}))),
        ]
    )


def test_random_values_arrive_equal_or_are_rejected(app, db):
    sent, rejected, received = [], 0, {}
    for seed in range(int(os.environ.get("VTQ_PAYLOAD_SEEDS", "300"))):
        annotation, make = random_type(random.Random(seed))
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
