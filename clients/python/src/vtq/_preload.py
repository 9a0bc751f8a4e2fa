"""`--preload`: one parent imports the application, and forks a handler process for each stand-in that asks.

docs/internals/protocol.md describes the processes.
"""

import gc
import json
import marshal
import mmap
import os
import selectors
import signal
import socket
import sys
import warnings
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from types import FrameType
from typing import Any

from . import _inherited_connections, _signals
from ._forks import EndChild
from ._inherited_connections import Pipes, Pools
from ._inherited_queues import Queues
from ._inherited_state import InheritedState
from ._log import logger
from ._process_reports import reports

FLAG = "--preload"

_MAX_REQUEST_BYTES = 1 << 16
_LOST_LOCK = (
    b"error: a handler process has ended while it was writing to a multiprocessing queue, such as loguru's with "
    b"enqueue=True. That queue stays locked, so the worker stops. Create it in a startup hook, or omit --preload\n"
)


def engine_variables(arguments: list[str]) -> dict[str, str]:
    """Returns the variables that make the engine start a parent, if the command's flags ask for one."""
    # `--reload` needs a new import for each start.
    if FLAG not in arguments or "--reload" in arguments:
        return {}
    if sys.platform != "linux":
        logger.warning(
            "--preload needs Linux, so each handler process imports the application",
            extra={"event": "preload_unavailable"},
        )
        return {}
    return {"VTQ_STAND_IN": json.dumps([sys.executable, "-I", "-S", str(Path(__file__).with_name("_stand_in.py"))])}


def is_parent() -> bool:
    """Call it once: it removes the engine's variable, which subprocesses must not see."""
    return os.environ.pop("VTQ_PRELOAD_PARENT", None) is not None


class Parent:
    """Each forked process calls `run` with its socket to the engine. The result says whether all handlers have ended."""

    def __init__(self, requests: socket.socket, run: Callable[[socket.socket], bool]) -> None:
        self._requests = requests
        self._run = run
        self._stand_ins: dict[int, socket.socket] = {}
        """The socket to the stand-in of each forked process."""
        self._clean_exits: dict[int, mmap.mmap] = {}
        """A shared byte for each forked process, which sets it if its exit interrupts no handler."""
        # Forked processes would share the kernel's state of an epoll selector.
        self._selector = selectors.PollSelector()
        self._woken, self._wake = socket.socketpair()
        self._handlers: dict[int, Any] = {}
        self._wakeup_descriptor = -1
        self._has_forked = False
        # The list omits frozen objects.
        gc.unfreeze()
        objects = gc.get_objects()
        self._pools = Pools(objects)
        self._pipes = Pipes(objects)
        self._queues = Queues(objects)
        self._clients: list[str] = []
        """The classes of the open connections that do not reconnect."""
        self._state = InheritedState(objects)

    def serve(self) -> None:
        """Forks until the engine closes the socket."""
        self._catch_signals()
        self._pools.close()
        # A collection in a forked process would otherwise write to every object, and so copy its memory.
        gc.collect()
        self._clients = _inherited_connections.failing_clients(gc.get_objects())
        gc.freeze()
        self._selector.register(self._requests, selectors.EVENT_READ)
        self._selector.register(self._woken, selectors.EVENT_READ)
        try:
            while self._handle_event():
                self._report_exits()
                if self._queues.has_lost_lock():
                    # The application's logger and its exit functions could wait for that lock.
                    os.write(2, _LOST_LOCK)
                    os._exit(1)
        finally:
            self._release()
            gc.unfreeze()

    def _handle_event(self) -> bool:
        """Returns false when the engine has closed the socket."""
        for key, _ in self._selector.select(self._queues.next_check()):
            if key.fileobj is self._woken:
                self._woken.recv(4096)
            elif key.fileobj is not self._requests:
                # The stand-in was killed. The process may have left its group.
                self._selector.unregister(key.fileobj)
                with suppress(ProcessLookupError):
                    os.kill(key.data, signal.SIGKILL)
            elif descriptors := socket.recv_fds(self._requests, 1, 2)[1]:
                self._fork(*map(_private_socket, descriptors))
            else:
                return False
        return True

    def _fork(self, channel: socket.socket, stand_in: socket.socket) -> None:
        group, extra, supervisor_files = marshal.loads(stand_in.recv(_MAX_REQUEST_BYTES))
        if not self._has_forked:
            self._has_forked = True
            self._state.warn_about_threads()
            _inherited_connections.warn(self._clients, self._pipes, supervisor_files)
        self._state.before_fork()
        clean_exit = mmap.mmap(-1, 1)
        with EndChild(), channel:
            if self._fork_for(stand_in, clean_exit) != 0:
                self._state.after_fork_in_parent()
                return
            # This process keeps `stand_in` open, so that its jobs can finish if the parent dies.
            self._release()
            os.setpgid(0, group)
            if extra is not None:
                os.environ["VTQ_EXTRA_PROCESS"] = extra
            reports.reset()
            _inherited_connections.cut(self._pipes, supervisor_files)
            self._pools.forget()
            with self._state.adopted():
                have_handlers_ended = self._run(channel)
            clean_exit[0] = have_handlers_ended

    def _fork_for(self, stand_in: socket.socket, clean_exit: mmap.mmap) -> int | None:
        """Returns the result of `os.fork`, or `None` after a failure, which the engine sees as a failed start."""
        try:
            # Python warns about any thread. With `-W error`, 3.15 raises that warning after it has forked.
            with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
                pid = os.fork()
        except OSError as error:
            logger.warning("cannot fork a handler process: %s", error, extra={"event": "process_not_started"})
            stand_in.close()
            return None
        if pid != 0:
            self._stand_ins[pid] = stand_in
            self._clean_exits[pid] = clean_exit
            self._selector.register(stand_in, selectors.EVENT_READ, pid)
        return pid

    def _report_exits(self) -> None:
        for pid in list(self._stand_ins):
            if (code := _exit_code(pid)) is None:
                continue
            # A process with a stuck thread also exits with 0.
            if not self._clean_exits.pop(pid)[0]:
                self._queues.watch()
            # Both calls fail if the stand-in was killed.
            with self._stand_ins.pop(pid) as stand_in, suppress(KeyError, OSError):
                self._selector.unregister(stand_in)
                stand_in.send(str(code).encode(), socket.MSG_NOSIGNAL)

    def _catch_signals(self) -> None:
        """The engine decides when the parent ends, even if a supervisor signals every process."""
        for number in (signal.SIGCHLD, *_signals.stop_signals()):
            self._handlers[number] = signal.signal(number, lambda *_: None)
        for number in _signals.APPLICATION_SIGNALS:
            if number not in self._handlers and callable(signal.getsignal(number)):
                self._handlers[number] = signal.signal(number, self._call_handler)
        self._wake.setblocking(False)
        self._wakeup_descriptor = signal.set_wakeup_fd(self._wake.fileno())

    def _call_handler(self, number: int, frame: FrameType | None) -> None:
        try:
            with suppress(SystemExit, KeyboardInterrupt):
                self._handlers[number](number, frame)
        except Exception:  # noqa: BLE001
            logger.exception("the %s handler failed", signal.Signals(number).name, extra={"event": "hook_failed"})

    def _release(self) -> None:
        """Restores the application's signal handlers, and closes the parent's sockets."""
        signal.set_wakeup_fd(self._wakeup_descriptor)
        for number, handler in self._handlers.items():
            signal.signal(number, signal.SIG_DFL if handler is None else handler)
        for own in (self._requests, self._woken, self._wake, *self._stand_ins.values()):
            own.close()


def _private_socket(descriptor: int) -> socket.socket:
    os.set_inheritable(descriptor, False)
    return socket.socket(fileno=descriptor)


def _exit_code(pid: int) -> int | None:
    try:
        ended, status = os.waitpid(pid, os.WNOHANG)
    except ChildProcessError:
        # A thread of the application has waited for any child.
        return 1
    return os.waitstatus_to_exitcode(status) if ended else None
