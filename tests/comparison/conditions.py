"""Runs a worker under combinations of conditions, on the previous release and on the work tree, and fails if that is worse.

VTQ_PREVIOUS is the program of that release, and VTQ is that of the work tree (default: target/debug/vtq).
"""

import argparse
import itertools
import os
import shutil
import signal
import sys
import tempfile
import uuid
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from fnmatch import fnmatch
from pathlib import Path

import psycopg
import stage
from delay import DelayingProxy
from trial import interrupted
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
# A kill interrupts a varying number of jobs. Of two equal builds, one is always the worse in at most 1 of 3,432 comparisons.
ROUNDS = 7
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
        database = f"trial_{uuid.uuid4().hex}"
        directory = self.directory / f"{name_of(case)}.{'+'.join(builds)}.{number}"
        programs = [self.programs[build] for build in builds]
        stage.ask(f"CREATE DATABASE {database} TEMPLATE {builds[-1]}")
        try:
            with psycopg.connect(self.urls["owner"](database), autocommit=True) as db:
                return Workload(case, programs, db, self.urls[case.access](database), directory).run()
        finally:
            stage.ask(f"DROP DATABASE {database} WITH (FORCE)")

    def compare(self, case: Conditions) -> tuple[str, list[str]]:
        """Returns the case's row of the table, which shows its last round, and its problems."""
        previous: list[Outcome] = []
        current: list[Outcome] = []
        for number in range(1, ROUNDS + 1):
            previous.append(self.measure(case, ["previous"], number))
            current.append(self.measure(case, ["current"], number))
            problems = current[-1].failures or list(regressions(previous, current))
            if current[-1].failures or not problems:
                break
        if KILLS[case.fault]:
            mixed = self.measure(case, ["previous", "current"], 1)
            problems = [*problems, *(f"with workers of both builds, {failure}" for failure in mixed.failures)]
        cells = [f"{getattr(previous[-1], name)}/{getattr(current[-1], name)}" for name in (*COMPARED, "seconds")]
        remarks = [*problems, *(f"(the release: {failure})" for failure in previous[-1].failures)]
        return line([*case, *cells, number, *remarks]), problems


def regressions(previous: list[Outcome], current: list[Outcome]) -> Iterator[str]:
    for name in COMPARED:
        before, now = ([getattr(outcome, name) for outcome in outcomes] for outcomes in (previous, current))
        if min(now) > max(before):
            yield f"{name}: {now} instead of {before}"


def compare_all(comparison: Comparison, cases: list[Conditions], parallel: int) -> int:
    """Prints the table, and returns the number of failed cases."""
    print(f"Each count is release/work tree.\n{line([*VALUES, *COMPARED, 'seconds', 'rounds'])}")
    failed = 0
    with ThreadPoolExecutor(parallel) as pool:
        try:
            for row, problems in pool.map(comparison.compare, cases):
                print(row)
                failed += bool(problems)
        finally:
            interrupted.set()
    return failed


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/comparison/run conditions", description=__doc__)
    parser.add_argument("pattern", nargs="?", default="*", help="a glob for a row's conditions, such as '1.5.*.80ms.*'")
    parser.add_argument("--parallel", type=int, default=8, help="the number of concurrent trials (default: 8)")
    arguments = parser.parse_args()
    cases = [case for case in covering_cases() if fnmatch(name_of(case), arguments.pattern)]
    if not cases or "VTQ_PREVIOUS" not in os.environ:
        parser.error("set VTQ_PREVIOUS" if cases else f"no case matches {arguments.pattern}")
    # The server must also stop when the gate ends this program.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    programs = {"previous": Path(os.environ["VTQ_PREVIOUS"]).resolve(), "current": Path(stage.VTQ).resolve()}
    directory = Path(tempfile.mkdtemp(prefix="vtq-conditions-"))
    with stage.database() as server, server.pooler() as pooler_port:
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
        failed = compare_all(Comparison(programs, urls, directory), cases, arguments.parallel)
    if failed:
        print(f"{failed} of {len(cases)} cases failed. The logs are in {directory}")
        return 1
    shutil.rmtree(directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())
