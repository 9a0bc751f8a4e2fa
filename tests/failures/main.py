"""Runs workers against a service that limits its rate, flaps, restarts, hangs, and returns realistic errors.

VTQ is the program (default: target/debug/vtq).
"""

import argparse
import os
import random
from dataclasses import dataclass
from pathlib import Path

import incidents
import stage
import trouble
from applications import Build
from callers import ALL_CALLERS, MAIN_CALLERS, Callers
from deployment import Deployment, Site
from errors import RATE_LIMITED
from harness import Unfinished, copy_of, judge_all, log_directory, matches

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
        with copy_of("drill", self.site.server.url("postgres")) as database:
            return self.play(case, database)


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
        if matches(scenario, arguments.scenario) and matches(caller, arguments.worker)
    ]
    if not arguments.cases:
        parser.error("no scenario and worker match: --help lists them")
    if not arguments.messages.is_file():
        parser.error(f"{arguments.messages} is not a file")
    if any(case.caller == "rust" for case in arguments.cases) and not arguments.rust_worker.exists():
        parser.error(f"{arguments.rust_worker} is missing: run `cargo build --features all-tests --example hooks`")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    with log_directory("failures") as directory:
        build = Build("tested", Path(stage.VTQ).resolve(), arguments.tree.resolve(), directory / "project")
        callers = Callers(build, arguments.rust_worker.resolve())
        if any(case.caller == "typescript" for case in arguments.cases):
            callers.install_typescript()
        print(f"{stage.vtq('--version').strip()}, seed {arguments.seed}")
        with stage.database(CONNECTIONS_PER_CASE * arguments.parallel) as server:
            site = Site(server, callers, arguments.seed, arguments.messages.resolve())
            print(ROW.format("scenario", "worker", "jobs", "delivered", "dead", "requests", "429s", ""))
            judge_all(Run(site, directory).judge, arguments.cases, arguments.parallel)


if __name__ == "__main__":
    main()
