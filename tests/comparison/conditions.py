"""Runs a worker under combinations of conditions, on the previous release and on the work tree, and fails if that is worse.

VTQ_PREVIOUS is the program of that release, and VTQ is that of the work tree (default: target/debug/vtq).
"""

import argparse
import itertools
import math
import os
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from fnmatch import fnmatch
from functools import partial
from pathlib import Path

import psycopg
import stage
from delay import DelayingProxy
from harness import copy_of, judge_all, log_directory
from rounds import Rounds
from workload import JOBS, KILLS, Conditions, Outcome, Workload

ROUND_TRIPS = {"20ms": 0.02, "80ms": 0.08}
VALUES = {
    "workers": (1, 3),
    "attempts": (1, 2, 5),
    "jobs": JOBS,
    "load": ("stream", "backlog"),
    "limit": ("none", "groups", "exclusive", "rate"),
    "fault": KILLS,
    "access": ("owner", "restricted", "pooler", *ROUND_TRIPS),
    "trouble": ("none", "snapshot", "flapping"),
}
COMPARED = ("dead", "repeated")


def covering_cases() -> Iterator[Conditions]:
    """Yields cases until every combination of three values is in one."""
    cases = itertools.starmap(Conditions, itertools.product(*VALUES.values()))
    triples = {case: set(itertools.combinations(enumerate(case), 3)) for case in cases}
    missing = set().union(*triples.values())
    while missing:
        best = max(triples, key=lambda case: len(triples[case] & missing))
        missing.difference_update(triples[best])
        yield best


def name_of(case: Conditions) -> str:
    return ".".join(map(str, case))


def line(cells: Iterable[object]) -> str:
    return " ".join(str(cell).ljust(10) for cell in cells).rstrip()


@dataclass
class Comparison:
    # Each build has a template database of its name.
    programs: dict[str, Path]
    urls: dict[str, Callable[[str], str]]
    directory: Path

    def measure(self, case: Conditions, builds: list[str], number: int) -> Outcome:
        """Runs workers of these builds, on the schema of the last one."""
        directory = self.directory / f"{name_of(case)}.{'+'.join(builds)}.{number}"
        programs = [self.programs[build] for build in builds]
        with (
            copy_of(builds[-1], self.urls["owner"]("postgres")) as database,
            psycopg.connect(self.urls["owner"](database), autocommit=True) as db,
        ):
            return Workload(case, programs, db, self.urls[case.access](database), directory).run()

    def compare(self, case: Conditions) -> tuple[str, bool]:
        """Returns the case's row of the table, and whether it has passed."""
        rounds = Rounds(
            partial(self.measure, case, ["previous"]),
            partial(self.measure, case, ["current"]),
            has_failed=lambda now: now.failures,
            is_worse=lambda before, now: any(regressions(before, now)),
        )
        wrong = rounds.run()
        before, now = rounds.previous[-1], wrong or rounds.current[-1]
        problems = [*now.failures, *regressions(before, now)] if wrong else []
        if KILLS[case.fault]:
            mixed = self.measure(case, ["previous", "current"], 1)
            problems += [f"with workers of both builds, {failure}" for failure in mixed.failures]
        cells = [f"{getattr(before, name)}/{getattr(now, name)}" for name in (*COMPARED, "seconds")]
        remarks = [*problems, *(f"(the release: {failure})" for failure in before.failures)]
        return line([*case, *cells, "FAILED" if problems else "ok", rounds.summary(), *remarks]), not problems


def regressions(before: Outcome, now: Outcome) -> Iterator[str]:
    for name in COMPARED:
        if getattr(now, name) > getattr(before, name):
            yield f"{name}: {getattr(now, name)} instead of {getattr(before, name)}"


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/comparison/run conditions", description=__doc__)
    parser.add_argument("pattern", nargs="?", default="*", help="a glob for a row's conditions, such as '1.5.*.80ms.*'")
    parser.add_argument("--parallel", type=int, default=8, help="the number of concurrent trials (default: 8)")
    arguments = parser.parse_args()
    cases = [case for case in covering_cases() if fnmatch(name_of(case), arguments.pattern)]
    if not cases or "VTQ_PREVIOUS" not in os.environ:
        parser.error("set VTQ_PREVIOUS" if cases else f"no case matches {arguments.pattern}")
    programs = {"previous": Path(os.environ["VTQ_PREVIOUS"]).resolve(), "current": Path(stage.VTQ).resolve()}
    with log_directory("conditions") as directory, stage.database() as server, server.pooler() as pooler_port:
        stage.ask("CREATE ROLE worker LOGIN")
        for build, program in programs.items():
            server.new_database(build, program)
            stage.ask("SELECT vtq.grant('orders', 'worker', 'work')")
        os.environ["DATABASE_URL"] = server.url("postgres")
        urls = {
            "owner": server.url,
            "restricted": lambda database: server.url(database).replace("user=postgres", "user=worker"),
            "pooler": lambda database: server.url(database, pooler_port),
            **{name: DelayingProxy(server, seconds).url for name, seconds in ROUND_TRIPS.items()},
        }
        total = math.prod(map(len, VALUES.values()))
        print(f"{len(cases)} of {total} combinations. Only those with a kill also run with workers of both builds.")
        print(f"Each count is release/work tree.\n{line([*VALUES, *COMPARED, 'seconds'])}")
        judge_all(Comparison(programs, urls, directory).compare, cases, arguments.parallel)


if __name__ == "__main__":
    main()
