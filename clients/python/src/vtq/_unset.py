"""Preserves which fields of a Pydantic model are unset.

A payload has every field, because programs in other languages know no defaults. A header lists the unset ones.
"""

from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from pydantic import BaseModel

from ._compare import Path, children

Models = Iterable[tuple[Path, BaseModel]]


def header(models: Models) -> list[dict[str, list[str]]]:
    """Returns each set of unset fields, with the paths of the models that have it."""
    paths: dict[tuple[str, ...], list[str]] = {}
    for path, model in models:
        if fields := _unset_fields(model):
            paths.setdefault(fields, []).append(".".join(map(str, path)))
    return [{"fields": list(fields), "paths": of_fields} for fields, of_fields in paths.items()]


def restore(value: Any, unset: Any) -> None:
    """Applies the result of `header` to a decoded payload. An invalid header is ignored."""
    with suppress(TypeError, KeyError):
        _restore(value, "", {path: entry["fields"] for entry in unset for path in entry["paths"]})


def exclusions(models: Models) -> dict[Any, Any]:
    """Returns Pydantic's argument `exclude` for the unset fields that are `None`."""
    tree: dict[Any, Any] = {}
    for path, model in models:
        if fields := [name for name in _unset_fields(model) if getattr(model, name, ...) is None]:
            branch = tree
            for key in path:
                branch = branch.setdefault(key, {})
            branch |= dict.fromkeys(fields, True)
    return tree


def constant_defaults(value: Any) -> dict[Any, Any]:
    """Returns Pydantic's argument `exclude` for the unset fields whose default is not generated."""
    tree: dict[Any, Any] = {}
    for key, child in (children(value) or {}).items():
        field = type(value).model_fields.get(key) if isinstance(value, BaseModel) else None
        if field and key not in value.model_fields_set and not field.default_factory and child == field.default:
            tree[key] = True
        elif branch := constant_defaults(child):
            tree[key] = branch
    return tree


def _unset_fields(model: BaseModel) -> tuple[str, ...]:
    return tuple(name for name in type(model).model_fields if name not in model.model_fields_set)


def _restore(value: Any, path: str, unset: dict[str, list[str]]) -> None:
    if isinstance(value, BaseModel):
        for name in unset.get(path, ()):
            field = type(value).model_fields.get(name)
            # An operator may have patched the payload since it was sent.
            if field and (field.default_factory or getattr(value, name) == field.default):
                value.model_fields_set.discard(name)
    for key, child in (children(value) or {}).items():
        _restore(child, f"{path}.{key}" if path else str(key), unset)
