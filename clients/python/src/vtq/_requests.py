"""Sends the requests for steps to the engine, and passes each reply to the thread or the task that waits for it."""

import asyncio
import itertools
from contextlib import suppress
from queue import Empty, SimpleQueue

from ._channel import Channel, Frame
from ._step_store import Delivery, Store

# A cancelled thread waits this long for a reply, so that a step that has just finished is still saved.
_PATIENCE_SECONDS = 0.5
_CLOSED = {"error": {"class": "lease_lost", "message": "the worker has stopped"}}

_Waiter = SimpleQueue[Frame] | asyncio.Future[Frame]


class Requests(Store):
    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._numbers = itertools.count(1)
        self.waiters: dict[int, _Waiter] = {}
        self._is_closed = False

    def ask(self, ctx: Delivery, request: str) -> Frame:
        reply: SimpleQueue[Frame] = SimpleQueue()
        self._send(ctx, request, reply)
        while True:
            try:
                return reply.get(timeout=_PATIENCE_SECONDS)
            except Empty:
                pass
            ctx.raise_if_cancelled()

    async def aask(self, ctx: Delivery, request: str) -> Frame:
        reply: asyncio.Future[Frame] = asyncio.get_running_loop().create_future()
        self._send(ctx, request, reply)
        return await reply

    def answer(self, replies: list[Frame]) -> None:
        """Wakes each event loop once, however many of its tasks have a reply."""
        by_loop: dict[asyncio.AbstractEventLoop, list[tuple[asyncio.Future[Frame], Frame]]] = {}
        for reply in replies:
            waiter = self.waiters.pop(reply["request"], None)
            if isinstance(waiter, SimpleQueue):
                waiter.put(reply)
            elif waiter is not None:
                by_loop.setdefault(waiter.get_loop(), []).append((waiter, reply))
        for loop, answered in by_loop.items():
            with suppress(RuntimeError):
                loop.call_soon_threadsafe(_resolve, answered)

    def close(self) -> None:
        """Refuses the pending requests, and all later ones."""
        self._is_closed = True
        self.answer([{"request": number, **_CLOSED} for number in self.waiters.copy()])

    def _send(self, ctx: Delivery, request: str, waiter: _Waiter) -> None:
        number = next(self._numbers)
        self.waiters[number] = waiter
        if self._is_closed:
            return self.close()
        self._channel.send(f'{{{request},"id":{ctx._frame["id"]},"request":{number}}}')


def _resolve(answered: list[tuple[asyncio.Future[Frame], Frame]]) -> None:
    for future, reply in answered:
        if not future.done():
            future.set_result(reply)
