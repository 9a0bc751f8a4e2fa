"""The function that runs a job, and its agreement with the job's declaration."""

import inspect
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property
from inspect import Parameter
from typing import Any

from ._annotations import parameters_of, result_type, types_of
from ._context import Context


class Handler:
    def __init__(self, kind: str, function: Callable[..., Any]) -> None:
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError(f"job {kind!r} cannot be a generator, because calling it would not run its body")
        self.function = function
        self.is_async = inspect.iscoroutinefunction(function)
        self._kind = kind

    @cached_property
    def takes_context(self) -> bool:
        return any(
            hint is Context for hint in types_of(self._kind, self.function, parameters_of(self.function)[:1]).values()
        )

    def check(self, declaration: Callable[..., Any]) -> None:
        """Raises `TypeError` unless the handler accepts every call of the declaration, and returns its type."""
        if problem := self._parameter_problem(declaration) or self._result_problem(declaration):
            name = getattr(self.function, "__qualname__", self.function)
            raise TypeError(f"the handler {name} disagrees with the declaration of job {self._kind!r}: {problem}")

    def _parameter_problem(self, declaration: Callable[..., Any]) -> str | None:
        declared, own = parameters_of(declaration), parameters_of(self.function)[self.takes_context :]
        declared_types = types_of(self._kind, declaration, declared, include_extras=False)
        own_types = types_of(self._kind, self.function, own, include_extras=False)
        unmatched = {_key(parameter): parameter for parameter in own}
        for expected in declared:
            name, wanted = expected.name, declared_types[expected.name]
            if wanted is Context:
                return "only the handler may take the Context"
            if (actual := unmatched.pop(_key(expected), None)) is None:
                return f"it lacks the parameter {name!r}"
            if not _accepts(own_types[actual.name], wanted):
                return f"its parameter {name!r} has the type {_name(own_types[actual.name])}, not {_name(wanted)}"
            # A payload omits an argument that was not passed, so the handler's default applies.
            if expected.default is not Parameter.empty and not _has_default(actual, expected.default):
                return f"its parameter {name!r} must have the default {expected.default!r}"
        variadic = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)
        required = (p.name for p in unmatched.values() if p.default is Parameter.empty and p.kind not in variadic)
        return next((f"its parameter {name!r} is not declared" for name in required), None)

    def _result_problem(self, declaration: Callable[..., Any]) -> str | None:
        # A job without results may have a return type that is imported only for type checking.
        with suppress(NameError):
            wanted, actual = (result_type(each, include_extras=False) for each in (declaration, self.function))
            if not _accepts(wanted, actual):
                return f"it returns {_name(actual)}, not {_name(wanted)}"
        return None


def _key(parameter: Parameter) -> object:
    return parameter.kind if parameter.kind in (Parameter.POSITIONAL_ONLY, Parameter.VAR_KEYWORD) else parameter.name


def _has_default(parameter: Parameter, default: object) -> bool:
    return parameter.default is not Parameter.empty and (default is ... or parameter.default == default)


def _accepts(target: Any, source: Any) -> bool:
    """Returns whether the types are equal, or `target` is a base class or a union that includes `source`."""
    if Any in (target, source) or target in (source, object):
        return True
    with suppress(TypeError):
        return bool(target | source == target) or issubclass(source, target)
    return False


def _name(annotation: Any) -> str:
    return inspect.formatannotation(None if annotation is type(None) else annotation)
