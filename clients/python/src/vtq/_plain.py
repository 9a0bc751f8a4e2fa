"""The fast path for values that consist of JSON's own types. No check walks the value in Python.

It rejects nothing: any other value takes the general path, which produces the same text and names each problem.
"""

import json
import marshal
import re
from collections.abc import Mapping
from typing import Any

from pydantic import TypeAdapter
from pydantic_core import from_json

_SCALARS = frozenset({"any", "none", "bool", "int", "float", "str"})
# The other keys of a Pydantic schema can change a value, such as an alias or a serializer.
_NEUTRAL_KEYS = frozenset({"type", "metadata", "ref", "cls", "cls_name", "required", "extra_behavior"})
_NEUTRAL_CONFIG = frozenset({"title", "extra_fields_behavior"})
_CHILDREN = {
    "nullable": ("schema",),
    "typed-dict-field": ("schema",),
    "list": ("items_schema",),
    "dict": ("keys_schema", "values_schema"),
    "union": ("choices",),
    "typed-dict": ("fields",),
}
# PostgreSQL would turn such a float into an integer.
_LARGE_FLOAT = re.compile(r"e\+\d+(?:[],}]|$)")
_encoder = json.JSONEncoder(ensure_ascii=False, check_circular=False, allow_nan=False, separators=(",", ":"))


def is_plain(schema: Any) -> bool:
    """Returns whether a Pydantic core schema has only JSON's types, and neither validators nor serializers."""
    if not isinstance(schema, Mapping) or not _NEUTRAL_CONFIG.issuperset(schema.get("config", ())):
        return False
    kind = schema["type"]
    if kind not in _SCALARS and kind not in _CHILDREN:
        return False
    names = _CHILDREN.get(kind, ())
    if any(value for key, value in schema.items() if key not in {*_NEUTRAL_KEYS, *names, "config"}):
        return False
    children = schema["fields"].values() if kind == "typed-dict" else schema.get("choices")
    return all(map(is_plain, children or [schema[name] for name in names if schema.get(name)]))


def dumps(value: Any, adapter: TypeAdapter[Any]) -> str | None:
    """Returns the JSON text if the value arrives unchanged. The adapter's schema must be plain."""
    try:
        # This rejects subclasses, and iterators, which the validation would consume.
        marshal.dumps(value)
        validated = adapter.validator.validate_python(value)
        text = _encoder.encode(validated)
        # The comparison finds tuples, keys that are not strings, and whatever the validation has changed.
        is_restored = from_json(text, cache_strings="keys") == value
    except (ValueError, TypeError, RecursionError):
        return None
    return text if is_restored and "\\u0000" not in text and not _LARGE_FLOAT.search(text) else None
