"""Kills a worker as it reaches jobs with one attempt, and counts the dead letters that had not started.

VTQ is the program (default: target/debug/vtq).
"""

import argparse
import fcntl
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import product
from pathlib import Path

import psycopg
import stage
from applications import Build
from delay import DelayingProxy
from fleet import HANDLERS, QUEUES, SLOTS, Site
from harness import kill, spawn, until

KINDS = ("pipe", "python", "typescript", "rust")
ROUND_TRIP = 0.08
SHORT_CT = 1500
LONG_CT = 300
SEND = """
SELECT vtq.send('busy', jsonb_build_object('name', %s::text || '-' || n), max_attempts => %s) FROM generate_series(1, %s) AS n
"""


@dataclass(frozen=True)
class Case:
    kind: str
    is_distant: bool
    # How many long jobs with five attempts precede those with one. If they fill the slots, one of those has to wait.
    ordinary_ct: int
    shard_ct: int = 1


@dataclass(frozen=True)
class Run:
    site: Site
    proxy: DelayingProxy
    build: Build

    def command(self, kind: str) -> list[str]:
        if kind != "typescript":
            return self.site.command(kind)
        launcher, jobs = self.build.project / "node_modules/vtq-postgres/dist/command.js", self.build.project / "bystander_jobs.js"
        return ["node", str(launcher), "start", str(jobs), f"--queues=busy: {SLOTS}"]

    def environment(self, urls: list[str]) -> dict[str, str]:
        databases = {"DATABASE_URL": urls[0], "VTQ_LISTEN_URL": urls[0]} if len(urls) == 1 else {"VTQ_SHARD_URLS": " ".join(urls)}
        python_path = f"{self.site.tree}/clients/python/src:{HANDLERS}"
        return os.environ | databases | {"APP_WORKER": "0", "VTQ_BINARY": str(self.site.program), "PYTHONPATH": python_path}

    def create_shards(self, names: list[str]) -> None:
        for name in names:
            self.site.server.new_database(name)
            for queue in QUEUES:
                stage.ask(f"SELECT vtq.create_queue('{queue}')")
        if len(names) > 1:
            environment = self.environment([self.site.server.url(name) for name in names])
            for step in ("prepare", "join"):
                subprocess.run([self.site.program, "--quiet", "shards", step], env=environment, check=True, stdout=subprocess.DEVNULL)

    def measure(self, case: Case, directory: Path) -> tuple[int, int]:
        """Returns the number of dead letters, and how many of them had not started."""
        names = [f"{directory.name}_{shard}" for shard in range(case.shard_ct)]
        self.create_shards(names)
        urls = [(self.proxy if case.is_distant else self.site.server).url(name) for name in names]
        directory.mkdir()
        (directory / "starts").touch()

        def started() -> set[str]:
            lines = (directory / "starts").read_text().splitlines()
            return {line.split()[0] for line in lines if not line.startswith("short-")}

        with ExitStack() as stack:
            shards = [stack.enter_context(psycopg.connect(self.site.server.url(name), autocommit=True)) for name in names]
            for number, db in enumerate(shards):
                db.execute(SEND, ["short", 5, SHORT_CT])
                db.execute(SEND, [f"ordinary{number}", 5, case.ordinary_ct])
                db.execute(SEND, [f"single{number}", 1, LONG_CT])
            fcntl.flock(stack.enter_context((directory / "hold").open("w")), fcntl.LOCK_EX)
            with spawn(self.command(case.kind), directory / "log", self.environment(urls)) as worker:
                try:
                    until("long jobs in all slots", lambda: len(started()) >= SLOTS)
                finally:
                    kill(worker)
            dead = [name for db in shards for name in dead_letters(db)]
        return len(dead), len(set(dead) - started())


def dead_letters(db: psycopg.Connection) -> list[str]:
    """Ends the leases of a killed worker, and returns the names of the dead letters."""
    others = "SELECT FROM pg_stat_activity WHERE datname = current_database() AND backend_type = 'client backend' OFFSET 1"
    until("the worker's sessions to end", lambda: db.execute(others).rowcount == 0)
    db.execute("UPDATE vtq.busy SET vt = now() WHERE vt > now() AND ready_at <= now()")
    db.execute("SELECT vtq.sweep('busy')")
    return [name for (name,) in db.execute("SELECT message ->> 'name' FROM vtq.busy_dlq")]


def install_typescript(build: Build) -> None:
    dependencies = build.install_package()
    shutil.copy(HANDLERS / "bystander_jobs.ts", build.project)
    options = ["--strict", "--skipLibCheck", "--module", "nodenext", "--lib", "es2023", "--types", "node"]
    subprocess.run([dependencies / ".bin/tsc", *options, "bystander_jobs.ts"], cwd=build.project, check=True)


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/bystanders/run kills", description=__doc__)
    parser.add_argument("--worker", nargs="+", default=KINDS, choices=KINDS)
    kinds = parser.parse_args(sys.argv[2:]).worker
    # The server must also stop when the gate ends this program.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    program, tree = Path(stage.VTQ).resolve(), Path(__file__).parents[2]
    cases = [Case(*values) for values in product(kinds, (False, True), (0, SLOTS))]
    cases += [Case("pipe", is_distant, 0, shard_ct=2) for is_distant in (False, True) if "pipe" in kinds]
    has_failed = False
    with tempfile.TemporaryDirectory(prefix="vtq-kills-") as directory, stage.database() as server:
        build = Build("tested", program, tree, Path(directory) / "project")
        if "typescript" in kinds:
            install_typescript(build)
        run = Run(Site(server, 0, program, program.parent / "examples/bystander", tree), DelayingProxy(server, ROUND_TRIP), build)
        for number, case in enumerate(cases):
            dead_ct, unstarted_ct = run.measure(case, Path(directory) / f"case_{number}")
            verdict = ", FAILED" if unstarted_ct > case.shard_ct else ""
            print(f"{case}: {dead_ct} dead letters, of which {unstarted_ct} had not started{verdict}")
            has_failed |= bool(verdict)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
