#!/usr/bin/env python3
"""Checks that programs written for the previous release work with the work tree.

It fails for a difference that accepted.toml does not list, and for a listed one that no longer occurs.
VTQ is the program to test (default: target/debug/vtq). Downloads and builds are kept in the directory VTQ_CLIENTS.
"""

import argparse
import contextlib
import sys
import time

# The work tree must stay unchanged.
sys.dont_write_bytecode = True

import accepted
import adapters
import packages
import rust
from releases import RELEASE

PACKAGE_CHECKS = [*packages.LANGUAGES, *(f"released-{language}" for language in packages.LANGUAGES)]
CHECKS = [*PACKAGE_CHECKS, *adapters.CHECKS, "rust"]


def check(language: str, url: str) -> accepted.Report:
    if language == "rust":
        return rust.compare()
    if language in adapters.CHECKS:
        return adapters.test(language)
    if language in packages.LANGUAGES:
        return packages.test(language, url)
    return packages.test_released(language.removeprefix("released-"), url)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--language", nargs="+", choices=CHECKS, default=CHECKS, help="default: each of them")
    checks = parser.parse_args().language

    differences = accepted.load()
    has_problems = False
    with contextlib.ExitStack() as stack:
        needs_server = any(language in PACKAGE_CHECKS for language in checks)
        url = stack.enter_context(packages.server()) if needs_server else ""
        for language in checks:
            started = time.monotonic()
            report = check(language, url)
            found = accepted.problems(differences, language, report)
            has_problems |= bool(found)
            for problem in found:
                print(problem, end="\n\n")
            print(
                f"{RELEASE} {language}: {report.passed} passed, {len(report.failures)} failed,",
                f"{len(found)} problems, {time.monotonic() - started:.0f} s",
                flush=True,
            )
    return 1 if has_problems else 0


if __name__ == "__main__":
    sys.exit(main())
