"""Finds tasks by their paths."""

import sys
from importlib import import_module
from types import ModuleType
from typing import Any

from django.apps import apps
from django.utils.module_loading import autodiscover_modules

from .. import _modules
from .._log import logger
from ._tasks import is_task

tasks: dict[str, Any] = {}
"""The known tasks by path. Django creates a backend for each thread, so they are recorded here."""


def add(task: Any) -> None:
    tasks.setdefault(task.module_path, task)


def import_applications() -> None:
    """Adds the tasks in each application's `tasks` module. `Task.using` can send a task of any backend."""
    autodiscover_modules("tasks")
    for config in apps.get_app_configs():
        if module := sys.modules.get(f"{config.name}.tasks"):
            _add_all(module)


def find(path: object) -> Any:
    """Returns the task with this path, or `None`. It imports the task's module if necessary."""
    if not isinstance(path, str):
        return None
    name = path.rpartition(".")[0]
    # Importing `__main__` would run a program.
    if path not in tasks and _modules.is_module_name(name) and "__main__" not in name.split("."):
        try:
            _add_all(import_module(name))
        except (Exception, SystemExit) as error:  # noqa: BLE001
            if not (isinstance(error, ModuleNotFoundError) and _modules.is_missing(name, error)):
                logger.exception("cannot import the task %s", path, extra={"event": "import_failed", "kind": path})
    return tasks.get(path)


def _add_all(module: ModuleType) -> None:
    for task in filter(is_task, list(vars(module).values())):
        add(task)
