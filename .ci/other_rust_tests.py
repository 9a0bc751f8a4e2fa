"""Runs the tests that the feature all-tests adds to `cargo test`, except the model's mutations.

With --no-run, it only builds them. A test program that the feature does not change is neither built nor run again.
"""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

FEATURE = "all-tests"
CARGO_TEST = ["cargo", "test", "--features", FEATURE]
MUTATIONS = "model::combined::mutations::the_model_detects_each_broken_rule"

Target = dict[str, Any]


def test_targets() -> list[Target]:
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version", "1"]))
    packages = [package for package in metadata["packages"] if package["id"] in metadata["workspace_default_members"]]
    return [target for package in packages for target in package["targets"] if target["test"]]


def requires_feature(target: Target) -> bool:
    return any(name.endswith(FEATURE) for name in target.get("required-features", []))


def mentions_feature(target: Target) -> bool:
    sources = Path(target["src_path"]).parent.rglob("*.rs")
    return any(f'"{FEATURE}"'.encode() in source.read_bytes() for source in sources)


def core_tests(target: Target) -> list[str]:
    """Lists the tests of one program that `cargo test` runs. Another program may have tests with the same names."""
    if requires_feature(target):
        return []
    listing = subprocess.check_output(["cargo", "test", "--quiet", "--test", target["name"], "--", "--list"], text=True)
    return [line.removesuffix(": test") for line in listing.splitlines() if line.endswith(": test")]


def run(target: Target) -> bool:
    skips = [f"--skip={name}" for name in [*core_tests(target), MUTATIONS]]
    return subprocess.call([*CARGO_TEST, "--test", target["name"], "--", "--exact", *skips]) == 0


def main() -> int:
    targets = [target for target in test_targets() if requires_feature(target) or mentions_feature(target)]
    for target in targets:
        if target["kind"] != ["test"]:
            sys.exit(f"the crate of {target['src_path']} uses the feature {FEATURE}, which only integration tests may do")
    if sys.argv[1:] == ["--no-run"]:
        return subprocess.call([*CARGO_TEST, "--no-run", *(f"--test={target['name']}" for target in targets)])
    failed = [target["name"] for target in targets if not run(target)]
    if failed:
        print(f"these test programs failed: {', '.join(failed)}", file=sys.stderr)
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
