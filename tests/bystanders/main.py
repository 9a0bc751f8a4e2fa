"""Injects one fault at a time beside three healthy workers, and reports what it costs their jobs.

VTQ is the program (default: target/debug/vtq).
"""

import argparse
from dataclasses import dataclass
from pathlib import Path

import stage
from faults import FAULTS, KINDS
from fleet import LEASE, QUEUES, Fleet, Site
from harness import Unfinished, copy_of, judge_all, log_directory, matches
from tally import Cost

ROW = "{:<18} {:>6} {:<7} {:>10} {:>8} {:>4} {:>12}  {}"
CONNECTIONS_PER_CASE = 40


@dataclass(frozen=True)
class Case:
    fault: str
    leases: float
    kind: str


@dataclass(frozen=True)
class Run:
    site: Site
    directory: Path
    rounds: int

    def measure(self, case: Case, number: int) -> Cost:
        directory = self.directory / f"{case.fault}.{case.leases}.{case.kind}.{number}"
        with copy_of("drill", self.site.server.url("postgres")) as database, Fleet(self.site, case.kind, database, directory) as fleet:
            FAULTS[case.fault].inject(fleet, case.leases * LEASE)
            fleet.drain()
            return fleet.tally.cost(fleet.starts(), fleet.dead_letters())

    def judge(self, case: Case) -> tuple[str, bool]:
        """Returns the case's row, and whether it has passed. A busy machine can cause a long wait, but no other harm."""
        for number in range(1, max(self.rounds, 1) + 1):
            try:
                cost = self.measure(case, number)
            except Unfinished as error:
                return ROW.format(case.fault, case.leases, case.kind, "", "", "", "", f"FAILED: {error}"), False
            is_harmed = cost.repeated + cost.dead > 0
            has_passed = not is_harmed and cost.longest_wait <= FAULTS[case.fault].wait_limit
            if has_passed or is_harmed:
                break
        verdict = ("ok" if has_passed else "FAILED") + (f" in round {number}" if number > 1 else "")
        figures = (cost.bystanders, cost.repeated, cost.dead, f"{cost.longest_wait:.1f} s")
        return ROW.format(case.fault, case.leases, case.kind, *figures, verdict), has_passed


def parse_arguments() -> argparse.Namespace:
    rust_worker = Path(stage.VTQ).parent / "examples/bystander"
    parser = argparse.ArgumentParser(prog="tests/bystanders/run", description=__doc__)
    parser.add_argument("--fault", nargs="+", default=["*"], metavar="GLOB", help=", ".join(FAULTS))
    parser.add_argument("--worker", nargs="+", default=KINDS, choices=KINDS)
    parser.add_argument("--leases", nargs="+", type=float, help=f"other durations, as multiples of {LEASE} s")
    parser.add_argument("--parallel", type=int, default=12, help="the number of concurrent cases (default: 12)")
    parser.add_argument("--rounds", type=int, default=3, help="how often to try a case with a long wait (default: 3)")
    parser.add_argument("--rust-worker", type=Path, default=rust_worker, help="a build of tests/examples/bystander.rs")
    parser.add_argument("--tree", type=Path, default=Path(__file__).parents[2], help="the Python package's checkout")
    arguments = parser.parse_args()
    arguments.cases = [
        Case(name, leases, kind)
        for name, fault in FAULTS.items()
        for leases in arguments.leases or fault.leases
        for kind in fault.kinds
        if kind in arguments.worker and matches(name, arguments.fault)
    ]
    if not arguments.cases:
        parser.error("no fault and worker match: --help lists them")
    if "rust" in arguments.worker and not arguments.rust_worker.exists():
        parser.error(f"{arguments.rust_worker} is missing: run `cargo build --features all-tests --examples`")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    connections = CONNECTIONS_PER_CASE * arguments.parallel
    with log_directory("bystanders") as directory, stage.database(connections) as server, server.pooler() as port:
        for queue in QUEUES:
            stage.ask(f"SELECT vtq.create_queue('{queue}', jsonb_build_object('visibility_timeout', {LEASE}))")
        site = Site(server, port, Path(stage.VTQ).resolve(), arguments.rust_worker.resolve(), arguments.tree.resolve())
        print(ROW.format("fault", "leases", "worker", "bystanders", "repeated", "dead", "longest wait", ""))
        judge_all(Run(site, directory, arguments.rounds).judge, arguments.cases, arguments.parallel)


if __name__ == "__main__":
    main()
