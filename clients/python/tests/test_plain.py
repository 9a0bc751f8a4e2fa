"""The fast path for plain values must agree with the general path."""

import enum
import inspect
import json
import random
from collections import OrderedDict
from decimal import Decimal
from typing import Annotated, Any, NotRequired

import pytest
from pydantic import AfterValidator, ConfigDict, Field, PlainSerializer, SecretStr, field_validator, with_config
from typing_extensions import TypedDict

import vtq
from vtq import _plain
from vtq._codec import Codec


class Level(enum.IntEnum):
    HIGH = 1


class Name(str):
    __slots__ = ()


class Point(TypedDict):
    a: float
    b: NotRequired[Any]


@with_config(ConfigDict(str_to_lower=True))
class Lowered(TypedDict):
    a: str


class Aliased(TypedDict):
    a: Annotated[int, Field(serialization_alias="b")]


class Validated(TypedDict):
    a: int

    @field_validator("a")
    @classmethod
    def double(cls, value):
        return value * 2


NUMBERS = [0, 1, -7, 2**53 + 1, 10**30, 0.1, 1.0, -0.0, 1e-7, 1.5e-5, 1e15, 9999999999999998.0]
SCALARS = [None, True, False, *NUMBERS, "", "1", "é😀", 'e+5 "\\', "\\u0000"]
TRAPS = [1e16, -1.5e300, float("nan"), float("inf"), "\0", "\ud800", b"a", Decimal("1.10"), Level.HIGH, Name("a")]
KEYS = ["a", "b", "1"] * 6 + [1, None, True, "\0", Name("c")]
TYPES = [Any, Any, Any, None, bool, int, float, str, list, dict, Point]


def random_value(rng, depth):
    if depth == 0 or rng.random() < 0.3:
        return rng.choice([*TRAPS, SecretStr("a")] if rng.random() < 0.1 else SCALARS)
    items = [random_value(rng, depth - 1) for _ in range(rng.randrange(3))]
    container = rng.choice([list, dict] * 6 + [tuple, OrderedDict])
    return container((rng.choice(KEYS), item) for item in items) if issubclass(container, dict) else container(items)


def random_type(rng, depth):
    if depth == 0 or rng.random() < 0.3:
        return rng.choice(TYPES)
    first, second = random_type(rng, depth - 1), random_type(rng, depth - 1)
    return rng.choice([list[first], dict[str, first], dict[int, first], list[first] | dict[str, second] | str | None])


def stored(text):
    """Keeps the digits of each number, as PostgreSQL does."""
    return repr(json.loads(text, parse_float=lambda number: Decimal(f"{Decimal(number):f}")))


@pytest.mark.parametrize("seed", range(4))
def test_the_fast_path_writes_the_same_json_or_declines(seed):
    rng, accepted = random.Random(seed), 0
    for _ in range(60):
        annotation = random_type(rng, 2)
        codec = Codec(annotation, "payload", "test")
        assert codec._is_plain, annotation
        codec._is_plain = False
        for _ in range(60):
            value = random_value(rng, 3)
            if (text := _plain.dumps(value, codec._adapter)) is not None:
                accepted += 1
                assert stored(text) == stored(codec.encode(value).text), (annotation, value)
    assert accepted > 500


@pytest.mark.parametrize(
    "annotation",
    [
        *(Decimal, Level, tuple[int], set[int], list[Decimal], int | Decimal, Lowered, Aliased, Validated),
        *(Annotated[int, AfterValidator(abs)], Annotated[int, PlainSerializer(str)], dict[Level, int]),
    ],
)
def test_an_annotation_that_can_convert_a_value_takes_the_general_path(annotation):
    assert not Codec(annotation, "payload", "test")._is_plain


def test_an_ordinary_job_takes_the_fast_path(monkeypatch):
    @vtq.App().job
    def store(n: int, event: dict[str, Any] | None = None, **rest): ...

    monkeypatch.delattr(Codec, "_encode")
    assert store.prepare(1, {"a": [1.5, "é"]}, tag=None)._payload == '{"n":1,"event":{"a":[1.5,"é"]},"tag":null}'


def test_the_fast_path_does_not_consume_an_iterator():
    assert Codec(list[int], "payload", "test").encode(iter([1, 2])).text == "[1,2]"


@pytest.mark.parametrize("function", [lambda a, b=2, *, c, d=4: 0, lambda a, **rest: 0, lambda: 0])
def test_arguments_are_bound_as_python_binds_them(function):
    job, rng = vtq.App().job(kind="test")(function), random.Random(0)
    for _ in range(500):
        args, kwargs = range(rng.randrange(4)), dict.fromkeys(rng.sample("abcde", rng.randrange(4)), 9)
        try:
            expected = inspect.signature(function).bind(*args, **kwargs).arguments
        except TypeError:
            with pytest.raises(TypeError, match="invalid arguments"):
                job.prepare(*args, **kwargs)
        else:
            assert json.loads(job.prepare(*args, **kwargs)._payload) == expected.pop("rest", {}) | expected
