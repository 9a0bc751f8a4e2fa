"""JSON that keeps every digit of a number."""

import dataclasses
import json
import math
import operator
from collections import deque
from decimal import Decimal
from json.encoder import encode_basestring
from typing import Any

from pydantic import BaseModel, Secret, SecretBytes, SecretStr

from ._errors import PayloadError
from ._shape import has_fields


class _PaddedFloat(float):
    """A float that remembers trailing zeros, which Pydantic reads with `str` to build a `Decimal`."""

    __slots__ = ("_text",)

    def __init__(self, text: str) -> None:
        self._text = text

    def __str__(self) -> str:
        return self._text

    def __reduce__(self) -> tuple[type[float], tuple[float]]:
        return float, (float(self),)


def _parse_fraction(text: str) -> float | Decimal:
    number = float(text)
    return number if repr(number) == text or Decimal(repr(number)) == Decimal(text) else Decimal(text)


def _parse_padded_fraction(text: str) -> float | Decimal:
    number = _parse_fraction(text)
    return _PaddedFloat(text) if type(number) is float and repr(number) != text else number


_decoder = json.JSONDecoder(parse_float=_parse_fraction)
_padded_decoder = json.JSONDecoder(parse_float=_parse_padded_fraction)


def loads(text: str) -> Any:
    """Parses JSON. A fraction becomes a `Decimal` if a `float` would lose digits."""
    return _decoder.decode(text)


def loads_padded(text: str) -> Any:
    """Like `loads`, for Pydantic to validate. Pass the validated value to `without_padding`."""
    return _padded_decoder.decode(text)


def without_padding(value: Any) -> Any:
    """Returns the value with plain floats. Its mutable containers are changed in place."""
    if type(value) is _PaddedFloat:
        return float(value)
    if isinstance(value, str | int | float | Decimal | None):
        return value
    if isinstance(value, dict | list | deque):
        for key, item in list(value.items() if isinstance(value, dict) else enumerate(value)):
            if (plain := without_padding(item)) is not item:
                value[key] = plain
    elif isinstance(value, tuple | set | frozenset):
        items = list(map(without_padding, value))
        if any(map(operator.is_not, items, value)):
            return getattr(value, "_make", type(value))(items)
    elif isinstance(value, BaseModel):
        without_padding([vars(value), value.model_extra])
    elif has_fields(value):
        for field in dataclasses.fields(value):
            if (plain := without_padding(item := getattr(value, field.name, None))) is not item:
                object.__setattr__(value, field.name, plain)
    return value


def dumps(value: Any, original: Any, path: str, decimals: list[str], sorts_sets: bool = False) -> str:
    """Writes `value`, which Pydantic has converted from `original` to JSON types.

    Pydantic converts a `Decimal` to a string, NaN to null and a secret to asterisks. This function writes the first as
    a number and adds its path to `decimals`. It rejects the others.
    """
    if isinstance(original, Decimal) and value == str(original):
        if not original.is_finite():
            raise PayloadError(f"{path} is {original}, but JSON supports only finite numbers")
        decimals.append(path)
        return str(original)
    if isinstance(original, float) and not math.isfinite(original):
        raise PayloadError(f"{path} is {original}, but JSON supports only finite numbers")
    if isinstance(original, Secret | SecretStr | SecretBytes) and value != original.get_secret_value():
        raise PayloadError(f"{path} is a secret, which Pydantic would replace with asterisks")
    if isinstance(value, str):
        return _string(value, path)
    if isinstance(value, float) and 1e16 <= abs(value) < math.inf:
        # PostgreSQL would turn the exponent form into an integer.
        return f"{Decimal(repr(value)):f}.0"
    if isinstance(value, dict):
        if isinstance(original, dict) and len(value) < len(original) and not all(type(key) is str for key in original):
            raise PayloadError(f"{path} has different keys that are equal as strings")
        fields = (
            f"{_string(key, path)}:{dumps(item, source, f'{path}.{key}', decimals, sorts_sets)}"
            for (key, item), source in zip(value.items(), _children(original, len(value)), strict=True)
        )
        return f"{{{','.join(fields)}}}"
    if isinstance(value, list):
        items = (
            dumps(item, source, f"{path}.{index}", decimals, sorts_sets)
            for index, (item, source) in enumerate(zip(value, _children(original, len(value)), strict=True))
        )
        # A set of integers has the same order in every process.
        if sorts_sets and isinstance(original, set | frozenset) and not all(isinstance(item, int) for item in value):
            return f"[{','.join(sorted(items))}]"
        return f"[{','.join(items)}]"
    return json.dumps(value)


def _children(original: Any, count: int) -> list[Any]:
    """Returns the original of each converted element, or `None` for each if the containers differ."""
    if isinstance(original, dict | list | tuple | set | frozenset) and len(original) == count:
        return list(original.values() if isinstance(original, dict) else original)
    return [None] * count


def _string(text: str, path: str) -> str:
    if "\0" in text:
        raise PayloadError(f"{path} contains the character U+0000, which PostgreSQL cannot store")
    try:
        text.encode()
    except UnicodeEncodeError:
        raise PayloadError(f"{path} contains an unpaired surrogate, which PostgreSQL cannot store") from None
    return encode_basestring(text)
