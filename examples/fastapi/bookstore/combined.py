"""The web application with a worker in its process."""

import asyncio
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import APIRouter, FastAPI

from .jobs import app
from .main import api


def stop_server(worker: object) -> None:
    signal.raise_signal(signal.SIGTERM)


@asynccontextmanager
async def run_worker(api: FastAPI) -> AsyncIterator[None]:
    worker = asyncio.create_task(app.arun(drain_timeout=6, grace=1))
    worker.add_done_callback(stop_server)
    yield
    worker.remove_done_callback(stop_server)
    worker.cancel()
    await asyncio.gather(worker, return_exceptions=True)


api.include_router(APIRouter(lifespan=run_worker))
