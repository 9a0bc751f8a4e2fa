"""Runs the FastAPI recipe as an application's tests do, until its worker has logged a failure."""

import asyncio
import logging
import sys
import threading

from bookstore.combined import api
from fastapi.testclient import TestClient

has_failed = threading.Event()


class FailureHandler(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        if getattr(record, "event", None) == "failed":
            has_failed.set()


async def run_in_main_thread() -> None:
    async with api.router.lifespan_context(api):
        await asyncio.to_thread(has_failed.wait)


logging.basicConfig(handlers=[logging.StreamHandler(), FailureHandler()])
if sys.argv[1] == "main_thread":
    asyncio.run(run_in_main_thread())
else:
    with TestClient(api) as client:
        has_failed.wait()
        client.get("/openapi.json").raise_for_status()
