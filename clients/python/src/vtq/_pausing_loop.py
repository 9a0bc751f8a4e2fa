"""An event loop that pauses while its thread runs a synchronous function.

In `run_jobs`, a synchronous handler inside asynchronous middleware needs the test's thread, which may own its
connections. As in a worker, it must also see no running event loop.
"""

import asyncio
import contextvars
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any, TypeVar

T = TypeVar("T")


class PausingLoop:
    """Serves one `run` at a time, and one `call_outside` at a time."""

    def __init__(self) -> None:
        # With a factory, the runner leaves the thread's current event loop as it is.
        self._runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)

    def run(self, coroutine: Coroutine[Any, Any, T]) -> T:
        if is_in_event_loop():
            coroutine.close()
            raise RuntimeError("run_jobs cannot run a coroutine inside an event loop: await arun_jobs instead")
        loop = self._runner.get_loop()
        task = loop.create_task(coroutine)
        while not task.done():
            self._request: asyncio.Future[Callable[[], None]] = loop.create_future()
            self._runner.run(self._until_pause(task))
            if self._request.done():
                self._request.result()()
        return task.result()

    async def call_outside(self, function: Callable[[], T]) -> T:
        """Calls `function` during a pause. The caller sees the context variables that it sets."""
        context = contextvars.copy_context()
        resumed = asyncio.get_running_loop().create_future()
        # A future of asyncio cannot carry `StopIteration`.
        outcome: Future[T] = Future()

        def call() -> None:
            if resumed.cancelled():
                return
            resumed.set_result(None)
            try:
                outcome.set_result(context.run(function))
            except BaseException as error:  # noqa: BLE001
                outcome.set_exception(error)

        self._request.set_result(call)
        await resumed
        for variable, value in context.items():
            variable.set(value)
        if (error := outcome.exception()) is not None:
            # `result` would ignore an exception that is false, such as an empty list of errors.
            raise error
        return outcome.result()

    def close(self) -> None:
        self._runner.close()

    async def _until_pause(self, task: asyncio.Task[Any]) -> None:
        try:
            await asyncio.wait([task, self._request], return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError:
            # The runner turns Ctrl-C into this cancellation.
            task.cancel()
            await asyncio.wait([task])
            raise


def is_in_event_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True
