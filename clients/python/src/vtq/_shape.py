"""What an annotation allows at each position of a value."""

import dataclasses
import functools
import types
import typing
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, get_args, get_origin

from pydantic import BaseModel
from typing_extensions import Format, ReadOnly, get_annotations, get_type_hints, is_typeddict

_WRAPPERS = (typing.Annotated, typing.Required, typing.NotRequired, typing.Final, ReadOnly)


class Shape:
    """The alternatives of a union, or a single type."""

    def __init__(self, annotations: Iterable[Any]) -> None:
        self._alternatives = [alternative for annotation in annotations for alternative in _alternatives(annotation)]
        self._children: dict[object, Shape] = {}
        self._has_named_keys = any(is_typeddict(get_origin(one) or one) for one in self._alternatives)
        self.is_untyped = any(alternative is Any for alternative in self._alternatives)
        """Whether a value arrives here in its JSON form."""

    def child(self, value: object, key: object) -> "Shape":
        """Returns the shape of a field, an item or an element of `value`."""
        cls = type(value)
        is_named = has_fields(value) or hasattr(cls, "_fields") or (self._has_named_keys and isinstance(value, Mapping))
        cache_key = (cls, key) if is_named or isinstance(value, tuple) else cls
        if (shape := self._children.get(cache_key)) is None:
            shape = Shape(self._child_annotations(value, key))
            # Extra keys are unbounded.
            if len(self._children) < 1000:
                self._children[cache_key] = shape
        return shape

    def _child_annotations(self, value: Any, key: Any) -> Iterator[Any]:
        cls: Any = type(value)
        if isinstance(value, BaseModel):
            field = cls.model_fields.get(key)
            yield field.annotation if field else Any
        elif has_fields(value) or hasattr(cls, "_fields"):
            hint = _hints(cls).get(key if has_fields(value) else cls._fields[key], Any)
            yield _substituted(hint, next((one for one in self._alternatives if get_origin(one) is cls), cls))
        else:
            for alternative in self._alternatives:
                origin, arguments = get_origin(alternative) or alternative, get_args(alternative)
                if is_typeddict(origin):
                    hint = _hints(origin).get(key, Any) if isinstance(value, Mapping) else None
                    yield _substituted(hint, alternative)
                elif origin is tuple and isinstance(value, tuple) and arguments and arguments[-1] is not Ellipsis:
                    yield from arguments[key : key + 1]
                elif isinstance(origin, type) and isinstance(value, origin):
                    yield from (arguments[-1:] if isinstance(value, Mapping) else arguments) or [Any]

    def is_data(self, value: object, key: object) -> bool:
        """Returns whether a key of `value` comes from the data, unlike a position or the name of a field."""
        if isinstance(value, BaseModel):
            return key in (value.model_extra or {})
        return isinstance(value, Mapping) and not self._has_named_keys

    def has_typed_keys(self) -> bool:
        """Returns whether the keys of a mapping here are restored from their JSON form."""
        return any(len(keys := get_args(one)) == 2 and not Shape(keys[:1]).is_untyped for one in self._alternatives)


def has_fields(value: object) -> bool:
    return isinstance(value, BaseModel) or (dataclasses.is_dataclass(value) and not isinstance(value, type))


def _alternatives(annotation: Any) -> Iterator[Any]:
    origin = get_origin(annotation)
    if origin in _WRAPPERS:
        yield from _alternatives(get_args(annotation)[0])
    elif origin in (typing.Union, types.UnionType):
        for member in get_args(annotation):
            yield from _alternatives(member)
    elif hasattr(annotation, "__supertype__"):
        yield from _alternatives(annotation.__supertype__)
    elif type(origin or annotation).__name__ == "TypeAliasType":
        yield from _alternatives(_substituted((origin or annotation).__value__, annotation))
    elif isinstance(annotation, typing.TypeVar):
        yield from _alternatives(annotation.__bound__ or Any)
    else:
        yield Any if annotation is object else annotation


def _substituted(hint: Any, generic: Any) -> Any:
    """Replaces the type variables in `hint` with the arguments of `generic`, such as `Box[int]`."""
    arguments = dict(zip(getattr(get_origin(generic), "__parameters__", ()), get_args(generic), strict=False))
    if isinstance(hint, typing.TypeVar):
        return arguments.get(hint, hint)
    variables = getattr(hint, "__parameters__", ()) if get_origin(hint) else ()
    return hint[tuple(arguments.get(variable, variable) for variable in variables)] if variables else hint


@functools.lru_cache(maxsize=1024)
def _hints(cls: type) -> dict[str, Any]:
    try:
        return get_type_hints(cls)
    except NameError:
        # Pydantic can also resolve the local names of a function. Such fields are compared strictly.
        return dict.fromkeys(get_annotations(cls, format=Format.FORWARDREF))
