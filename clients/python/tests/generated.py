"""Annotations with values, for the tests of payloads."""

import enum
import uuid
from collections import OrderedDict
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Generic, Literal, NamedTuple, TypeVar, Union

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


class Color(enum.Enum):
    RED = "red"


class Alarm(enum.Enum):
    RED = "red"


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
ID = uuid.UUID(int=1)
# Each ends with the value that arrives.
USABLE = [
    (uuid.UUID | str, ID, str(ID)),
    (Path | str, Path("a.txt"), "a.txt"),
    (bytes | str, b"a", "a"),
    (date | str, date(2030, 1, 1), "2030-01-01"),
    (date | datetime, datetime.combine(date(2030, 1, 1), time()), date(2030, 1, 1)),
    (date | datetime, datetime(2030, 1, 1, tzinfo=UTC), date(2030, 1, 1)),
    (datetime | date, date(2030, 1, 1), datetime.combine(date(2030, 1, 1), time())),
    (Level | int, Level.LOW, 1),
    (Color | str, Color.RED, "red"),
    (list[int] | tuple[int, ...], (1,), [1]),
    (list[int] | set[int], {1}, [1]),
    (set[uuid.UUID | str], {ID}, {str(ID)}),
    (dict[uuid.UUID | str, Path | str], {ID: Path("a")}, {str(ID): "a"}),
    (Box | dict[str, int], Box(1), {"size": 1}),
]
# These are rejected as payloads. As results, they arrive as their last item.
REDUCED = [
    (Created, Archived(id=7, reason="old"), "has the type Archived, but would arrive as Created", Created(id=7)),
    (Private, with_token(), "_token is a private attribute", Private()),
    (Excluded, Excluded(note="a"), "value.note would arrive with another value", Excluded()),
    (Revalidated, Extended(id=7, reason="old"), "has the type Extended", Revalidated(id=7)),
    (float, 2**53 + 1, "more digits than a float preserves", 2.0**53),
    (Options, {"size": 1, "color": 2}, "value.color is not in the annotation", {"size": 1}),
    (OrderedDict[str, int], OrderedDict(b=1, a=2), "PostgreSQL sorts the keys", OrderedDict(a=2, b=1)),
]
WRONG = [
    (Created | Deleted, Deleted(id=7), "has the type Deleted, but would arrive as Created"),
    (Cents, Cents(amount=5), "value.amount would arrive with another value"),
    (Color | Alarm, Alarm.RED, "has the type Alarm, but would arrive as Color"),
    (Path | uuid.UUID, ID, "has the type UUID, but would arrive as PosixPath"),
    (dict[str | int, int], {1: 1}, "has a key of the type int"),
    (dict[str | int, Any], {1: 1}, "has a key of the type int"),
    (Iterable[Created | Deleted], [Deleted(id=7)], "has the type Deleted"),
    (Wrapper[Created | Deleted], Wrapper(Deleted(id=7)), "has the type Deleted"),
    (tuple[Created | Deleted, Any], (Deleted(id=7), 1), "has the type Deleted"),
    (Annotated[Money, IN_EUROS, PlainSerializer(lambda money: money.cents)], Money(5), "another value"),
]
REJECTED = WRONG + [case[:3] for case in REDUCED]


def random_type(rng, depth=0, *, unions=True):
    """Returns an annotation, and a function that generates its values. A union can change the type of a value."""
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
        (Color, lambda: Color.RED),
        (tuple[int, float], lambda: (1, 2.5)),
        (frozenset[int], lambda: frozenset({1, 2})),
    ]
    if depth == 3 or rng.random() < 0.25:
        return rng.choice(leaves)
    if rng.random() < 0.2:
        annotation, value, *_ = rng.choice(PRESERVED + WRONG[:2] + REDUCED[:3] + (USABLE if unions else []))
        return annotation, lambda: value
    (a, make_a), (b, make_b), (key, make_key) = (
        random_type(rng, depth + 1, unions=unions),
        random_type(rng, depth + 1, unions=unions),
        rng.choice(leaves),
    )
    some = lambda: range(rng.randrange(3))
    model = create_model("Model", a=(a, ...), b=(Union[b, None], None))  # noqa: UP007
    return rng.choice(
        [
            *[(Union[a, b], lambda: rng.choice([make_a, make_b])())] * (3 if unions else 0),  # noqa: UP007
            (list[a], lambda: [make_a() for _ in some()]),
            (tuple[a, b], lambda: (make_a(), make_b())),
            (set[key], lambda: {make_key() for _ in some()}),
            (dict[key, a], lambda: {make_key(): make_a() for _ in some()}),
            (model, lambda: model(a=make_a(), **({"b": make_b()} if rng.random() < 0.5 else {}))),
        ]
    )
