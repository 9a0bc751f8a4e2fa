"""Compares the API of the library crates with that of the previous release, with cargo-semver-checks."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

from accepted import Report
from releases import CACHE, RELEASE, ROOT, extract

HOME = CACHE / "compatibility"
# These are the options with which cargo-semver-checks would run rustdoc. It would build the dependencies again for each
# crate and version, so they are documented here in one target directory.
RUSTDOC = {
    "CARGO_TARGET_DIR": str(HOME / "target"),
    "CARGO_INCREMENTAL": "0",
    "CARGO_PROFILE_DEV_DEBUG": "0",
    "RUSTC_BOOTSTRAP": "1",
    "RUSTDOCFLAGS": "-Z unstable-options --output-format=json --document-private-items --document-hidden-items"
    " --cap-lints=allow",
}
# A lint, its description, and the items that violate it.
FAILURE = re.compile(r"^--- failure (\w+): (.*?)^Failed in:\n(.*?)$\n(?!  \S)", re.MULTILINE | re.DOTALL)


def compare() -> Report:
    if not shutil.which("cargo-semver-checks"):
        raise SystemExit("cargo-semver-checks is not on the PATH: run `bash .ci/run compatibility`, which installs it")
    source = HOME / RELEASE
    extract(source)
    libraries = [crate for crate in members(source) if is_published_library(crate)]
    # Cargo fails if the work tree lacks one of the release's features.
    features = [f"{crate['name']}/{feature}" for crate in libraries for feature in crate["features"]]
    document(source, features, HOME / "old")
    document(ROOT, features, HOME / "new")
    report = Report()
    for crate in libraries:
        check(crate["name"], report)
    return report


def members(workspace: Path) -> list[dict[str, Any]]:
    command = ["cargo", "metadata", "--no-deps", "--format-version=1"]
    return json.loads(subprocess.run(command, cwd=workspace, check=True, stdout=subprocess.PIPE).stdout)["packages"]


def is_published_library(crate: dict[str, Any]) -> bool:
    return crate["publish"] != [] and any("lib" in target["kind"] for target in crate["targets"])


def document(workspace: Path, features: list[str], output: Path) -> None:
    """Writes a JSON file for each library into `output`."""
    command = ["cargo", "doc", "--quiet", "--locked", "--no-deps", "--workspace", f"--features={','.join(features)}"]
    command += [f"--exclude={crate['name']}" for crate in members(workspace) if not is_published_library(crate)]
    subprocess.run(command, cwd=workspace, env=os.environ | RUSTDOC, check=True)
    shutil.rmtree(output, ignore_errors=True)
    (HOME / "target/doc").rename(output)


def check(crate: str, report: Report) -> None:
    file = f"{crate.replace('-', '_')}.json"
    command = ["cargo-semver-checks", "semver-checks", "--color=never"]
    command += [f"--baseline-rustdoc={HOME / 'old' / file}", f"--current-rustdoc={HOME / 'new' / file}"]
    # Cargo's rules would allow any change from 0.2 to 0.3.
    command += ["--release-type=minor"]
    process = subprocess.run(command, check=False, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    report.passed += sum(map(int, re.findall(r"checks: (\d+) pass", process.stdout)))
    failures = {}
    for lint, text, items in FAILURE.findall(process.stdout):
        for item in items.splitlines():
            # An item's name omits its file and line, which change.
            name = re.sub(r",? (previously )?(in|at) (file )?\S+:\d+$", "", item.strip())
            failures[f"{crate}: {lint}: {name}"] = text + item
    report.failures |= failures or ({crate: process.stdout} if process.returncode != 0 else {})
