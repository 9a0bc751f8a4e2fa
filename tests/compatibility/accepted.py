"""Compares the failures of a check with the list of accepted differences."""

import tomllib
from dataclasses import dataclass, field
from pathlib import Path

LIST = Path(__file__).with_name("accepted.toml")


@dataclass
class Report:
    """The result of one check."""

    passed: int = 0
    # The output of each failure, by its name.
    failures: dict[str, str] = field(default_factory=dict)


@dataclass
class Difference:
    """An entry of the list."""

    reason: str
    language: str
    failures: list[str]
    output: str
    is_race: bool = False


def load() -> list[Difference]:
    return [Difference(**entry) for entry in tomllib.loads(LIST.read_text()).get("difference", [])]


def problems(differences: list[Difference], language: str, report: Report) -> list[str]:
    """Describes each failure that is not listed, and each listed one that did not occur."""
    applicable = [one for one in differences if one.language == language]
    listed = {name: one.output for one in applicable for name in one.failures}
    found = [] if report.passed else ["nothing passed"]
    for name, output in report.failures.items():
        if name not in listed:
            found.append(f"not in {LIST.name}: {name}\n{output}")
        elif listed[name] not in output:
            found.append(f"fails without the output `{listed[name]}` that {LIST.name} expects: {name}\n{output}")
    certain = [name for one in applicable if not one.is_race for name in one.failures]
    found += [
        f"no longer fails, so remove it from {LIST.name}: {name}" for name in certain if name not in report.failures
    ]
    return [f"{language}: {problem}" for problem in found]
