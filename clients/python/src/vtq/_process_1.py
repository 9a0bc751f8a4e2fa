"""Lets SIGTERM stop a worker command that is still loading the application as process 1 of a container.

The kernel discards a signal for process 1 unless it has a handler. The package imports this module first, because
Django loads the application before it calls a command.
"""

import os
import signal
import sys
from contextlib import suppress


def is_worker_command() -> bool:
    arguments = getattr(sys, "argv", [])
    # While `python -m` imports a package, only the original command line has the package's name.
    is_package = arguments[:2] == ["-m", "start"] and sys.orig_argv[-len(arguments) :][0] in ("vtq", "-mvtq")
    return is_package or arguments[1:2] == ["vtq_worker"]


if os.getpid() == 1 and is_worker_command() and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
    # Only the main thread may install a handler.
    with suppress(ValueError):
        signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
