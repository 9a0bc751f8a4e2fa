"""Finds the `vtq` program, and explains why it did not start."""

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from importlib import metadata
from pathlib import Path

from ._errors import EngineError


def find_binary() -> str:
    if path := os.environ.get("VTQ_BINARY"):
        if shutil.which(path) is None:
            raise EngineError(f"VTQ_BINARY is {path!r}, which is not an executable file")
        return path
    for candidate in _candidates():
        if path := shutil.which(candidate):
            return path
    raise EngineError(
        "the vtq program was not found, and workers and migrations need it: install the wheel of vtq-postgres "
        "for Linux or macOS, or set VTQ_BINARY. On Windows, use WSL"
    )


def is_missing() -> bool:
    """Returns whether no program is installed or configured."""
    return not os.environ.get("VTQ_BINARY") and not any(map(shutil.which, _candidates()))


def _candidates() -> Iterator[str]:
    # `pip install --target` puts the program here, but records a different path.
    yield str(Path(__file__).parent.parent / "bin" / "vtq")
    with suppress(metadata.PackageNotFoundError):
        yield from (str(file.locate()) for file in metadata.files("vtq-postgres") or () if file.name == "vtq")
    yield "vtq"


@contextmanager
def starting(path: str) -> Iterator[None]:
    """Reports the cause if the block cannot start the program that `find_binary` has returned."""
    try:
        yield
    except FileNotFoundError as error:
        cause = "the file exists, but its dynamic loader does not, so it was built for a different C library"
        raise EngineError(f"could not start {path}: {cause}") from error
    except OSError as error:
        raise EngineError(f"could not start {path}: {error}") from error
