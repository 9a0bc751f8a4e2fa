"""Compares a value that is sent with the value that would arrive."""

import dataclasses
from collections import OrderedDict, deque
from collections.abc import Iterator, Mapping
from datetime import datetime
from decimal import Decimal
from enum import Enum
from typing import Any

from pydantic import BaseModel

from ._shape import Shape, has_fields

Path = tuple[Any, ...]


class Difference(Exception):
    """The message omits the values, because payloads must stay out of logs."""

    def __init__(self, path: Path, problem: str) -> None:
        super().__init__(problem)
        self.path = path


def compare(sent: Any, received: Any, shape: Shape, path: Path, models: list[tuple[Path, BaseModel]]) -> None:
    """Raises `Difference`. Adds the sent models to `models`, because their unset fields are not compared."""
    if shape.is_untyped or isinstance(sent, Iterator):
        return
    if isinstance(received, Iterator):
        received = list(received)
    cls = type(sent)
    # A conversion that the annotation asks for is accepted if it keeps the value, such as from an int to a float.
    is_converted = type(received) is not cls and not (cls is float and isinstance(received, float))
    items = children(sent)
    if is_converted and (has_fields(sent) or shape.names(cls) or items is None and not _is_equal(sent, received)):
        raise Difference(path, f"has the type {cls.__name__}, but would arrive as {type(received).__name__}")
    if items is None:
        if not _is_equal(sent, received) and not (
            isinstance(sent, set | frozenset) and shape.child(sent, 0).is_untyped
        ):
            raise Difference(path, "would arrive with another value")
        return
    if isinstance(sent, Mapping) and shape.has_typed_keys() and (lost := sent.keys() - (children(received) or {})):
        raise Difference(path, f"has a key of the type {type(lost.pop()).__name__} that would change")
    if isinstance(sent, BaseModel):
        models.append((path, sent))
        _compare_private(sent, received, path)
    elif isinstance(sent, OrderedDict) and not is_converted and list(sent) != sorted(sent, key=_jsonb_order):
        raise Difference(path, "is an OrderedDict, but PostgreSQL sorts the keys of an object")
    arrived = children(received) or {}
    if len(arrived) != len(items) or (is_converted and isinstance(sent, Mapping) != isinstance(received, Mapping)):
        raise Difference(path, f"has {len(items)} items, but would arrive with {len(arrived)}")
    for key, item in items.items():
        if (child := shape.child(sent, key)).is_untyped:
            continue
        if key not in arrived:
            raise Difference(path, f"has a key of the type {type(key).__name__} that would change")
        compare(item, arrived[key], child, (*path, key), models)


def check_validated(passed: Any, validated: Any, path: Path) -> Any:
    """Raises `Difference` if the validation has removed a key, a subclass or digits.

    Returns `validated`, with the iterator that Pydantic creates for an `Iterable` replaced by a list.
    """
    if isinstance(validated, Iterator):
        validated = list(validated)
    if passed is validated:
        return validated
    if type(validated) is float and isinstance(passed, int | Decimal) and Decimal(repr(validated)) != passed:
        raise Difference(path, "has more digits than a float preserves")
    if has_fields(passed) and type(passed) is not type(validated) and isinstance(passed, type(validated)):
        raise Difference(path, f"has the type {type(passed).__name__}, but would arrive as {type(validated).__name__}")
    if type(passed) is not type(validated) or not isinstance(passed, dict | list):
        return validated
    before, after = children(passed) or {}, children(validated) or {}
    if isinstance(passed, dict) and after.keys() < before.keys():
        raise Difference((*path, min(before.keys() - after.keys(), key=str)), "is not in the annotation")
    for key in before.keys() & after.keys():
        validated[key] = check_validated(before[key], after[key], (*path, key))
    return validated


def children(value: Any) -> Mapping[Any, Any] | None:
    """Returns the fields, items or elements of a value, or `None` if it is compared as a whole."""
    if isinstance(value, dict):
        return value
    if isinstance(value, list | tuple | deque):
        return dict(enumerate(value))
    if value is None or isinstance(value, str | int | float):
        return None
    if isinstance(value, BaseModel):
        return {name: getattr(value, name, None) for name in type(value).model_fields} | (value.model_extra or {})
    if has_fields(value):
        return {field.name: getattr(value, field.name, None) for field in dataclasses.fields(value)}
    return value if isinstance(value, Mapping) else None


def _compare_private(sent: BaseModel, received: BaseModel, path: Path) -> None:
    for name, value in (sent.__pydantic_private__ or {}).items():
        if not _is_equal(value, (received.__pydantic_private__ or {}).get(name)):
            raise Difference((*path, name), "is a private attribute, which is not stored")


def _is_equal(sent: Any, received: Any) -> bool:
    if isinstance(sent, datetime) and isinstance(received, datetime) and sent.tzinfo and received.tzinfo:
        # Python treats a time in a repeated hour as unequal to every time in another zone.
        return not sent - received
    cls: Any = type(sent)
    try:
        if cls.__eq__ is not object.__eq__ or isinstance(sent, Enum) or sent is received:
            return bool(sent == received)
        # An object without `__eq__` is compared by its plain attributes. Others, such as locks, only know identity.
        plain = [name for name, item in getattr(sent, "__dict__", {}).items() if type(item).__eq__ is not object.__eq__]
        return type(received) is cls and all(_is_equal(vars(sent)[name], vars(received).get(name)) for name in plain)
    except (TypeError, ValueError):
        # An array, for example, has no single truth value.
        return type(received) is cls


def _jsonb_order(key: object) -> tuple[int, bytes]:
    encoded = str(key).encode()
    return len(encoded), encoded
