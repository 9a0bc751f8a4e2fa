"""Checks that a server with default settings supports many queues: the commands, the web UI, pg_dump and an idle worker.

Each queue has been used, and has the three archive partitions that it can have after weeks of light use. The drill exits with 1
if a check fails. Use a release build, because the worker's own CPU time counts. See stage.py for the requirements.
"""

import argparse
import os
import subprocess
import sys
import time
import urllib.request
from contextlib import suppress
from pathlib import Path

from harness import Unfinished, until
from stage import AUTHORIZATION, PG_BIN, VTQ, Server, ask, beside, database, serving

IDLE_LIMIT = 0.01  # of a core
IDLE_SECONDS = 120  # three polls and two rounds of maintenance
COMMANDS = [
    "migrate",
    "queue list",
    "queue set --all --max-attempts 6",
    "queue set --all --auto-ddl false",
    "queue set --all --unset auto-ddl",
    "maintain",
    "queues",
    "status",
    "lint",
    "dlq causes",
    "schedule list",
    "grant worker --to work --all",
    "doctor",
    "revoke worker --all",
]
SCRAPES = 4  # within the usual interval of 30 s
PAGES = ["/metrics", "/", "/workers", "/q/q1"]


def check(what: str, began: float, problem: str) -> bool:
    print(f"{what:36}{time.monotonic() - began:7.1f} s  {problem.strip()[:300] or 'ok'}")
    return not problem


def create(queues: list[str]) -> bool:
    began = time.monotonic()
    ask("CREATE ROLE worker;" + "".join(f"SELECT vtq.create_queue('{queue}');" for queue in queues))
    check(f"create {len(queues)} queues", began, "")
    use = """
        SELECT vtq._create_partition('{0}', vtq._partition_name('{0}', current_date - 1), current_date - 7, current_date);
        INSERT INTO vtq.{0} (message) VALUES ('1'); DELETE FROM vtq.{0};"""
    ask("SET timezone = 'GMT';" + "".join(use.format(queue) for queue in queues))
    return run("vtq maintain", [VTQ, "maintain"])


def run(what: str, command: list[str | Path]) -> bool:
    began = time.monotonic()
    ran = subprocess.run(command, capture_output=True, text=True, check=False)
    # doctor exits with 1 for its findings, which include fsync = off on this server.
    has_failed = ran.returncode not in (0, 1) or ran.returncode == 1 and command[0] != VTQ
    unchecked = [line for line in ran.stdout.splitlines() if "broken" in line or "unreadable" in line or "could not" in line]
    return check(what, began, f"exit code {ran.returncode}: {ran.stderr}" if has_failed else "\n".join(unchecked))


def fetch(address: str, path: str, expected: str) -> bool:
    began, problem = time.monotonic(), ""
    # A scrape stops waiting for a slow query, and leaves its result to the next one.
    for _ in range(SCRAPES if path == "/metrics" else 1):
        try:
            with urllib.request.urlopen(urllib.request.Request(address + path, headers=AUTHORIZATION)) as response:
                problem = "" if expected in response.read().decode() else f"{expected} is missing"
        except OSError as error:
            return check(f"GET {path}", began, str(error))
        if not problem:
            break
    return check(f"GET {path}", began, problem)


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")


def idle(server: Server, queues: list[str]) -> bool:
    # Autovacuum is still analyzing the catalog of the new queues. That is not the worker's cost.
    ask("ALTER SYSTEM SET autovacuum = off; SELECT pg_reload_conf(); VACUUM ANALYZE pg_class, pg_attribute; CHECKPOINT")
    with beside([VTQ, "start", "--queues", ", ".join(queues) + ": 8", "--exec", "true"]) as worker:
        time.sleep(15)
        began, server_cpu, own_cpu = time.monotonic(), server.cpu(), cpu_seconds(worker.pid)
        time.sleep(IDLE_SECONDS)
        server_cpu, own_cpu = (server.cpu() - server_cpu) / IDLE_SECONDS, (cpu_seconds(worker.pid) - own_cpu) / IDLE_SECONDS
        is_cheap = check("idle worker", began, "" if server_cpu + own_cpu < IDLE_LIMIT else f"more than {IDLE_LIMIT:.0%} of a core")
        pids = ask("SELECT pid FROM pg_stat_activity WHERE application_name LIKE 'vtq%'").split()
        memory = sum(int(Path(f"/proc/{pid}/status").read_text().split("RssAnon:")[1].split()[0]) for pid in pids)
        print(f"  {server_cpu:.2%} of a core in the server, {own_cpu:.2%} in the worker, {memory // 1024} MB in its backends")
        began = time.monotonic()
        ask(f"SELECT vtq.send('{queues[-1]}', '1')")
        waited = ""
        with suppress(Unfinished):
            waited = until("the message to run", lambda: ask(f"SELECT last_read_at - enqueued_at FROM vtq.{queues[-1]}_archive"), 10)
        is_prompt = check("a message in the last queue", began, "" if waited else "it has not run")
        print(f"  read after {waited}")
    return is_cheap and is_prompt


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--queues", type=int, default=1000, help="the number of queues (default: 1000)")
    queues = [f"q{number + 1}" for number in range(parser.parse_args().queues - 1)]
    with database(max_connections=100) as server:
        results = [create(queues)]
        results.append(run("pg_dump", [PG_BIN / "pg_dump", "--file", os.devnull, os.environ["DATABASE_URL"]]))
        results += [run(f"vtq {command}", [VTQ, *command.split()]) for command in COMMANDS]
        with serving() as address:
            results += [fetch(address, path, queues[-1] if path in ("/metrics", "/") else "") for path in PAGES]
        results.append(idle(server, ["orders", *queues]))
        results.append(check("the server's log", time.monotonic(), "lock table full" * ("out of shared memory" in server.log.read_text())))
    sys.exit(0 if all(results) else 1)


main()
