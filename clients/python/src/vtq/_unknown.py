"""Finds the keys of a payload that the handler's annotations drop, because the sender has another signature."""

from collections.abc import Iterator, Mapping
from typing import Any

from pydantic import AliasChoices, AliasPath, BaseModel
from pydantic.fields import FieldInfo

from ._compare import children
from ._shape import has_fields


def paths(stored: Any, decoded: Any, prefix: str = "") -> Iterator[str]:
    """Yields the path of each dropped key. In a list, it names the first element that has the key."""
    if stored is decoded:
        return
    if type(stored) is list and isinstance(decoded, list | tuple):
        first: dict[str, int] = {}
        for index, (item, value) in enumerate(zip(stored, decoded, strict=False)):
            if isinstance(item, dict | list):
                for path in paths(item, value):
                    first.setdefault(path, index)
        yield from (f"{prefix}{index}.{path}" for path, index in first.items())
    if type(stored) is not dict or (kept := children(decoded)) is None or isinstance(decoded, list | tuple):
        return
    # A mapping whose keys were converted has lost none.
    if isinstance(decoded, Mapping) and len(kept) >= len(stored):
        known = {key: key for key in kept if key in stored}
    elif isinstance(decoded, Mapping) or has_fields(decoded):
        known = {key: key for key in kept} | _aliases(decoded)
        if "root" in known and getattr(decoded, "__pydantic_root_model__", False):
            yield from paths(stored, kept["root"], prefix)
            return
        yield from (f"{prefix}{key}" for key in stored if key not in known)
    else:
        return
    for key, name in known.items():
        if isinstance(stored.get(key), dict | list) and name in kept:
            yield from paths(stored[key], kept[name], f"{prefix}{key}.")


def _aliases(value: Any) -> dict[Any, str]:
    """Maps the other keys that a model reads or writes to the names of its fields."""
    aliases: dict[Any, str] = {}
    if isinstance(value, BaseModel):
        aliases |= {name: name for name in type(value).model_computed_fields}
    for name, field in getattr(type(value), "__pydantic_fields__", {}).items():
        aliases |= dict.fromkeys(keys_of(field), name)
    return aliases


def keys_of(field: FieldInfo) -> Iterator[Any]:
    """Yields the keys other than its name under which a field is read or written."""
    read = field.validation_alias
    for alias in (field.serialization_alias, *(read.choices if isinstance(read, AliasChoices) else [read])):
        yield alias.path[0] if isinstance(alias, AliasPath) else alias
