"""Runs ordinary applications through faults, on the previous release and on the work tree, and fails if the work tree is worse.

VTQ_PREVIOUS is the program of that release, and VTQ is that of the work tree (default: target/debug/vtq).
Each runs with its own packages.
"""

import argparse
import itertools
import os
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import releases
import stage
import table
from applications import APPLICATIONS, Application, Build
from harness import Unfinished, copy_of, judge_all, log_directory, matches
from releases import RELEASE
from rounds import Rounds
from scenarios import SCENARIOS, play
from trial import Trial
from verdict import Counts, failures, regressions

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
        directory = self.directory / f"{application.name}.{scenario}.{build.name}.{number}"
        with (
            copy_of(build.name, self.server.url("postgres")) as database,
            closing(Trial(application, build, self.server.url(database), directory)) as trial,
        ):
            try:
                play(scenario, trial)
            except Unfinished as error:
                return trial.count(str(error))
            return trial.count()

    def compare(self, case: Case) -> tuple[str, bool]:
        """Returns the case's row of the table, and whether it has passed."""
        application, scenario = case
        rounds = Rounds(
            partial(self.measure, case, self.previous),
            partial(self.measure, case, self.current),
            has_failed=lambda now: any(failures(now)),
            is_worse=lambda before, now: any(regressions(application, before, now)),
        )
        wrong = rounds.run()
        before, now = rounds.previous[-1], wrong or rounds.current[-1]
        remarks = [*failures(now), *regressions(application, before, now)] if wrong else []
        if skipped := next((failure for each in rounds.previous for failure in failures(each)), None):
            remarks.append(f"starts and imports are not compared, because on {RELEASE}: {skipped}")
        row = f"{table.row(application.name, scenario, before, now)}  {'FAILED' if wrong else 'ok'} in {rounds.summary()}"
        return "\n    ".join([row, *remarks]), not wrong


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
        if matches(application.name, arguments.application) and matches(scenario, arguments.scenario)
    ]
    if not arguments.cases:
        parser.error("no application and scenario match: --help lists them")
    if "VTQ_PREVIOUS" not in os.environ:
        parser.error(f"set VTQ_PREVIOUS to the program of {RELEASE}, or run `bash .ci/run comparison`, which builds it")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    with log_directory("comparison") as directory, stage.database() as server:
        source = directory / "source"
        releases.extract(source)
        previous = Build("previous", Path(os.environ["VTQ_PREVIOUS"]).resolve(), source, directory / "previous")
        current = Build("current", Path(stage.VTQ).resolve(), releases.ROOT, directory / "current")
        comparison = Comparison(server, previous, current, directory)
        comparison.prepare()
        print(f"{len(arguments.cases)} of {len(APPLICATIONS) * len(SCENARIOS)} cases. Each cell is {RELEASE}/work tree.\n{table.heading()}")
        judge_all(comparison.compare, arguments.cases, arguments.parallel)


if __name__ == "__main__":
    main()
