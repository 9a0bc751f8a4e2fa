"""Gives each process of `--preload` its own workers for the executors that the import has created."""

import atexit
import queue
import sys
import threading
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from ._forks import instances


class Executors:
    def __init__(self, objects: Sequence[object]) -> None:
        self._thread_pools = instances(objects, ThreadPoolExecutor)
        module = sys.modules.get("concurrent.futures.process")
        self._process_pools = instances(objects, module.ProcessPoolExecutor) if module else []

    def renew(self) -> None:
        """Call it in a forked process. The parent runs the calls that were pending."""
        _renew_multiprocessing()
        for pool in self._thread_pools:
            # The pool would count on idle threads that this process lacks.
            pool._threads = set()
            pool._idle_semaphore = threading.Semaphore(0)
            pool._work_queue = queue.SimpleQueue()
        for pool in self._process_pools:
            if not pool._shutdown_thread:
                # Even an unused pool has its pipes, through which processes would get each other's results.
                module = sys.modules["concurrent.futures.process"]
                settings = (pool._max_workers, pool._mp_context, pool._initializer, pool._initargs)
                module.ProcessPoolExecutor.__init__(pool, *settings, max_tasks_per_child=pool._max_tasks_per_child)


def _renew_multiprocessing() -> None:
    """Does what `multiprocessing` does in its own children."""
    if util := sys.modules.get("multiprocessing.util"):
        util.process._children.clear()
        util._finalizer_registry.clear()
        util._run_after_forkers()
        atexit.register(util._exit_function)
    if forkserver := sys.modules.get("multiprocessing.forkserver"):
        # Only its parent can wait for that server.
        forkserver._forkserver._forkserver_pid = None
