"""The web application with a worker in its process."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from threading import current_thread, main_thread
from types import FrameType

from fastapi import APIRouter, FastAPI

from .jobs import app
from .main import api


def stop_server(worker: asyncio.Task[object]) -> None:
    signal.raise_signal(signal.SIGTERM)
    # Uvicorn would wait forever for an open stream.
    worker.get_loop().call_later(10, os._exit, 1)


@asynccontextmanager
async def run_worker(api: FastAPI) -> AsyncIterator[None]:
    worker = asyncio.create_task(app.arun(signals=False, drain_timeout=6, grace=1))

    def stop_worker() -> None:
        worker.remove_done_callback(stop_server)
        # A second cancellation would interrupt the running jobs.
        if not worker.cancelling():
            worker.cancel()

    # Uvicorn has a handler for SIGTERM, but a test client has none.
    server_handler = signal.getsignal(signal.SIGTERM)
    if callable(server_handler) and current_thread() is main_thread():

        def stop_both(number: int, frame: FrameType | None) -> None:
            worker.get_loop().call_soon_threadsafe(stop_worker)
            server_handler(number, frame)

        signal.signal(signal.SIGTERM, stop_both)
        worker.add_done_callback(stop_server)

    yield
    stop_worker()
    await asyncio.gather(worker, return_exceptions=True)


api.include_router(APIRouter(lifespan=run_worker))
