"""Runs workers against a service that limits its rate, flaps, restarts, hangs, and returns realistic errors.

VTQ is the program (default: target/debug/vtq).
"""

import argparse
import os
import random
import shutil
import signal
import sys
import tempfile
import uuid
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from fnmatch import fnmatch
from pathlib import Path

import incidents
import psycopg
import stage
import trouble
from applications import Build
from callers import ALL_CALLERS, MAIN_CALLERS, Callers
from deployment import Deployment, Site
from errors import RATE_LIMITED
from fleet import Unfinished, interrupted

ROOT = Path(__file__).resolve().parents[2]
SAMPLE = ROOT / "crates/vtq-cli/src/cmd/demo/sample.ndjson"
ROW = "{:<20} {:<12} {:>5} {:>10} {:>5} {:>9} {:>5}  {}"
CONNECTIONS_PER_CASE = 25
# The first seven cases mostly wait, for up to 20 minutes. The others run beside them, ten at a time.
PARALLEL = 17

# Each scenario, and the workers that run it. The longest come first.
SCENARIOS = {
    "long-outage": (trouble.long_outage, MAIN_CALLERS),
    "long-outage-busy": (trouble.long_outage_busy, ("url",)),
    "throttled-backlog": (trouble.throttled_backlog, ("url",)),
    "expired-token": (incidents.expired_token, MAIN_CALLERS),
    "webhooks": (trouble.webhooks, ("url",)),
    "many-errors": (incidents.many_errors, ALL_CALLERS),
    "flap": (trouble.flap, MAIN_CALLERS),
    "restart": (trouble.restart, MAIN_CALLERS),
    "retry-after-seconds": (trouble.retry_after_seconds, MAIN_CALLERS),
    "retry-after-date": (trouble.retry_after_date, MAIN_CALLERS),
    "hang": (trouble.hang, MAIN_CALLERS),
}


@dataclass(frozen=True)
class Case:
    scenario: str
    caller: str


@dataclass(frozen=True)
class Run:
    site: Site
    directory: Path

    def play(self, case: Case, database: str) -> tuple[str, bool]:
        scenario, _ = SCENARIOS[case.scenario]
        directory = self.directory / f"{case.scenario}.{case.caller}"
        with Deployment(self.site, case.caller, database, directory) as deployment:
            try:
                scenario(deployment)
            except Unfinished as error:
                deployment.faults.append(str(error))
            answers = deployment.service.answers()
            jobs = (deployment.sent.total(), deployment.count("hooks_archive"), deployment.count("hooks_dlq"))
        verdict = "".join(["FAILED", *(f"\n    {fault}" for fault in deployment.faults)]) if deployment.faults else "ok"
        row = ROW.format(case.scenario, case.caller, *jobs, answers.total(), answers[RATE_LIMITED], verdict)
        return row, not deployment.faults

    def judge(self, case: Case) -> tuple[str, bool]:
        """Returns the case's row, and whether it has passed."""
        database = f"case_{uuid.uuid4().hex}"
        with psycopg.connect(self.site.server.url("postgres"), autocommit=True) as admin:
            admin.execute(f"CREATE DATABASE {database} TEMPLATE drill")
            try:
                return self.play(case, database)
            finally:
                admin.execute(f"DROP DATABASE {database} WITH (FORCE)")

    def judge_all(self, cases: list[Case], parallel: int) -> int:
        """Prints the table, and returns the number of failed cases."""
        print(ROW.format("scenario", "worker", "jobs", "delivered", "dead", "requests", "429s", ""))
        failed_ct = 0
        with ThreadPoolExecutor(parallel) as pool:
            try:
                for row, has_passed in pool.map(self.judge, cases):
                    print(row)
                    failed_ct += not has_passed
            finally:
                interrupted.set()
                pool.shutdown(cancel_futures=True)
        return failed_ct


def parse_arguments() -> argparse.Namespace:
    rust_worker = Path(stage.VTQ).parent / "examples/hooks"
    messages = os.environ.get("FAILURES_MESSAGES", SAMPLE)
    parser = argparse.ArgumentParser(prog="tests/failures/run", description=__doc__)
    parser.add_argument("--scenario", nargs="+", default=["*"], metavar="GLOB", help=", ".join(SCENARIOS))
    parser.add_argument("--worker", nargs="+", default=["*"], metavar="GLOB", help=", ".join(ALL_CALLERS))
    parser.add_argument("--messages", type=Path, default=messages, help="an NDJSON file for the scenario webhooks")
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000), help="the seed of an earlier run")
    parser.add_argument("--parallel", type=int, default=PARALLEL, help=f"concurrent cases (default: {PARALLEL})")
    parser.add_argument("--rust-worker", type=Path, default=rust_worker, help="a build of tests/examples/hooks.rs")
    parser.add_argument("--tree", type=Path, default=ROOT, help="the checkout of the Python and TypeScript packages")
    arguments = parser.parse_args()
    arguments.cases = [
        Case(scenario, caller)
        for scenario, (_, callers) in SCENARIOS.items()
        for caller in callers
        if any(fnmatch(scenario, pattern) for pattern in arguments.scenario)
        and any(fnmatch(caller, pattern) for pattern in arguments.worker)
    ]
    if not arguments.cases:
        parser.error("no scenario and worker match: --help lists them")
    if not arguments.messages.is_file():
        parser.error(f"{arguments.messages} is not a file")
    if any(case.caller == "rust" for case in arguments.cases) and not arguments.rust_worker.exists():
        parser.error(f"{arguments.rust_worker} is missing: run `cargo build --features all-tests --example hooks`")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    # The server must also stop when the gate ends this program.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    directory = Path(tempfile.mkdtemp(prefix="vtq-failures-"))
    build = Build("tested", Path(stage.VTQ).resolve(), arguments.tree.resolve(), directory / "project")
    callers = Callers(build, arguments.rust_worker.resolve())
    if any(case.caller == "typescript" for case in arguments.cases):
        callers.install_typescript()
    print(f"{stage.vtq('--version').strip()}, seed {arguments.seed}")
    with stage.database(CONNECTIONS_PER_CASE * arguments.parallel) as server:
        site = Site(server, callers, arguments.seed, arguments.messages.resolve())
        failed_ct = Run(site, directory).judge_all(arguments.cases, arguments.parallel)
    if failed_ct:
        print(f"{failed_ct} of {len(arguments.cases)} cases failed. The logs are in {directory}")
        return 1
    shutil.rmtree(directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())
