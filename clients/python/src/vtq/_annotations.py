"""Reads the parameters and the annotations of a function."""

import inspect
import sys
from collections.abc import Callable
from inspect import Parameter
from types import FunctionType, SimpleNamespace
from typing import Any, get_type_hints


def parameters_of(function: Callable[..., Any]) -> list[Parameter]:
    return list(_signature_of(function).parameters.values())


def types_of(
    kind: str, function: Callable[..., Any], parameters: list[Parameter], *, include_extras: bool = True
) -> dict[str, Any]:
    try:
        return _resolve(function, {p.name: p.annotation for p in parameters}, include_extras)
    except NameError as error:
        raise TypeError(f"the annotations of job {kind!r} must be available at run time: {error}") from error


def result_type(function: Callable[..., Any], *, include_extras: bool = True) -> Any:
    """Raises `NameError` if the type is imported only for type checking."""
    return _resolve(function, {"result": _signature_of(function).return_annotation}, include_extras)["result"]


def written_return(function: Callable[..., Any]) -> Any:
    """Returns the unresolved return annotation of any callable, or `Parameter.empty`."""
    return _signature_of(function).return_annotation


def written_result(function: FunctionType) -> Any:
    """Returns the return annotation without resolving it, which is much faster than `result_type`."""
    try:
        return function.__annotations__.get("return", Any)
    except NameError:
        # Python 3.14 evaluates annotations on first use.
        written = _signature_of(function).return_annotation
        return Any if written is Parameter.empty else written


def _signature_of(function: Callable[..., Any]) -> inspect.Signature:
    if sys.version_info >= (3, 14):
        from annotationlib import Format

        # By default, one undefined name would make all annotations unavailable.
        return inspect.signature(function, annotation_format=Format.FORWARDREF)
    return inspect.signature(function)


def _resolve(function: Callable[..., Any], annotations: dict[str, Any], include_extras: bool) -> dict[str, Any]:
    annotations = {name: Any if value is Parameter.empty else value for name, value in annotations.items()}
    namespace = getattr(inspect.unwrap(function), "__globals__", {})
    return get_type_hints(SimpleNamespace(__annotations__=annotations), namespace, include_extras=include_extras)
