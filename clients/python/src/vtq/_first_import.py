"""Keeps the engine from inheriting the sockets that the application has opened in the worker command's first import.

Python's sockets close when the command becomes the engine, but Werkzeug and some C libraries make theirs inheritable.
"""

import os
import stat
from contextlib import suppress

from ._process_1 import is_worker_command


def _inheritable_sockets() -> set[int]:
    found = set()
    with suppress(OSError):
        for descriptor in map(int, os.listdir("/dev/fd")):
            # The directory's own descriptor is already closed.
            with suppress(OSError):
                if descriptor > 2 and os.get_inheritable(descriptor) and stat.S_ISSOCK(os.fstat(descriptor).st_mode):
                    found.add(descriptor)
    return found


# A supervisor may have passed these sockets for the handler processes.
_INHERITED = _inheritable_sockets() if is_worker_command() else None


def release_sockets() -> None:
    if _INHERITED is None:
        return
    for descriptor in _inheritable_sockets() - _INHERITED:
        with suppress(OSError):
            os.set_inheritable(descriptor, False)
