"""The engine's child under `--preload`. It leads the group of one forked handler process, and ends as that does.

It runs as a script without the site packages. Its standard input is the socket to the parent.
"""

import marshal
import os
import resource
import signal
import socket
import sys
from contextlib import suppress


def main() -> None:
    # A supervisor may signal every process, and the engine kills the group when its leader ends.
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2):
        signal.signal(number, signal.SIG_IGN)
    try:
        code = int(_request_fork().recv(16) or 1)
    except OSError:
        # The parent has ended, which the engine reports.
        code = 1
    if code < 0:
        _die_of(-code)
    os._exit(code)


def _request_fork() -> socket.socket:
    """Returns the socket to which the parent writes the exit code of the forked process."""
    channel = int(os.environ["VTQ_SOCKET_FD"])
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    ours.send(marshal.dumps((os.getpid(), os.environ.get("VTQ_EXTRA_PROCESS"), _open_files())))
    with theirs, socket.socket(fileno=sys.stdin.fileno()) as parent:
        socket.send_fds(parent, [b"f"], [channel, theirs.fileno()])
    os.close(channel)
    return ours


def _open_files() -> set[tuple[int, int]]:
    """Identifies what every child of the engine inherits, such as a supervisor's socket for the log."""
    found = set()
    for descriptor in os.listdir("/dev/fd"):
        # The directory's own descriptor is already closed.
        with suppress(OSError):
            status = os.fstat(int(descriptor))
            found.add((status.st_dev, status.st_ino))
    return found


def _die_of(number: int) -> None:
    # A core dump would replace the handler process's dump.
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    if number != signal.SIGKILL:
        signal.signal(number, signal.SIG_DFL)
    os.kill(os.getpid(), number)


if __name__ == "__main__":
    main()
