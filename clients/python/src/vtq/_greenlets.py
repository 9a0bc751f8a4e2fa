"""Rejects the patches of gevent and eventlet under which a worker would hang or crash."""

import sys

from ._errors import AppError


def _has_gevent_patched(module: str) -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched(module))


def _thread_patcher() -> str | None:
    """Returns the library that has replaced threads with greenlets."""
    if (patcher := sys.modules.get("eventlet.patcher")) and patcher.is_monkey_patched("thread"):
        return "eventlet"
    return "gevent" if _has_gevent_patched("threading") else None


# The package's queues cooperate with greenlets only if they were imported after the patch.
_PATCHER_AT_IMPORT = _thread_patcher()


def check(*, watches_signals: bool) -> None:
    library = _thread_patcher()
    # gevent does not patch the read that waits for signals, and its sockets belong to one thread.
    if library != _PATCHER_AT_IMPORT or (library == "gevent" and watches_signals):
        raise _error(library, "threading")
    if library is None and _has_gevent_patched("socket"):
        raise _error("gevent", "socket")


def _error(library: str | None, module: str) -> AppError:
    return AppError(
        f"{library} has patched the module {module}, but a worker needs real threads and sockets: "
        "apply the patches only in the entry point of your web server, and not in a module that the worker imports"
    )
