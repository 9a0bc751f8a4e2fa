"""The fast path for values that consist of JSON's own types. No check walks the value in Python.

It rejects nothing: any other value takes the general path, which stores the same JSON and names each problem.
"""

import marshal
import re
from collections.abc import Mapping
from typing import Any

from pydantic import TypeAdapter
from pydantic_core import from_json, to_json

# The plain types of a Pydantic core schema, each with the keys that contain its children.
_CHILDREN = {
    **dict.fromkeys(("any", "none", "bool", "int", "float", "str", "definition-ref"), ()),
    "nullable": ("schema",),
    "list": ("items_schema",),
    "dict": ("keys_schema", "values_schema"),
    "union": ("choices",),
    "typed-dict": ("fields",),
    "typed-dict-field": ("schema",),
    "definitions": ("schema", "definitions"),
}
# Any other key may change a value, such as an alias or a serializer.
_NEUTRAL_KEYS = {"type", "metadata", "config", "ref", "schema_ref", "cls", "cls_name", "required", "extra_behavior"}
_NEUTRAL_CONFIG = {"title", "extra_fields_behavior"}
# PostgreSQL would turn such a float into an integer. Only newer versions of Pydantic write a plus sign.
_LARGE_FLOAT = re.compile(re.escape(to_json(1e16)[1:-2]) + rb"\d+(?:[],}]|$)")


def is_plain(schema: Any) -> bool:
    """Returns whether a Pydantic core schema has only JSON's types, and neither validators nor serializers."""
    if isinstance(schema, list):
        return all(map(is_plain, schema))
    if not isinstance(schema, Mapping) or (names := _CHILDREN.get(schema["type"])) is None:
        return False
    others = {key: value for key, value in schema.items() if value and key not in _NEUTRAL_KEYS}
    children = [list(value.values()) if key == "fields" else value for key, value in others.items() if key in names]
    return len(children) == len(others) and _NEUTRAL_CONFIG.issuperset(schema.get("config", ())) and is_plain(children)


def dumps(value: Any, adapter: TypeAdapter[Any]) -> str | None:
    """Returns the JSON text if the value arrives unchanged. The adapter's schema must be plain."""
    try:
        # This rejects subclasses, and iterators, which the validation would consume.
        marshal.dumps(value)
        validated = adapter.validator.validate_python(value)
        text = to_json(validated, inf_nan_mode="null")
        # The comparison finds NaN, tuples, keys that are not strings, and whatever the validation has changed.
        is_restored = from_json(text, cache_strings="keys") == value
    except (ValueError, TypeError, RecursionError):
        return None
    return text.decode() if is_restored and b"\\u0000" not in text and not _LARGE_FLOAT.search(text) else None
