"""Compares a value that is sent with the value that would arrive."""

import dataclasses
from collections import OrderedDict, deque
from collections.abc import Container, Hashable, Iterator, Mapping
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from itertools import chain
from typing import Any

from pydantic import BaseModel
from pydantic_core import to_jsonable_python

from ._shape import Shape, has_fields

Path = tuple[Any, ...]

_MISSING = object()


class Difference(Exception):
    """The message omits the values, because payloads must stay out of logs."""

    def __init__(self, path: Path, problem: str) -> None:
        super().__init__(problem)
        self.path = path


class UntypedDifference(Difference):
    """A part that has no annotation would change."""


@dataclasses.dataclass
class Findings:
    """The differences that a comparison has accepted."""

    allows_losses: bool = False
    is_exact: bool = False
    """Whether the parts that have no annotation are compared too."""
    losses: list[Difference] = dataclasses.field(default_factory=list)
    """The parts of the value that the annotation, or JSON, does not keep."""
    models: list[tuple[Path, BaseModel]] = dataclasses.field(default_factory=list)
    """The sent models, whose unset fields are not compared."""
    has_model_as_dict: bool = False
    changed_key: Difference | None = None

    def lose(self, path: Path, problem: str) -> None:
        if not self.allows_losses:
            raise Difference(path, problem)
        self.losses.append(Difference(path, problem))


def compare(sent: Any, received: Any, shape: Shape, path: Path, findings: Findings) -> None:
    """Raises `Difference` unless `received` is equal to `sent`, or is a form of it that the annotation allows."""
    if shape.is_untyped or isinstance(sent, Iterator):
        return _compare_untyped(sent, received, path) if findings.is_exact and shape.is_untyped else None
    if isinstance(received, Iterator):
        received = list(received)
    if (items := children(sent)) is None:
        return _compare_whole(sent, received, shape, path, findings)
    if has_fields(sent) and type(received) is not type(sent):
        if type(received) is dict and _is_form_of(sent, received):
            findings.has_model_as_dict = True
            return
        if not (has_fields(received) and isinstance(sent, type(received))):
            raise Difference(path, _other_type(sent, received))
        findings.lose(path, _other_type(sent, received))
        items = {key: items[key] for key in children(received) or {} if key in items}
    elif isinstance(sent, BaseModel):
        findings.models.append((path, sent))
        _compare_private(sent, received, path, findings)
    elif (
        isinstance(sent, OrderedDict) and type(received) is type(sent) and list(sent) != sorted(sent, key=_jsonb_order)
    ):
        findings.lose(path, "is an OrderedDict, but PostgreSQL sorts the keys of an object")
    arrived = children(received)
    if arrived is None or isinstance(sent, Mapping) != isinstance(received, Mapping):
        raise Difference(path, _other_type(sent, received))
    if len(arrived) != len(items):
        raise Difference(path, f"has {len(items)} items, but would arrive with {len(arrived)}")
    _compare_items(sent, items, arrived, shape, path, findings)


def _compare_items(
    sent: Any, items: Mapping[Any, Any], arrived: Mapping[Any, Any], shape: Shape, path: Path, findings: Findings
) -> None:
    for key, item in items.items():
        child = shape.child(sent, key)
        if findings.is_exact and key not in arrived and not shape.has_typed_keys():
            raise _changed_key(key, path)
        if (arrived_key := key if key in arrived else _find(key, arrived)) is _MISSING:
            if child.is_untyped and not shape.has_typed_keys():
                continue
            raise Difference(path, f"has a key of the type {type(key).__name__} that would change")
        try:
            compare(item, arrived[arrived_key], child, (*path, key), findings)
        except Difference as difference:
            field = type(sent).model_fields.get(key) if isinstance(sent, BaseModel) else None
            if not (field and field.exclude):
                raise
            findings.lose(difference.path, str(difference))


def _compare_untyped(sent: Any, received: Any, path: Path) -> None:
    """Raises `UntypedDifference` for the innermost part that would not arrive equal."""
    if _is_equal(sent, received):
        return
    items, arrived = children(sent), children(received)
    if items is None or arrived is None or not isinstance(sent, type(received)):
        is_same_type = type(sent) is type(received)
        raise UntypedDifference(
            path, "would arrive with another value" if is_same_type else _other_type(sent, received)
        )
    for key, item in items.items():
        if key not in arrived:
            raise _changed_key(key, path)
        _compare_untyped(item, arrived[key], (*path, key))


def _changed_key(key: object, path: Path) -> UntypedDifference:
    return UntypedDifference(path, f"has a key of the type {type(key).__name__}, which would arrive as a string")


def _compare_whole(sent: Any, received: Any, shape: Shape, path: Path, findings: Findings) -> None:
    if _is_equal(sent, received):
        return
    if isinstance(sent, set | frozenset) and isinstance(received, set | frozenset | list | tuple | deque):
        if shape.child(sent, 0).is_untyped:
            if findings.is_exact and any(one not in received for one in sent):
                raise UntypedDifference(path, "has an element that would arrive with another type")
            return
        with suppress(TypeError):
            elements = set(received)
            if len(received) == len(sent) and all(_find(one, elements) is not _MISSING for one in sent):
                return
    if type(received) is type(sent):
        raise Difference(path, "would arrive with another value")
    if not _is_form_of(sent, received):
        raise Difference(path, _other_type(sent, received))


def _forms(value: Any) -> Iterator[Any]:
    """Yields the forms of a value that a union can select instead, such as the text of a `UUID` for `UUID | str`."""
    if isinstance(value, datetime) and value.time() == time():
        yield value.date()
    elif type(value) is date:
        yield datetime.combine(value, time())
    with suppress(ValueError, TypeError):
        yield to_jsonable_python(value)


def _is_form_of(sent: Any, received: Any) -> bool:
    return any(type(form) is type(received) and _is_equal(form, received) for form in _forms(sent))


def _find(sent: Any, arrived: Container[Any]) -> Any:
    """Returns the form in which a key or an element of a set has arrived."""
    found = (form for form in chain([sent], _forms(sent)) if isinstance(form, Hashable) and form in arrived)
    return next(found, _MISSING)


def _other_type(sent: Any, received: Any) -> str:
    return f"has the type {type(sent).__name__}, but would arrive as {type(received).__name__}"


def check_validated(passed: Any, validated: Any, path: Path, findings: Findings) -> Any:
    """Reports the keys, subclasses and digits that the validation has removed.

    Returns `validated`, with the iterator that Pydantic creates for an `Iterable` replaced by a list.
    """
    if isinstance(validated, Iterator):
        validated = list(validated)
    if passed is validated:
        return validated
    if type(validated) is float and isinstance(passed, int | Decimal) and Decimal(repr(validated)) != passed:
        findings.lose(path, "has more digits than a float preserves")
    if has_fields(passed) and type(passed) is not type(validated) and isinstance(passed, type(validated)):
        findings.lose(path, _other_type(passed, validated))
    if type(passed) is not type(validated) or not isinstance(passed, dict | list):
        return validated
    before, after = children(passed) or {}, children(validated) or {}
    if isinstance(passed, dict) and after.keys() < before.keys():
        findings.lose((*path, min(before.keys() - after.keys(), key=str)), "is not in the annotation")
    for key in before.keys() & after.keys():
        validated[key] = check_validated(before[key], after[key], (*path, key), findings)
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


def _compare_private(sent: BaseModel, received: BaseModel, path: Path, findings: Findings) -> None:
    for name, value in (sent.__pydantic_private__ or {}).items():
        if not _is_equal(value, (received.__pydantic_private__ or {}).get(name)):
            findings.lose((*path, name), "is a private attribute, which is not stored")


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


def redacted(path: Path, value: Any, shape: Shape) -> Path:
    """Returns a path into `value` for the log. An asterisk replaces each key that is data, such as an address."""
    shown = []
    for key in path:
        if (items := children(value)) is None:
            break
        shown.append("*" if shape.is_data(value, key) else key)
        if key not in items:
            break
        if not shape.is_untyped:
            shape = shape.child(value, key)
        value = items[key]
    return tuple(shown)


def changed_keys(sent: Any, received: Any, path: Path = ()) -> Iterator[Difference]:
    """Yields the keys that would arrive as strings, so that a lookup with the original key finds nothing."""
    if (items := children(sent)) is None or (arrived := children(received)) is None:
        return
    for key, item in items.items():
        if key in arrived:
            if not isinstance(item, str | int | float | None):
                yield from changed_keys(item, arrived[key], (*path, key))
        elif isinstance(sent, Mapping) and not isinstance(key, str) and any(type(one) is str for one in arrived):
            yield Difference(path, f"has a key of the type {type(key).__name__}, which arrives as a string")
