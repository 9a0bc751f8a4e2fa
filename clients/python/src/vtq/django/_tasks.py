"""The modules of `django.tasks`, and of its backport `django_tasks`. A project on Django 6 can use both."""

import functools
import sys
from collections.abc import Iterator
from importlib import import_module
from typing import Any

import django

_BACKPORT = "django_tasks"


class Package:
    """Each package has its own classes, signals and instances of the backends."""

    def __init__(self, name: str) -> None:
        self.framework = import_module(name)
        self.backends = import_module(f"{name}.backends.base")
        self.base = import_module(f"{name}.base")
        self.signals = import_module(f"{name}.signals")
        exceptions = import_module(f"{name}.exceptions")
        self.InvalidTask: type[Exception] = getattr(exceptions, "InvalidTask", None) or exceptions.InvalidTaskError
        self.TaskResultDoesNotExist: type[Exception] = exceptions.TaskResultDoesNotExist


_package = functools.cache(Package)
default = _package("django.tasks" if django.VERSION >= (6, 0) else _BACKPORT)

framework, backends, signals = default.framework, default.backends, default.signals
TaskResultDoesNotExist = default.TaskResultDoesNotExist
normalize_json = import_module("django.utils.json" if django.VERSION >= (6, 0) else f"{_BACKPORT}.utils").normalize_json

# The backport registers its system check only if it is in INSTALLED_APPS.
import_module(f"{framework.__name__}.checks")


def is_task(value: object) -> bool:
    # `isinstance` would evaluate a lazy object.
    return any(issubclass(type(value), package.base.Task) for package in _in_use())


def package_of(task: Any) -> Package:
    return next((package for package in _in_use() if isinstance(task, package.base.Task)), default)


def creator_of(backend: Any) -> Package:
    """Returns the package that has created this instance of a backend."""
    created = (one for one in _in_use() if backend in one.framework.task_backends.all(initialized_only=True))
    return next(created, default)


def _in_use() -> Iterator[Package]:
    yield default
    # Earlier versions of the backport have other names than Django.
    if hasattr(sys.modules.get(_BACKPORT), "TaskResultStatus"):
        yield _package(_BACKPORT)
