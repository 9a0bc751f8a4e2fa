"""The options of a task that Django does not define.

They are an attribute of the task's function, which other backends ignore. Django's own backends reject extra arguments
of `@task`, and so does Django 6.0.
"""

import inspect
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from datetime import timedelta
from typing import Any, Literal, TypedDict, TypeVar, Unpack, cast

from .. import Backoff, Schedule, SendOptions, _schedules
from .._annotations import parameters_of
from .._options import Duration, reject_unknown, to_sql
from ._tasks import is_task

Function = TypeVar("Function")
Key = str | Callable[..., str | None]
"""A key, or a function that returns it. The function's parameters name the arguments of the task that it needs."""

_KEYS = ("unique_key", "group_key", "exclusive_key")


class TaskOptions(TypedDict, total=False):
    """Except for `schedule`, these are the `vtq.SendOptions` of the same names."""

    max_attempts: int
    backoff: Backoff
    timeout: Duration
    delay: Duration
    unique_key: Key
    unique_scope: Literal["kind", "queue"]
    unique_until: Literal["done", "started"]
    unique_for: Duration
    on_conflict: Literal["skip", "replace", "error"]
    max_wait: Duration
    group_key: Key
    exclusive_key: Key
    schedule: str | timedelta | Schedule


def options(**given: Unpack[TaskOptions]) -> Callable[[Function], Function]:
    """Returns a decorator that gives a task retry options, a timeout, keys or a schedule. Put it below `@task`."""
    reject_unknown(given, TaskOptions)
    if given.get("schedule") is not None:
        _schedules.of(given["schedule"])
    # Tests with another backend never convert the values, so a wrong type would first fail in production.
    to_sql({name: value for name, value in given.items() if name not in ("schedule", *_key_functions(given))})

    def decorate(target: Function) -> Function:
        function: Any = cast(Any, target).func if is_task(target) else target
        for name, key in _key_functions(given).items():
            _check_key(name, key, function)
        function._vtq_options = {**getattr(function, "_vtq_options", {}), **given}
        return target

    return decorate


def for_call(task: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> SendOptions:
    """Returns the options with which a call of the task is sent."""
    chosen = {**getattr(task.func, "_vtq_options", {}), "priority": int(task.priority)}
    chosen.pop("schedule", None)
    for name, key in _key_functions(chosen).items():
        arguments = named_arguments(task, args, kwargs, with_defaults=True)
        needed = [parameter.name for parameter in parameters_of(key)]
        chosen[name] = key(**{parameter: arguments[parameter] for parameter in needed if parameter in arguments})
    return cast(SendOptions, chosen)


def for_definition(task: Any) -> dict[str, Any]:
    """Returns the arguments of `App.job` with the task's schedule, and with the options for a migration to check."""
    given = getattr(task.func, "_vtq_options", {})
    if (schedule := given.get("schedule")) is None:
        return {name: value for name, value in given.items() if not callable(value)}
    schedule = _schedules.of(schedule)
    kwargs = dict(schedule.arguments)
    # Every run would fail if the arguments did not match.
    named_arguments(task, [], kwargs)
    return {**for_call(task, [], kwargs), "schedule": replace(schedule, arguments={"args": [], "kwargs": kwargs})}


def named_arguments(
    task: Any, args: Sequence[Any], kwargs: Mapping[str, Any], *, with_defaults: bool = False
) -> dict[str, Any]:
    """Returns the arguments of a call by name. Raises `TypeError` if the task does not accept them."""
    parameters = parameters_of(task.func)[1 if task.takes_context else 0 :]
    try:
        call = inspect.Signature(parameters).bind(*args, **kwargs)
    except TypeError as error:
        raise TypeError(f"invalid arguments for task {task.module_path!r}: {error}") from None
    if with_defaults:
        call.apply_defaults()
    arguments = dict(call.arguments)
    if parameters and parameters[-1].kind is inspect.Parameter.VAR_KEYWORD:
        arguments.update(arguments.pop(parameters[-1].name, {}))
    return arguments


def _key_functions(given: Mapping[str, Any]) -> dict[str, Callable[..., str | None]]:
    return {name: given[name] for name in _KEYS if callable(given.get(name))}


def _check_key(name: str, key: Callable[..., object], function: Callable[..., object]) -> None:
    available = {parameter.name: parameter for parameter in parameters_of(function)}
    takes_any = any(parameter.kind is parameter.VAR_KEYWORD for parameter in available.values())
    for parameter in parameters_of(key):
        is_named = parameter.kind in (parameter.POSITIONAL_OR_KEYWORD, parameter.KEYWORD_ONLY)
        if not is_named or not (takes_any or parameter.name in available or parameter.default is not parameter.empty):
            raise TypeError(
                f"the {name} of task {function.__name__!r} has the parameter {str(parameter)!r}, but each parameter "
                f"must name an argument of the task: {', '.join(available) or 'it has none'}"
            )
