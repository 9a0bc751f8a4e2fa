"""Imports the modules that `App(include=...)` names."""

import importlib
import pkgutil
from collections.abc import Iterable, Sequence

from ._errors import AppError


def is_module_name(name: object) -> bool:
    return isinstance(name, str) and all(part.isidentifier() for part in name.split("."))


def checked(include: str | Sequence[str]) -> list[str]:
    names = [include] if isinstance(include, str) else list(include)
    for name in names:
        if not is_module_name(name):
            raise ValueError(f'include has {name!r}, which is not a module name such as "shop.jobs"')
    return names


def import_all(names: Iterable[str]) -> None:
    for name in names:
        try:
            module = importlib.import_module(name)
        except ModuleNotFoundError as error:
            if not is_missing(name, error):
                raise
            raise AppError(f"the app includes the module {name!r}, which was not found") from None
        children = pkgutil.iter_modules(getattr(module, "__path__", ()))
        import_all(f"{name}.{child.name}" for child in children if child.name != "__main__")


def is_missing(name: str, error: ModuleNotFoundError) -> bool:
    """Returns whether the error concerns this module or its package, and not one of its imports."""
    return f"{name}.".startswith(f"{error.name}.")
