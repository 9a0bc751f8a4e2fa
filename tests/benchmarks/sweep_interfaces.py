"""Each interface times one case on the queue `orders`. It returns `None` for a call that it does not offer."""

import json
import subprocess
import time
from collections.abc import Callable
from datetime import datetime
from pathlib import Path

import httpx
import psycopg
import stage
import vtq
from sweep_cases import Case

KIND = "order"


def timed(call: Callable[[], object]) -> float:
    began = time.perf_counter()
    call()
    return time.perf_counter() - began


def payloads(size: int) -> list[dict[str, object]]:
    return [{"order": n, "shop": "acme"} for n in range(size)]


def cli(directory: Path, case: Case, size: int) -> float | None:
    """All messages of a file have the same key."""
    if case.operation == "publish" or case.own in ("delay", "unique_key") and case.operation == "send":
        return None
    file = directory / "messages.ndjson"
    file.write_text("".join(json.dumps(payload) + "\n" for payload in payloads(size)))
    flags = [f"--{case.own.replace('_', '-')}=0"] if case.own else []
    for name, value in case.options.items():
        if name == "headers":
            flags += [f"--header={key}={text}" for key, text in value.items()]
        else:
            flag = "at" if name == "visible_at" else name.replace("_", "-")
            flags.append(f"--{flag}={json.dumps(value) if name == 'backoff' else value}")
    words = {
        "send": ["send", "orders", "--kind", KIND, "--file", file, *flags],
        "fan_out": ["batch", "send", "orders", "--file", file],
        "cancel": ["cancel", "orders", "--kind", KIND],
        "run_now": ["retry", "orders", "--kind", KIND],
        "move": ["move", "orders", "--kind", KIND, "--to", "others"],
        "redrive": ["dlq", "retry-all", "orders"],
        "dlq_purge": ["dlq", "purge", "orders", "--kind", KIND],
        "archive_purge": ["archive", "purge", "orders", "--kind", KIND],
    }[case.operation]
    return timed(lambda: subprocess.run([stage.VTQ, "--quiet", *words], check=True, stdout=subprocess.DEVNULL))


def http(client: httpx.Client, case: Case, size: int) -> float | None:
    if case.operation == "redrive":
        path, body = "dead-letters/retry", {"filter": {}, "limit": size}
    elif case.operation == "dlq_purge":
        path, body = "dead-letters/purge", {"filter": {}, "limit": size, "confirm": "orders"}
    elif case.operation == "send" and case.own != "delay":
        durations = ("delay", "timeout", "unique_for", "max_wait", "keep_result")
        options = {f"{name}_seconds" if name in durations else name: value for name, value in case.options.items()}
        shared = {"kind": KIND, "headers": options.pop("headers", None)}
        owns = [{case.own: value} if case.own else {} for value in case.own_values(size)]
        messages = [{"payload": payload} | shared | own for payload, own in zip(payloads(size), owns, strict=True)]
        path, body = "messages/bulk", {"messages": messages, "options": options}
    else:
        return None
    return timed(lambda: client.post(f"/api/v1/queues/orders/{path}", json=body).raise_for_status())


@vtq.App().job(queue="orders", kind=KIND)
def job(order: int, shop: str) -> None: ...


def python(db: psycopg.Connection, case: Case, size: int) -> float | None:
    times = ("visible_at", "expires_at", "retry_until")
    configured = job.using(**{name: datetime.fromisoformat(value) if name in times else value for name, value in case.options.items()})
    values = case.own_values(size)

    def job_for(n: int) -> vtq.Job:
        return configured.using(**{case.own: values[n]}) if case.own else configured

    def prepared() -> list[vtq.Message]:
        return [job_for(n).prepare(n, "acme") for n in range(size)]

    call = {
        "send": lambda: vtq.enqueue_batch(db, prepared()) if size > 1 else job_for(0).enqueue(db, 0, "acme"),
        "fan_out": lambda: vtq.fan_out(db, prepared()),
        "cancel": lambda: job.cancel_all(db, {"shop": "acme"}),
        "redrive": lambda: job.retry_dead_letters(db),
        "dlq_purge": lambda: job.purge_dead_letters(db),
    }.get(case.operation)
    return call and timed(call)


def program(process: subprocess.Popen[str], case: Case, size: int) -> float | None:
    """Asks a program that reads one call per line, and answers with the seconds or with null."""
    request = case._asdict() | {"payloads": payloads(size), "values": case.own_values(size)}
    print(json.dumps(request), file=process.stdin, flush=True)
    return json.loads(process.stdout.readline())
