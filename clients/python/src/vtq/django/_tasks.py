"""The modules of `django.tasks`, or of its backport for Django 5."""

from importlib import import_module

import django

_package = "django.tasks" if django.VERSION >= (6, 0) else "django_tasks"

framework = import_module(_package)
backends = import_module(f"{_package}.backends.base")
base = import_module(f"{_package}.base")
signals = import_module(f"{_package}.signals")

_exceptions = import_module(f"{_package}.exceptions")
InvalidTask = getattr(_exceptions, "InvalidTask", None) or _exceptions.InvalidTaskError
TaskResultDoesNotExist = _exceptions.TaskResultDoesNotExist
normalize_json = import_module("django.utils.json" if django.VERSION >= (6, 0) else "django_tasks.utils").normalize_json
