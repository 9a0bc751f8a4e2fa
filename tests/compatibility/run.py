#!/usr/bin/env python3
"""Checks that programs written for earlier releases work with the work tree.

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
from releases import RELEASES

PACKAGE_CHECKS = [*packages.LANGUAGES, *(f"released-{language}" for language in packages.LANGUAGES)]


def check(release: str, language: str, url: str) -> accepted.Report:
    if language == "rust":
        return rust.compare(release)
    if language in adapters.CHECKS:
        return adapters.test(release, language)
    if language in packages.LANGUAGES:
        return packages.test(release, language, url)
    return packages.test_released(release, language.removeprefix("released-"), url)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--release", choices=RELEASES, help="default: each of them")
    languages = [*PACKAGE_CHECKS, *adapters.CHECKS, "rust"]
    parser.add_argument("--language", nargs="+", choices=languages, help="default: each of them")
    arguments = parser.parse_args()
    checks = [(release, language) for release in RELEASES for language in PACKAGE_CHECKS]
    checks += [(release, language) for release in adapters.RELEASES for language in adapters.CHECKS]
    # The crates of each release were compared with those of the one before it.
    checks.append((next(iter(RELEASES)), "rust"))
    checks = [(r, lang) for r, lang in checks if arguments.release in (None, r)]
    checks = [(r, lang) for r, lang in checks if not arguments.language or lang in arguments.language]
    if not checks:
        parser.error(f"release {arguments.release} has no such check: see the table in tests/README.md")

    differences = accepted.load()
    has_problems = False
    with contextlib.ExitStack() as stack:
        needs_server = any(language in PACKAGE_CHECKS for _, language in checks)
        url = stack.enter_context(packages.server()) if needs_server else ""
        for release, language in checks:
            started = time.monotonic()
            report = check(release, language, url)
            found = accepted.problems(differences, release, language, report)
            has_problems |= bool(found)
            for problem in found:
                print(problem, end="\n\n")
            print(
                f"{release} {language}: {report.passed} passed, {len(report.failures)} failed,",
                f"{len(found)} problems, {time.monotonic() - started:.0f} s",
                flush=True,
            )
    return 1 if has_problems else 0


if __name__ == "__main__":
    sys.exit(main())
