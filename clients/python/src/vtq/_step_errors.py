"""The errors that steps have raised in one delivery, and the form in which a failure is saved."""

import json
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum
from types import MemberDescriptorType
from typing import Any, cast

from . import _errors, _traceback

PASSED = '{"is_passed":true}'
"""The value of the `fail` request for a final failure, which is already saved."""

_LONGEST = 4000
_MAX_ATTRIBUTES = 20
_MAX_ERRORS = 20
_UNSTORABLE = re.compile("[\0\ud800-\udfff]")


@dataclass
class Raised:
    """An error that a step has raised."""

    name: str
    error: Exception
    report: str | None
    """The value of a `fail` request, until the database has it."""
    is_replayed: bool = False
    is_passed: bool = False
    """Whether the handler has called a step since."""
    is_superseded: bool = False
    """Whether one of those later steps has raised the same object, as a cached error would be."""
    is_final: bool = False
    """Whether it is the `StepFailed` of a step with attempts."""


def to_reopen(raised: list[Raised], error: BaseException) -> list[str]:
    """Returns the steps whose errors have ended the handler, alone, in a group or as an explicit cause.

    A replayed error counts only if the handler has handled it again. Otherwise it has left the branch that it took.
    """
    found, seen = [error], {id(error)}
    for current in found:
        members = current.exceptions if isinstance(current, BaseExceptionGroup) else ()
        for cause in (*members, current.__cause__):
            if cause is not None and id(cause) not in seen:
                found.append(cause)
                seen.add(id(cause))
    current_ones = (one for one in raised if not one.is_superseded and (one.is_passed or not one.is_replayed))
    return sorted({one.name for one in current_ones if id(one.error) in seen and not one.is_final})


def describe(error: Exception, tries: int) -> str:
    """Returns the JSON text of a failure. `tries` is the number of calls of the step that have failed."""
    return json.dumps(_record(error, [error]) | {"tries": tries})


def describe_try(error: Exception) -> dict[str, Any]:
    """Returns the keys of a `tried` request that depend on the error."""
    cause = cast(Exception, _errors.unwrapped(error))
    outcome = _errors.requested_outcome(cause)
    return {
        "outcome": outcome or "retry",
        "delay": getattr(cause, "delay", None) if outcome in ("retry", "defer") else None,
        "failure": _record(cause, [cause]) | {"detail": _storable(_traceback.describe(error))},
    }


def final_failure(name: str, record: dict[str, Any]) -> _errors.StepFailed:
    """Uses only what is saved, so that every delivery gets the same error."""
    details = record.get("python", {}).get("attributes", {})
    error_class, message = record.get("class") or "Exception", record.get("message") or ""
    error = _errors.StepFailed(name, error_class, message, code=record.get("code"), details=details)
    if detail := record.get("detail"):
        error.add_note(f"The last try of the step:\n{detail}")
    return error


def tries_of(text: str) -> int:
    return int(json.loads(text).get("tries", 1))


def rebuild(text: str) -> Exception:
    """Returns an instance of the saved class, or else of a class with its name and its nearest base.

    Only classes that the process has already defined are used, and no constructor of the application runs.
    """
    return _rebuilt(json.loads(text), {_path(cls): cls for cls in (*_subclasses(Exception), *_subclasses(Enum))})


def _record(error: Exception, kept: list[Exception]) -> dict[str, Any]:
    """Describes an error. `kept` has the errors of this failure so far, which limits its members and causes."""
    attributes = [(key, value) for key, value in _attributes(error) if _is_plain(key)]
    plain = [(key, value) for key, value in attributes if _is_plain(value)]
    enums = [(key, [_path(type(value)), value.name]) for key, value in attributes if isinstance(value, Enum)]
    saved: dict[str, Any] = {
        "types": [_path(base) for base in type(error).__mro__ if issubclass(base, Exception)],
        "args": error.args if len(error.args) <= _MAX_ATTRIBUTES and all(map(_is_plain, error.args)) else None,
        "attributes": dict(plain[:_MAX_ATTRIBUTES]),
        "enums": dict(enums[:_MAX_ATTRIBUTES]),
    }
    if isinstance(error, ExceptionGroup):
        members = error.exceptions
        if len(members) > _MAX_ERRORS:
            members = tuple({type(member): member for member in members}.values())
        saved |= {"args": [_storable(error.message)], "members": _records(members, kept)}
    if isinstance(error.__cause__, Exception):
        saved["causes"] = _records([error.__cause__], kept)
    code = _errors.code_of(error)
    message = _storable(_errors.message_of(error))
    return {"class": type(error).__name__, "message": message, "code": code and _storable(code), "python": saved}


def _records(errors: Sequence[Exception], kept: list[Exception]) -> list[dict[str, Any]]:
    errors = errors[: max(_MAX_ERRORS + 1 - len(kept), 0)]
    kept += errors
    return [_record(error, kept) for error in errors]


def _attributes(error: Exception) -> Iterator[tuple[str, object]]:
    yield from vars(error).items()
    for cls in type(error).__mro__:
        for name, slot in vars(cls).items() if "__slots__" in vars(cls) else ():
            if isinstance(slot, MemberDescriptorType):
                with suppress(AttributeError):
                    yield name, slot.__get__(error)


def _rebuilt(record: dict[str, Any], defined: dict[str, Any]) -> Exception:
    name, message, saved = record.get("class") or "Exception", record.get("message") or "", record.get("python", {})
    args = [message] if saved.get("args") is None else saved["args"]
    if members := [_rebuilt(member, defined) for member in saved.get("members", ())]:
        args = [*args, members]
    attributes = dict(saved.get("attributes", {}))
    for key, (path, member) in saved.get("enums", {}).items():
        with suppress(KeyError):
            attributes[key] = defined[path][member]
    cause = next((_rebuilt(cause, defined) for cause in saved.get("causes", ())), None)
    stand_in = {"__str__": lambda _: message, "__getattr__": object.__getattribute__, "__module__": __name__}
    for base in (*(defined[path] for path in saved.get("types", ()) if path in defined), Exception):
        for is_exact in (True, False):
            with suppress(Exception):
                cls: Any = base if is_exact else type(name, (base,), stand_in)
                error: Exception = cls.__new__(cls, *args)
                error.args, error.__cause__ = tuple(args), cause
                for key, value in attributes.items():
                    _set(error, key, value)
                if record.get("code") and _errors.code_of(error) is None:
                    _set(error, "code", record["code"])
                # Without its constructor, a class may fail in `__getattr__`, which printing a traceback calls.
                getattr(error, "__notes__", None)
                if cls.__name__ == name and str(error) == message:
                    return error
    return RuntimeError(message)


def _set(error: Exception, name: str, value: object) -> None:
    if isinstance(slot := getattr(type(error), name, None), MemberDescriptorType):
        slot.__set__(error, value)
    else:
        vars(error)[name] = value


def _subclasses(cls: type) -> Iterator[type]:
    yield cls
    subclasses: list[type] = type.__subclasses__(cls)
    for subclass in subclasses:
        if subclass.__module__ != __name__:
            yield from _subclasses(subclass)


def _path(cls: type) -> str:
    return f"{cls.__module__}.{cls.__qualname__}"


def _storable(text: str) -> str:
    return _UNSTORABLE.sub("\ufffd", text[:_LONGEST])


def _is_plain(value: Any) -> bool:
    if type(value) is str:
        return value == _storable(value)
    return value is None or type(value) is bool or (type(value) in (int, float) and abs(value) < 1e300)
