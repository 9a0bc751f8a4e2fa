"""Runs the cases of tests/steps/released.json on the packages of earlier releases.

Usage: steps.py DIRECTORY/vtq-RELEASE... It runs each fleet that needs only these releases' programs.
VTQ is the program of the work tree.
"""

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
FLEETS = [
    ["0.6.0"],
    ["0.6.0", "current"],
    ["current", "0.6.0"],
    ["0.5.0"],
    ["0.5.0", "current"],
    ["current", "0.5.0"],
    ["0.4.0"],
    ["0.4.0", "current"],
    ["current", "0.4.0"],
    ["0.3.0", "current"],
    ["current", "0.3.0"],
    ["current", "0.2.0", "0.4.0", "0.3.0"],
    ["0.4.0", "0.2.0", "current", "0.3.0"],
    ["0.2.0", "current", "0.3.0", "0.4.0"],
    ["0.5.0", "0.2.0", "current", "0.3.0", "0.4.0"],
    ["0.6.0", "0.2.0", "current", "0.3.0", "0.5.0", "0.4.0"],
]


def install(name: str, program: str, directory: Path) -> Build:
    tree = directory / f"source-{name}" if name in releases.RELEASES else releases.ROOT
    if name in releases.RELEASES:
        releases.extract(name, tree)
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
            # Release 0.2.0 saves no failure, so its handlers can take other branches.
            is_exact = all(build.name != "0.2.0" for build in builds)
            if error != case.get("error") or is_exact and (trace, calls) != (case.get("trace"), case["calls"]):
                found.append(f"{case['name']}: {trace or error}, {calls}")
    return found


def main() -> int:
    programs = {Path(program).name.removeprefix("vtq-"): program for program in sys.argv[1:]}
    if not programs or not programs.keys() <= set().union(*FLEETS):
        raise SystemExit(__doc__)
    programs["current"] = stage.VTQ
    fleets = [fleet for fleet in FLEETS if programs.keys() >= set(fleet)]
    has_failed = False
    with tempfile.TemporaryDirectory() as folder, stage.database() as server:
        installed = {name: install(name, program, Path(folder)) for name, program in programs.items()}
        for number, (fleet, language) in enumerate(itertools.product(fleets, WORKERS)):
            builds = [installed[name] for name in fleet]
            server.new_database(f"fleet_{number}", installed["current" if "current" in fleet else fleet[0]].program)
            found = differences(builds, language, Path(folder))
            print(f"{language} on {', '.join(fleet)}:", *found or ["ok"], sep="\n  ")
            has_failed |= bool(found)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
