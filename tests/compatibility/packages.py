"""Runs the previous release's own package tests against the work tree's packages and program.

Those tests also run the release's examples, and the code in its README and manual.
The release's worker tests also run with its own packages, and the work tree's program.
"""

import contextlib
import os
import re
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from xml.etree import ElementTree

from accepted import Report
from releases import CACHE, ROOT, commit, extract, git

VTQ = Path(os.environ.get("VTQ") or ROOT / "target/debug/vtq").resolve()
# The files of tests in each package, and the command that runs one of them.
LANGUAGES = {
    "python": ("tests/test_*.py", "tests/python -m pytest -q -p no:cacheprovider --junit-xml={junit}"),
    "typescript": (
        "test/*.test.js",
        (
            "scripts/node --test --test-timeout=180000 --test-reporter=spec --test-reporter-destination=stdout"
            " --test-reporter=junit --test-reporter-destination={junit}"
        ),
    ),
}
# What a user of the release has written or copied, besides each directory of examples/.
FROM_RELEASE = ["clients/python/tests", "clients/typescript/test", "docs/manual", "README.md"]
# The release's package. Its TypeScript compiles only with its own compiler and types.
SOURCES = {"python": "clients/python/src", "typescript": "clients/typescript"}
# These install the dependencies of the work tree's package. The TypeScript package has its own outside test/.
FROM_WORK_TREE = ["clients/python/tests/python", "clients/python/tests/requirements.txt"]
# These apply the changelog's upgrade steps to the release's tests: Django's results need a SECRET_KEY.
UPGRADE_STEPS = ["clients/python/tests/django_site/settings*.py"]
# The tests of these topics depend most on the engine.
ENGINE_TOPICS = re.compile(r"(test_)?(worker|handlers|results|hooks|steps|processes|command)\.")


@contextlib.contextmanager
def server() -> Iterator[str]:
    """Runs a temporary server with Debian's pg_virtualenv, and yields its URL."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        env = environment(PGPORT=str(free.getsockname()[1]), LC_ALL="C.UTF-8")
    # The server stops when the script's input is closed.
    script = 'echo "postgresql://$PGUSER:$PGPASSWORD@127.0.0.1:$PGPORT/postgres"; cat'
    # With SCRAM, a debug build spends much of its time on each connection's key.
    authentication = "--auth-local=peer --auth-host=password"
    command = ["pg_virtualenv", "-t", "-i", authentication, "-o", "max_connections=200", "sh", "-c", script]
    with subprocess.Popen(command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        url = next((line.strip() for line in process.stdout if line.startswith("postgresql://")), None)
        if url is None:
            raise SystemExit("pg_virtualenv did not start a server")
        try:
            yield url
        finally:
            process.communicate()


def environment(**variables: str) -> dict[str, str]:
    """Returns an environment that does not point at the developer's database."""
    inherited = {name: value for name, value in os.environ.items() if not re.match("PG|DATABASE_URL$|VTQ$", name)}
    return inherited | {"VTQ_BINARY": str(VTQ), "VTQ_CLIENTS": str(CACHE)} | variables


def test(language: str, url: str) -> Report:
    """Tests the work tree's package."""
    with tempfile.TemporaryDirectory(prefix="vtq-compatibility-") as tree:
        combine(Path(tree), FROM_RELEASE)
        package = Path(tree, "clients", language)
        return run_all(language, package, url, package.glob(LANGUAGES[language][0]))


def test_released(language: str, url: str) -> Report:
    """Tests the release's package."""
    with tempfile.TemporaryDirectory(prefix="vtq-compatibility-") as tree:
        combine(Path(tree), [*FROM_RELEASE, SOURCES[language]])
        package = Path(tree, "clients", language)
        files = [file for file in package.glob(LANGUAGES[language][0]) if ENGINE_TOPICS.match(file.name)]
        return run_all(language, package, url, files)


def run_all(language: str, package: Path, url: str, files: Iterable[Path]) -> Report:
    command = LANGUAGES[language][1]
    # The largest files start first, so that both threads finish at about the same time.
    ordered = sorted(files, key=lambda file: -file.stat().st_size)
    with ThreadPoolExecutor(2) as pool:
        reports = list(pool.map(partial(run, command.split(), package, url), ordered))
    failures = {name: output for report in reports for name, output in report.failures.items()}
    return Report(sum(report.passed for report in reports), failures)


def combine(tree: Path, paths: list[str]) -> None:
    """Copies the work tree, and replaces its examples and these paths with those of the release."""
    copy(tree, ".")
    # The release's tests may read the repository's history.
    (tree / ".git").write_bytes(b"gitdir: " + git("rev-parse", "--absolute-git-dir"))
    examples = git("ls-tree", "-d", "--name-only", commit(), "examples/").decode().split()
    for path in paths + examples:
        if (tree / path).is_dir():
            shutil.rmtree(tree / path)
    extract(tree, *paths, *examples)
    copy(tree, *FROM_WORK_TREE, *UPGRADE_STEPS)


def copy(tree: Path, *paths: str) -> None:
    for name in git("ls-files", "-z", "--cached", "--others", "--exclude-standard", *paths).decode().split("\0"):
        if (ROOT / name).is_file():
            (tree / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, tree / name)


def run(command: list[str], package: Path, url: str, file: Path) -> Report:
    """Runs one file of tests. A skipped test counts as a failure, because it shows nothing."""
    with tempfile.NamedTemporaryFile(suffix=".xml") as junit:
        words = [word.format(junit=junit.name) for word in command]
        words.append(str(file.relative_to(package)))
        process = subprocess.run(
            words, check=False, cwd=package, env=environment(DATABASE_URL=url), capture_output=True, text=True
        )
        results = Path(junit.name).read_text()
    # Node.js copies control characters, which XML forbids, from a test's output.
    cases = ElementTree.fromstring(re.sub(r"[\x00-\x08\x0b-\x1f]", "", results) or "<none/>").iter("testcase")
    report = Report()
    for case in cases:
        faults = [child for child in case if child.tag in ("failure", "error", "skipped")]
        name = case.attrib["name"]
        if not faults:
            report.passed += 1
        # If a file fails outside of its tests, the runner names a test after it.
        elif not name.endswith((file.name, f".{file.stem}")):
            report.failures[f"{file.name}: {name}"] = "\n".join(fault.text or fault.tag for fault in faults)
        else:
            report.failures[file.name] = process.stdout + process.stderr
    if process.returncode != 0 and not report.failures:
        report.failures[file.name] = process.stdout + process.stderr
    return report
