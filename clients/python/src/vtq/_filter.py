"""Encodes a part of a payload as `enqueue` would store it, for `cancel_all`.

Pydantic validates only whole values, and adds their defaults. So this follows its schema to each given value.
"""

import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from itertools import product, repeat
from typing import Any, NamedTuple

from pydantic_core import SchemaSerializer, SchemaValidator, core_schema

from . import _json
from ._codec import encode_by_value
from ._errors import PayloadError
from ._shape import has_fields

_ANY = SchemaSerializer(core_schema.any_schema())


class Filter(NamedTuple):
    text: str
    original: Any
    """The same structure with Python's types."""

    def types(self) -> dict[str, Any] | None:
        """Returns the argument `types` of `vtq._cancel_by_payload`."""
        return _types(_json.loads(self.text), self.original, is_exact=False)


class _InOrder(list[Any]):
    """A list that has an element for each position of a tuple."""


class Position(NamedTuple):
    """A place in a payload: its core schema, and what that inherits from the enclosing ones."""

    schema: Any
    config: Any = None
    definitions: tuple[Any, ...] = ()

    def alternatives(self) -> Iterator["Position"]:
        """Yields the schemas inside unions, references and wrappers."""
        schema = self.schema
        here = Position(schema, schema.get("config", self.config), (*self.definitions, *schema.get("definitions", ())))
        if choices := schema.get("choices"):
            inner = list(choices.values()) if isinstance(choices, dict) else choices
        elif reference := schema.get("schema_ref"):
            inner = [one for one in here.definitions if one["ref"] == reference]
        else:
            inner = [schema[key] for key in ("schema", "json_schema", "lax_schema") if key in schema]
        if not inner:
            yield here
        for one in inner:
            # A member of a union can have a label.
            yield from here._replace(schema=one[0] if isinstance(one, tuple) else one).alternatives()


def forms(value: Any, schema: Any) -> list[Filter]:
    """Returns the value as `enqueue` would store it, and also as given, because other senders convert nothing."""
    converted = encode(value, [Position(schema)])
    # A value may have a JSON form only through its annotation.
    with suppress(PayloadError):
        if (given := encode(value, [])).text != converted.text:
            return [converted, given]
    return [converted]


def encode(value: Any, positions: list[Position]) -> Filter:
    """`positions` has an entry for each member of a union that could contain the value."""
    containers = [one for position in positions for one in position.alternatives()]
    if isinstance(value, Mapping):
        fields = dict(_encode_field(key, item, containers) for key, item in value.items())
        text = ",".join(f"{json.dumps(key)}:{field.text}" for key, field in fields.items())
        return Filter(f"{{{text}}}", {key: field.original for key, field in fields.items()})
    if isinstance(value, list):
        return _encode_list(value, containers)
    # As in a union, a member that takes the value unchanged precedes one that would convert it.
    for is_strict, position in product((True, False), positions):
        # A validator can raise anything, for example if it needs the other fields.
        with suppress(Exception):
            converted = _convert(value, position, is_strict=is_strict)
            # As in `enqueue`, a form counts only if the worker would restore the value from it.
            if _convert(_json.loads_padded(converted.text), position).text == converted.text:
                return converted
    return Filter(encode_by_value(value, "cancel_all").text, value)


def _encode_list(value: list[Any], containers: list[Position]) -> Filter:
    tuples = [_members(container) for container in containers]
    is_whole = bool(tuples) and all(len(members) == len(value) for members in tuples)
    positions = zip(*tuples, strict=True) if is_whole else repeat(_children(containers, "items_schema"))
    items = [encode(item, list(places)) for item, places in zip(value, positions, strict=False)]
    originals = [item.original for item in items]
    return Filter(f"[{','.join(item.text for item in items)}]", _InOrder(originals) if is_whole else originals)


def _members(container: Position) -> list[Position]:
    """Returns the positions of a tuple of fixed length, and none for any other type."""
    match container.schema:
        case {"type": "tuple"} if "variadic_item_index" not in container.schema:
            return _children([container], "items_schema")
        # Older releases of Pydantic describe a named tuple as a call.
        case {"type": "named-tuple", "fields": members} | {"arguments_schema": {"arguments_schema": members}}:
            return [container._replace(schema=member["schema"]) for member in members]
    return []


def _encode_field(key: Any, value: Any, containers: list[Position]) -> tuple[str, Filter]:
    """Returns the stored key and the value. `key` can be a field's name or its alias."""
    found = [
        (field.get("serialization_alias", name), container._replace(schema=field["schema"]))
        for container in containers
        for name, field in _fields(container.schema).items()
        if key in (name, field.get("validation_alias", name), field.get("serialization_alias", name))
    ]
    if found:
        return found[0][0], encode(value, [position for _, position in found])
    (stored,) = _ANY.to_python({encode(key, _children(containers, "keys_schema")).original: None}, mode="json")
    return stored, encode(value, _children(containers, "values_schema"))


def _fields(schema: Any) -> dict[str, Any]:
    fields = schema.get("fields", {})
    return fields if isinstance(fields, dict) else {field["name"]: field for field in fields}


def _children(containers: list[Position], key: str) -> list[Position]:
    children = []
    for container in containers:
        schemas = container.schema.get(key, [])
        children += [container._replace(schema=one) for one in (schemas if isinstance(schemas, list) else [schemas])]
    return children


def _convert(value: Any, position: Position, *, is_strict: bool = False) -> Filter:
    schema = core_schema.definitions_schema(position.schema, list(position.definitions))
    validated = SchemaValidator(schema, position.config).validate_python(value, strict=is_strict, by_name=True)
    # A `field_serializer` works only in a field.
    parent = core_schema.typed_dict_schema({"value": core_schema.typed_dict_field(schema)}, config=position.config)
    serializer = SchemaSerializer(parent, position.config)
    converted, original = (
        serializer.to_python({"value": validated}, mode=mode, by_alias=True, round_trip=True, warnings=False)["value"]
        for mode in ("json", "python")
    )
    text = _json.dumps(converted, original, "filter", [])
    # The given type decides whether an array must match exactly.
    if isinstance(original, list | tuple):
        original = tuple(original) if isinstance(value, tuple) else list(original)
    return Filter(text, original)


def _types(stored: Any, original: Any, *, is_exact: bool) -> dict[str, Any] | None:
    if has_fields(original):
        # A stored model can have both the name and the alias of a field.
        return _types(stored, _ANY.to_python(original, by_alias=True, warnings=False), is_exact=False)
    if isinstance(original, datetime) and original.tzinfo:
        return {"type": "instant"}
    if isinstance(stored, dict) and isinstance(original, dict):
        pairs = {key: (item, original.get(key)) for key, item in stored.items()}
    elif isinstance(stored, list) and isinstance(original, list | tuple):
        pairs = {str(index): pair for index, pair in enumerate(zip(stored, original, strict=False))}
    else:
        return None
    is_exact = is_exact or isinstance(original, tuple)
    items = {key: types for key, pair in pairs.items() if (types := _types(*pair, is_exact=is_exact))}
    is_whole = is_exact or isinstance(original, _InOrder)
    return {"type": "exact" if is_whole else None, "items": items} if is_whole or items else None
