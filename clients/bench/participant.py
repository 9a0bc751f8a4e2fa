"""The part that the Python participants share. measure.js describes their commands."""

import itertools
import json
import os
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

Payload = dict[str, Any]

total = int(os.environ["JOBS"])
slots = int(os.environ.get("SLOTS", "10"))
sleep_seconds = int(os.environ.get("SLEEP_MS", "0")) / 1000
url = os.environ["DATABASE_URL"]
_counter = itertools.count(1)


def command(module: str) -> str | None:
    return sys.argv[1] if module == "__main__" else None


def count(n: int) -> None:
    if n < 0:
        print("ping", flush=True)
    elif (number := next(_counter)) in (1, total):
        print("first" if number == 1 else "last", flush=True)


async def send(
    send_one: Callable[[Payload], Awaitable[object]], send_many: Callable[[list[Payload]], Awaitable[object]]
) -> None:
    payloads: list[Payload] = [{"n": n} for n in range(total)]
    if path := os.environ.get("EVENTS"):
        for payload, event in zip(payloads, itertools.cycle(json.loads(Path(path).read_bytes()))):
            payload["event"] = event
    size = int(os.environ["BULK"])
    start = time.perf_counter()
    for n in range(0, total, size):
        await (send_one(payloads[n]) if size == 1 else send_many(payloads[n : n + size]))
    print(total / (time.perf_counter() - start))
