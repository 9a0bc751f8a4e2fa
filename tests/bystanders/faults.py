"""The faults. Each function starts the bystanders, injects its fault for some seconds, and waits for the effects."""

import json
import math
import os
import signal
import subprocess
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from functools import partial

import psycopg
from fleet import LEASE, SLOTS, Fleet
from harness import Unfinished, sleep, until
from proxy import Proxy

KINDS = ("pipe", "python", "rust")
# After a stall, expired leases are extended by 10 s. A worker that fails to renew them loses them only then.
AFTERMATH = 12
BACKLOG = 100
ALL_TABLES = """
SELECT string_agg(oid::regclass::text, ', ') FROM pg_class WHERE relnamespace = 'vtq'::regnamespace AND relkind IN ('r', 'p')
"""


@dataclass(frozen=True)
class Fault:
    inject: Callable[[Fleet, float], None]
    # Its durations, as multiples of the lease. For a lost worker, this is how long its jobs continue.
    leases: tuple[float, ...] = (0.5, 0.9, 1.1, 3)
    kinds: tuple[str, ...] = KINDS
    wait_limit: float = 2


def start_victim(fleet: Fleet, max_attempts: int = 5) -> int:
    victim = fleet.start_worker()
    fleet.until_started([fleet.send("quiet", "long", max_attempts) for _ in range(SLOTS)])
    return victim


def kill(fleet: Fleet, seconds: float, max_attempts: int = 5) -> None:
    victim = start_victim(fleet, max_attempts)
    fleet.start_bystanders()
    fleet.kill(victim)
    sleep(seconds)


def kill_twice(fleet: Fleet, seconds: float) -> None:
    fleet.kill(start_victim(fleet))
    heir = fleet.start_worker()
    until("the jobs to start again", lambda: len(fleet.starts()) == 2 * SLOTS, limit=2 * LEASE)
    fleet.start_bystanders()
    fleet.kill(heir)
    sleep(seconds)


def recover(fleet: Fleet, seconds: float, survivors: int, max_attempts: int = 5, is_limited: bool = False) -> None:
    """Kills workers until their jobs are suspects. Those must keep their place in front of a backlog, and spend no quota."""
    for kill_ct in range(1, min(max_attempts - 1, 2) + 1):
        victim = start_victim(fleet, max_attempts) if kill_ct == 1 else fleet.start_worker()
        until("the jobs to start", lambda count=kill_ct * SLOTS: len(fleet.starts()) == count)
        fleet.kill(victim)
    until("the leases to expire", lambda: not fleet.values("SELECT 1 FROM vtq.quiet WHERE vt > now()"))
    if is_limited:
        # A worker that is refused the permit uses one delivery.
        rate = {"limit": BACKLOG + SLOTS + (survivors - 1) * SLOTS // 2, "interval": "1 day"}
        fleet.values("SELECT vtq.set_queue('quiet', %s::jsonb)", json.dumps({"rate": rate}))
    for _ in range(BACKLOG):
        fleet.send("quiet", "short")
    for _ in range(survivors):
        fleet.start_worker()
    fleet.start_stream()
    sleep(3)
    fleet.tally.began_at = time.time()
    sleep(seconds)
    if fleet.values("SELECT msg_id FROM vtq.quiet WHERE ready_at > enqueued_at"):
        raise Unfinished("suspects have lost their place")


def freeze(fleet: Fleet, seconds: float) -> None:
    victim = start_victim(fleet)
    fleet.start_bystanders()
    with fleet.frozen(victim):
        sleep(seconds)
    sleep(AFTERMATH)


def poison(fleet: Fleet, seconds: float) -> None:
    """Acts as a memory limit and a supervisor: each worker that starts the job is killed and replaced."""
    fleet.start_bystanders()
    name = fleet.send("quiet", "poison", max_attempts=3)
    fleet.tally.affected.add(name)
    ends_at = time.monotonic() + seconds
    while time.monotonic() < ends_at:
        for start in fleet.starts():
            if start.name == name and fleet.workers[start.worker].poll() is None:
                fleet.kill(start.worker)
                fleet.start_worker()
        sleep(0.2)


def lock(fleet: Fleet, seconds: float, table: str = "quiet", mode: str = "ACCESS EXCLUSIVE") -> None:
    fleet.start_bystanders()
    with fleet.connect() as db, db.transaction():
        db.execute(f"LOCK vtq.{table} IN {mode} MODE")
        sleep(seconds)
    fleet.send("quiet", "short")
    sleep(AFTERMATH)


def upgrade(fleet: Fleet, seconds: float) -> None:
    """Runs the upgrade script with the locks that it would need if every table changed."""
    script = subprocess.check_output([fleet.site.program, "migrate", "--sql", "--from", "none"])
    (tables,) = fleet.values(ALL_TABLES)
    fleet.start_bystanders()
    with fleet.tally.during_outage(), fleet.connect() as db, db.transaction():
        ends_at = time.monotonic() + seconds
        db.execute(f"SET LOCAL deadlock_timeout = '1 min'; LOCK {tables}")
        db.execute(script)
        sleep(ends_at - time.monotonic())
    sleep(AFTERMATH)


def pause_pooler(fleet: Fleet, seconds: float) -> None:
    server, port = fleet.site.server, fleet.site.pooler_port
    fleet.worker_url = server.url(fleet.database, port)
    fleet.start_bystanders()
    with psycopg.connect(server.url("pgbouncer", port), autocommit=True) as console, fleet.tally.during_outage():
        console.execute(f"PAUSE {fleet.database}")
        sleep(seconds)
        console.execute(f"RESUME {fleet.database}")
    sleep(AFTERMATH)


def silence_listeners(fleet: Fleet, seconds: float) -> None:
    proxy = fleet.enter_context(closing(Proxy(fleet.site.server.folder / ".s.PGSQL.5432")))
    fleet.listen_url = f"postgres://postgres@127.0.0.1:{proxy.port}/{fleet.database}"
    fleet.start_bystanders()
    proxy.silence()
    sleep(seconds)
    proxy.resume()
    sleep(AFTERMATH)


def break_handler(fleet: Fleet, seconds: float) -> None:
    """Adds a worker whose handler cannot start. It has no load, so it gets the turn."""
    fleet.start_bystanders()
    victim = len(fleet.workers)
    marker = fleet.directory / f"broken-{victim}"
    if fleet.kind == "pipe":
        marker.touch()
    fleet.start_worker()
    if fleet.kind == "python":
        # The command exits if its first import fails, so only a replacement can be broken.
        with fleet.frozen(victim):
            marker.touch()
            os.kill(int((fleet.directory / f"pid-{victim}").read_text()), signal.SIGKILL)
    for _ in range(round(seconds)):
        for queue in ("busy", "quiet") * 3:
            fleet.send(queue, "short")
        sleep(1)
    marker.unlink()
    sleep(AFTERMATH)


FAULTS = {
    "killed": Fault(kill, leases=(3,)),
    "killed-twice": Fault(kill_twice, leases=(3,)),
    "killed-2-attempts": Fault(partial(kill, max_attempts=2), leases=(3,)),
    "single": Fault(partial(recover, survivors=1), leases=(2,)),
    "single-rate": Fault(partial(recover, survivors=1, is_limited=True), leases=(2,)),
    # Last attempts stop a single worker's other queues.
    "single-2-attempts": Fault(
        partial(recover, survivors=1, max_attempts=2, is_limited=True), leases=(1,), wait_limit=math.inf
    ),
    "pair-rate": Fault(partial(recover, survivors=2, is_limited=True), leases=(2,)),
    "pair-2-attempts": Fault(partial(recover, survivors=2, max_attempts=2, is_limited=True), leases=(2,)),
    "poison": Fault(poison, leases=(3,)),
    "frozen": Fault(freeze, leases=(0.5, 1.1, 3)),
    "lock-exclusive": Fault(lock),
    "lock-share": Fault(partial(lock, mode="SHARE")),
    "lock-archive": Fault(partial(lock, table="busy_archive"), leases=(3,)),
    "lock-attempts": Fault(partial(lock, table="busy_attempts"), leases=(3,)),
    "lock-dead-letters": Fault(partial(lock, table="busy_dlq"), leases=(3,)),
    "lock-workers": Fault(partial(lock, table="_worker"), leases=(3,)),
    "upgrade": Fault(upgrade),
    "pooler-paused": Fault(pause_pooler, leases=(0.5, 0.7, 0.9, 1.1, 3)),
    "silent-listener": Fault(silence_listeners, leases=(0.5, 3), wait_limit=5),
    "broken-handler": Fault(break_handler, leases=(0.5, 3), kinds=("pipe", "python")),
}
