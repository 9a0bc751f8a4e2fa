"""Runs the previous release's own tests of the Rails gem and the Laravel package with the work tree's program.

The variables IN_RAILS_TREE and IN_PHP_TREE have the prefixes for commands that need those frameworks.
"""

import os
import re
import shlex
import shutil
import subprocess
import tempfile
from pathlib import Path
from xml.etree import ElementTree

from accepted import Report
from packages import VTQ, combine, environment

CHECKS = ["rails", "laravel", "released-rails", "released-laravel"]
FROM_RELEASE = ["clients/rails/test", "clients/laravel/tests", "docs/manual"]
SOURCES = ["clients/rails/lib", "clients/rails/exe", "clients/laravel/src"]
SUITES = {"rails": ["installation", "direct", "pooled"], "laravel": ["direct", "pooled"]}

MINITEST_FAULT = re.compile(
    r"^ +\d+\) (?:Failure|Error|Skipped):\n(\w+#\w+)(.*?)(?=^ +\d+\) |^\d+ runs, )", re.MULTILINE | re.DOTALL
)


def test(check: str) -> Report:
    framework = check.removeprefix("released-")
    is_released = framework != check
    report = Report()
    # A Debian tree sees this directory, whatever TMPDIR is.
    with tempfile.TemporaryDirectory(prefix="vtq-compatibility-", dir="/var/tmp") as directory:
        tree = Path(directory)
        combine(tree, FROM_RELEASE + (SOURCES if is_released else []))
        shutil.copy(VTQ, tree / "vtq")
        if framework == "laravel":
            install_laravel(tree)
        for suite in ["direct"] if is_released else SUITES[framework]:
            process, found = run_rails(tree, suite) if framework == "rails" else run_laravel(tree, suite)
            if not found.passed or (process.returncode != 0 and not found.failures):
                report.failures[suite] = process.stdout + process.stderr
            report.passed += found.passed
            report.failures |= {f"{suite}: {name}": output for name, output in found.failures.items()}
    return report


def run(prefix_variable: str, tree: Path, *words: str) -> subprocess.CompletedProcess[str]:
    command = [*shlex.split(os.environ.get(prefix_variable, "")), "env", f"--chdir={tree}", *words]
    return subprocess.run(command, check=False, env=environment(), capture_output=True, errors="replace")


def run_rails(tree: Path, suite: str) -> tuple[subprocess.CompletedProcess[str], Report]:
    # Minitest lists skipped tests only with this flag.
    process = run("IN_RAILS_TREE", tree, "clients/rails/test/run", "vtq", suite, "--verbose")
    failures = dict(MINITEST_FAULT.findall(process.stdout))
    totals = re.findall(r"^(\d+) runs, ", process.stdout, re.MULTILINE)
    return process, Report(int(totals[-1]) - len(failures) if totals else 0, failures)


def install_laravel(tree: Path) -> None:
    for script, *arguments in (["create-app", "app", "debian"], ["install", "vtq", "app"]):
        process = run("IN_PHP_TREE", tree, f"clients/laravel/tests/{script}", *arguments)
        if process.returncode != 0:
            raise SystemExit(f"clients/laravel/tests/{script} has failed:\n{process.stdout}{process.stderr}")


def run_laravel(tree: Path, suite: str) -> tuple[subprocess.CompletedProcess[str], Report]:
    junit = tree / f"{suite}.xml"
    junit.touch()
    process = run("IN_PHP_TREE", tree, "clients/laravel/tests/run", "vtq", "app", suite, f"--log-junit={junit}")
    report = Report()
    for case in ElementTree.fromstring(junit.read_text() or "<none/>").iter("testcase"):
        if faults := [child.text or child.tag for child in case if child.tag in ("failure", "error", "skipped")]:
            report.failures[case.attrib["name"]] = "\n".join(faults)
        else:
            report.passed += 1
    return process, report
