"""Runs ordinary applications through faults, on the previous release and on the work tree, and fails if the work tree is worse.

VTQ_PREVIOUS is the program of that release, and VTQ is that of the work tree (default: target/debug/vtq).
Each runs with its own packages.
"""

import argparse
import itertools
import os
import shutil
import signal
import sys
import tempfile
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from fnmatch import fnmatch
from pathlib import Path

import releases
import stage
import table
from applications import APPLICATIONS, Application, Build
from releases import RELEASE
from scenarios import SCENARIOS, play
from trial import Trial, Unfinished, interrupted
from verdict import Counts, failures, regressions

# Processes race for ports and jobs, so a case is worse only if each of this many trials is worse than each of the release's.
ROUNDS = 3

Case = tuple[Application, str]


@dataclass
class Comparison:
    server: stage.Server
    previous: Build
    current: Build
    directory: Path

    def prepare(self) -> None:
        """Installs each build, and creates its template database."""
        for build in (self.previous, self.current):
            build.install()
            self.server.new_database(build.name, build.program)
            stage.ask("SELECT vtq.create_queue('default')")
        os.environ["DATABASE_URL"] = self.server.url("postgres")

    def measure(self, case: Case, build: Build, number: int) -> Counts:
        application, scenario = case
        database = f"trial_{uuid.uuid4().hex}"
        stage.ask(f"CREATE DATABASE {database} TEMPLATE {build.name}")
        directory = self.directory / f"{application.name}.{scenario}.{build.name}.{number}"
        try:
            with closing(Trial(application, build, self.server.url(database), directory)) as trial:
                try:
                    play(scenario, trial)
                except Unfinished as error:
                    return trial.count(str(error))
                return trial.count()
        finally:
            stage.ask(f"DROP DATABASE {database} WITH (FORCE)")

    def compare(self, case: Case) -> tuple[str, list[str]]:
        """Returns the case's row of the table, and its problems."""
        application, scenario = case
        previous: list[Counts] = []
        current: list[Counts] = []
        for number in range(1, ROUNDS + 1):
            previous.append(self.measure(case, self.previous, number))
            current.append(self.measure(case, self.current, number))
            if problems := list(failures(current[-1])):
                pair = (previous[-1], current[-1])
                break
            pair = min(itertools.product(previous, current), key=lambda each: any(regressions(application, *each)))
            problems = list(regressions(application, *pair))
            if not problems:
                break
        row = f"{table.row(application.name, scenario, *pair)}  {'FAILED' if problems else 'ok'}"
        if number > 1:
            row += f" in round {number}"
        if pair[0].error:
            row += f" (on {RELEASE}: {pair[0].error})"
        return row, [f"{application.name}, {scenario}: {problem}" for problem in problems]

    def compare_all(self, cases: list[Case], parallel: int) -> list[str]:
        """Prints the table, and returns the problems."""
        print(f"Each cell is {RELEASE}/work tree.\n{table.heading()}")
        problems = []
        with ThreadPoolExecutor(parallel) as pool:
            try:
                for row, found in pool.map(self.compare, cases):
                    print(row)
                    problems += found
            finally:
                interrupted.set()
        return problems


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/comparison/run", description=__doc__)
    names = ", ".join(application.name for application in APPLICATIONS)
    parser.add_argument("--application", nargs="+", default=["*"], metavar="GLOB", help=names)
    parser.add_argument("--scenario", nargs="+", default=["*"], metavar="GLOB", help=", ".join(SCENARIOS))
    parser.add_argument("--parallel", type=int, default=8, help="the number of concurrent trials (default: 8)")
    arguments = parser.parse_args()
    arguments.cases = [
        (application, scenario)
        for application, scenario in itertools.product(APPLICATIONS, SCENARIOS)
        if any(fnmatch(application.name, pattern) for pattern in arguments.application)
        and any(fnmatch(scenario, pattern) for pattern in arguments.scenario)
    ]
    if not arguments.cases:
        parser.error("no application and scenario match: --help lists them")
    if "VTQ_PREVIOUS" not in os.environ:
        parser.error(f"set VTQ_PREVIOUS to the program of {RELEASE}, or run `bash .ci/run comparison`, which builds it")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    # The server must also stop when the gate ends this program.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    directory = Path(tempfile.mkdtemp(prefix="vtq-comparison-"))
    source = directory / "source"
    releases.extract(source)
    previous = Build("previous", Path(os.environ["VTQ_PREVIOUS"]).resolve(), source, directory / "previous")
    current = Build("current", Path(stage.VTQ).resolve(), releases.ROOT, directory / "current")
    with stage.database() as server:
        comparison = Comparison(server, previous, current, directory)
        comparison.prepare()
        problems = comparison.compare_all(arguments.cases, arguments.parallel)
    if problems:
        print("", *problems, f"The logs and the events are in {directory}", sep="\n")
        return 1
    shutil.rmtree(directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())
