"""Formats the results. Each cell has the value of the previous release, and then that of the work tree."""

from collections.abc import Callable, Iterable

from verdict import Counts

COLUMNS: dict[str, Callable[[Counts], int]] = {
    "good dead": lambda counts: counts.good_dead,
    "bad dead": lambda counts: counts.bad_dead,
    "completed": lambda counts: counts.completed,
    "all starts": lambda counts: sum(map(sum, counts.starts.values())),
    "most starts": lambda counts: max(map(max, counts.starts.values()), default=0),
    "imports": lambda counts: counts.imports,
    "flushed": lambda counts: counts.flushed,
    "closed ports": lambda counts: counts.closed_ports,
}


def heading() -> str:
    return line("application", "scenario", COLUMNS)


def row(application: str, scenario: str, previous: Counts, current: Counts) -> str:
    return line(application, scenario, (f"{value(previous)}/{value(current)}" for value in COLUMNS.values()))


def line(application: str, scenario: str, cells: Iterable[str]) -> str:
    aligned = (cell.rjust(len(name)) for name, cell in zip(COLUMNS, cells, strict=True))
    return "  ".join([application.ljust(24), scenario.ljust(23), *aligned])
