"""Replaces NUL, which PostgreSQL cannot store, in the strings of a value."""

import copy
import dataclasses
from collections import deque
from collections.abc import Iterator
from typing import Any

from pydantic import BaseModel


def replaced(value: Any) -> Any:
    """Returns a copy whose strings have U+FFFD instead, or the value itself if it has no NUL. Keys and bytes stay.

    Raises `TypeError` for an iterator, because an earlier encoding may have consumed it.
    """
    if isinstance(value, Iterator):
        raise TypeError("an iterator can be read only once")
    if isinstance(value, str):
        return value.replace("\0", "\ufffd") if "\0" in value else value
    if isinstance(value, list | tuple | set | frozenset | deque):
        items = dict(enumerate(value))
        changes = _changes(items)
        return getattr(value, "_make", type(value))((items | changes).values()) if changes else value
    if not (changes := _changes(_members(value))):
        return value
    if isinstance(value, BaseModel):
        return value.model_copy(update=changes)
    result = copy.copy(value)
    for key, item in changes.items():
        if isinstance(result, dict):
            result[key] = item
        else:
            # The dataclass may be frozen.
            object.__setattr__(result, key, item)
    return result


def _members(value: Any) -> dict[Any, Any]:
    if isinstance(value, BaseModel):
        return vars(value) | (value.model_extra or {})
    if dataclasses.is_dataclass(type(value)):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    return value if isinstance(value, dict) else {}


def _changes(members: dict[Any, Any]) -> dict[Any, Any]:
    return {key: clean for key, item in members.items() if (clean := replaced(item)) is not item}
