"""Runs the cases of tests/steps/released.json on the previous release's workers, alone and in turns with the work tree's.

VTQ_PREVIOUS is the program of that release, and VTQ is that of the work tree (default: target/debug/vtq).
"""

import argparse
import itertools
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import psycopg
import releases
import stage
from applications import Build

CASES = json.loads((releases.ROOT / "tests/steps/released.json").read_text())
INTERPRETERS = ("clients/python/tests/step_programs.py", "clients/typescript/test/step-programs.js")
PYTHON = "import step_programs, vtq; app = vtq.App(); step_programs.define(app); app.run(once=True)"
JAVASCRIPT = """
import { App } from 'vtq-postgres';
import { defineProgram } from './step-programs.js';
const app = new App();
defineProgram(app);
await app.run({ once: true });
"""
WORKERS = {"python": [sys.executable, "-c", PYTHON], "typescript": ["node", "--input-type=module", "-e", JAVASCRIPT]}
ENDING = """
SELECT r.result, d.headers #>> '{vtq_dead_letter,error_class}'
FROM vtq.results('conformance', ARRAY[%s::bigint]) AS r LEFT JOIN vtq.conformance_dlq AS d USING (msg_id)
"""
MAX_TURNS = 20
# The builds whose workers take turns on one queue.
FLEETS = [["previous"], ["previous", "current"], ["current", "previous"]]


def install(name: str, program: str, tree: Path, directory: Path) -> Build:
    build = Build(name, Path(program).resolve(), tree, directory / name)
    build.install_package()
    for interpreter in INTERPRETERS:
        shutil.copy(releases.ROOT / interpreter, build.project)
    return build


def send(db: psycopg.Connection, case: dict, log: Path) -> int:
    log.write_text("")
    description = {
        "queue": "conformance",
        "kind": "program",
        "payload": {"body": case["body"], "log": str(log)},
        "keep_result": True,
        "max_attempts": case["max_attempts"],
        # The worker of the next turn gets the retry.
        "backoff": {"kind": "fixed", "base": 250},
    }
    (msg_id,) = db.execute("SELECT msg_id FROM vtq.enqueue(%s::jsonb)", [json.dumps(description)]).fetchone()
    for name in case.get("signals", ()):
        db.execute("SELECT vtq.signal('conformance', %s, %s)", [msg_id, name])
    return msg_id


def take_turns(db: psycopg.Connection, builds: list[Build], language: str) -> None:
    for build in itertools.islice(itertools.cycle(builds), MAX_TURNS):
        if not db.execute("SELECT vtq.run_now('conformance', msg_id) FROM vtq.conformance").fetchall():
            return
        environment = os.environ | build.environment()
        ran = subprocess.run(WORKERS[language], cwd=build.project, env=environment, capture_output=True, check=False)
        if ran.returncode:
            raise SystemExit(ran.stderr.decode())
    raise SystemExit(f"jobs are still queued after {MAX_TURNS} turns")


def differences(builds: list[Build], language: str, directory: Path) -> list[str]:
    """Runs all cases in the database of DATABASE_URL."""
    found = []
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as db:
        db.execute("SELECT vtq.create_queue('conformance')")
        logs = [directory / f"{number}.log" for number in range(len(CASES))]
        ids = [send(db, case, log) for case, log in zip(CASES, logs, strict=True)]
        take_turns(db, builds, language)
        for case, log, msg_id in zip(CASES, logs, ids, strict=True):
            trace, error = db.execute(ENDING, [msg_id]).fetchone()
            calls = {name: log.read_text().splitlines().count(name) for name in case["calls"]}
            if (error, trace, calls) != (case.get("error"), case.get("trace"), case["calls"]):
                found.append(f"{case['name']}: {trace or error}, {calls}")
    return found


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/comparison/run steps", description=__doc__)
    parser.parse_args()
    if "VTQ_PREVIOUS" not in os.environ:
        parser.error(f"set VTQ_PREVIOUS to the program of {releases.RELEASE}")
    has_failed = False
    with tempfile.TemporaryDirectory() as folder, stage.database() as server:
        directory = Path(folder)
        releases.extract(directory / "source")
        installed = {
            "previous": install("previous", os.environ["VTQ_PREVIOUS"], directory / "source", directory),
            "current": install("current", stage.VTQ, releases.ROOT, directory),
        }
        for number, (fleet, language) in enumerate(itertools.product(FLEETS, WORKERS)):
            builds = [installed[name] for name in fleet]
            server.new_database(f"fleet_{number}", installed["current" if "current" in fleet else fleet[0]].program)
            found = differences(builds, language, directory)
            print(f"{language} on {', '.join(fleet)}:", *found or ["ok"], sep="\n  ")
            has_failed |= bool(found)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
