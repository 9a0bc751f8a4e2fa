"""Runs a recipe, and holds its requests and jobs at gates: advisory locks for which triggers wait."""

import os
import signal
import socket
import subprocess
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import httpx
import psycopg
import stage
from harness import until
from recipes import Recipe

OPEN, LONG_JOB, SHORT_JOB, REQUEST, REGISTRATION = range(5)
# Docker's default.
KILL_SECONDS = 10

GATES = f"""
CREATE TABLE gate AS SELECT {OPEN} AS job, {OPEN} AS request;
CREATE FUNCTION wait_at_gate() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock_shared((to_jsonb(g) ->> TG_ARGV[0])::bigint) FROM public.gate AS g;
    RETURN NEW;
END;
$$;
CREATE TRIGGER gate BEFORE INSERT ON vtq.orders FOR EACH ROW EXECUTE FUNCTION wait_at_gate('request');
CREATE TRIGGER gate BEFORE %s FOR EACH ROW EXECUTE FUNCTION wait_at_gate('job');
SELECT pg_advisory_lock({LONG_JOB}), pg_advisory_lock({SHORT_JOB}), pg_advisory_lock({REQUEST});
"""


class Server:
    def __init__(self, recipe: Recipe, environment: dict[str, str], log: Path) -> None:
        with socket.create_server(("127.0.0.1", 0)) as free:
            self._port = free.getsockname()[1]
        self._url = recipe.url.format(port=self._port)
        self.log = log
        variables = environment | {"PORT": str(self._port), "UVICORN_PORT": str(self._port)}
        with log.open("w") as output:
            self.process = subprocess.Popen(
                recipe.command, cwd=recipe.directory, env=variables, stdout=output, stderr=output, process_group=0
            )

    def is_listening(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self._port)) == 0

    def order(self) -> None:
        body = {"cents": 700, "email": "ann@example.com"}
        httpx.post(self._url, json=body, verify=False, trust_env=False, timeout=90).raise_for_status()

    def stop(self, send: Callable[[int, int], None] = os.kill) -> None:
        """Sends SIGTERM, and SIGKILL later."""
        send(self.process.pid, signal.SIGTERM)
        killer = threading.Timer(KILL_SECONDS, self.kill)
        killer.daemon = True
        killer.start()

    def kill(self) -> None:
        if self.process.poll() is None:
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)

    def exit_code(self) -> int:
        return self.process.wait(90)


class Site:
    """A recipe's database, with the servers that use it."""

    def __init__(self, recipe: Recipe, url: str, logs: Path) -> None:
        self.recipe = recipe
        self.servers: list[Server] = []
        self.db = psycopg.connect(url, autocommit=True)
        self._logs = logs
        self._environment = os.environ | {
            "DATABASE_URL": url.replace("postgres", recipe.scheme, 1),
            "VTQ_BINARY": str(Path(stage.VTQ).resolve()),
            "HOSTNAME": "127.0.0.1",
            "WORKER": "1",
        }
        self.db.execute("CREATE TABLE welcomed ()")
        if recipe.setup:
            subprocess.run(recipe.setup, cwd=recipe.directory, env=self._environment, check=True)

    def launch(self) -> Server:
        self.servers.append(Server(self.recipe, self._environment, self._logs / f"{len(self.servers)}.log"))
        return self.servers[-1]

    def start(self) -> Server:
        """Returns a server whose port and worker are up."""
        known = self.workers()
        server = self.launch()
        until("the server and its worker", lambda: server.is_listening() and self.workers() - known)
        if len(self.servers) == 1:
            self.db.execute(GATES % self.recipe.write)
        return server

    def begin_job(self, server: Server, gate: int) -> None:
        self.db.execute("UPDATE gate SET job = %s", [gate])
        server.order()
        self.wait_at(gate)
        self.db.execute("UPDATE gate SET job = %s", [OPEN])

    def wait_at(self, gate: int) -> None:
        here = "database = (SELECT oid FROM pg_database WHERE datname = current_database())"
        until("a session at the gate", lambda: self.rows(f"SELECT 1 FROM pg_locks WHERE objid = {gate} AND NOT granted AND {here}"))

    def open(self, gate: int) -> None:
        self.db.execute("SELECT pg_advisory_unlock(%s)", [gate])

    def workers(self) -> set[str]:
        return {name for (name,) in self.rows("SELECT worker_id FROM vtq._worker")}

    def effect_count(self) -> int:
        return len(self.rows(f"SELECT 1 FROM {self.recipe.effects}"))

    def unfinished(self) -> list[tuple[Any, ...]]:
        """Returns the state and the attempts of each job, except those that are done or wait for a signal."""
        states = '{"state": ["ready", "in_flight", "retrying", "exhausted"]}'
        return self.rows(
            f"SELECT state, attempts FROM vtq.find('orders', '{states}') UNION ALL SELECT 'dead', 0 FROM vtq.orders_dlq"
        )

    def rows(self, query: str) -> list[tuple[Any, ...]]:
        return self.db.execute(query).fetchall()

    def close(self) -> None:
        for server in self.servers:
            server.kill()
            server.exit_code()
            print(server.log.read_text())
        self.db.close()
