"""The errors that steps have raised in one delivery, and the form in which a failure is saved."""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from . import _errors

_LONGEST = 4000
_MAX_ATTRIBUTES = 20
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
    return sorted({one.name for one in raised if id(one.error) in seen and (one.is_passed or not one.is_replayed)})


def describe(error: Exception, tries: int) -> str:
    """Returns the JSON text of a failure. `tries` is the number of calls of the step that have failed."""
    attributes = [(key, value) for key, value in vars(error).items() if _is_plain(key) and _is_plain(value)]
    code = _errors.code_of(error)
    record = {
        "class": type(error).__name__,
        "message": _storable(_errors.message_of(error)),
        "code": code and _storable(code),
        "tries": tries,
        "python": {
            "types": [_path(base) for base in type(error).__mro__ if issubclass(base, Exception)],
            "args": error.args if len(error.args) <= _MAX_ATTRIBUTES and all(map(_is_plain, error.args)) else None,
            "attributes": dict(attributes[:_MAX_ATTRIBUTES]),
        },
    }
    return json.dumps(record)


def tries_of(text: str) -> int:
    return int(json.loads(text).get("tries", 1))


def rebuild(text: str) -> Exception:
    """Returns an instance of the saved class, or else of a class with its name and its nearest base.

    Only classes that the process has already defined are used, and no constructor of the application runs.
    """
    record = json.loads(text)
    name, message, saved = record.get("class") or "Exception", record.get("message") or "", record.get("python", {})
    defined = {_path(cls): cls for cls in _subclasses(Exception)}
    bases = [defined[path] for path in saved.get("types", ()) if path in defined]
    args = [message] if saved.get("args") is None else saved["args"]
    for base in (*bases, Exception):
        for is_exact in (True, False):
            with suppress(Exception):
                cls = base if is_exact else type(name, (base,), {"__str__": lambda _: message})
                error = cls.__new__(cls, *args)
                error.args = tuple(args)
                vars(error).update(saved.get("attributes", {}))
                if record.get("code") and _errors.code_of(error) is None:
                    vars(error)["code"] = record["code"]
                if cls.__name__ == name and str(error) == message:
                    return error
    return RuntimeError(message)


def _subclasses(cls: type[Exception]) -> Iterator[type[Exception]]:
    yield cls
    for subclass in type.__subclasses__(cls):
        if subclass.__module__ != __name__:
            yield from _subclasses(subclass)


def _path(cls: type) -> str:
    return f"{cls.__module__}.{cls.__qualname__}"


def _storable(text: str) -> str:
    return _UNSTORABLE.sub("\ufffd", text[:_LONGEST])


def _is_plain(value: Any) -> bool:
    if type(value) is str:
        return value == _storable(value)
    return value is None or type(value) is bool or (type(value) in (int, float) and abs(value) < 2**63)
