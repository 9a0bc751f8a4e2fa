"""Compares this package with the package of release 0.1.0. VTQ_PAYLOAD_SEEDS sets the number of values."""

import json
import os
import subprocess
from pathlib import Path

from conftest import finish

HERE = Path(__file__).parent
RELEASE = "0c172f96a6517d13813302c7efb692c3146ec70c"


def released_source(directory):
    def git(*arguments, check=True):
        return subprocess.run(["git", *arguments], cwd=HERE.parents[2], stdout=subprocess.PIPE, check=check)

    # A shallow clone lacks the commit.
    if git("cat-file", "-e", RELEASE, check=False).returncode != 0:
        git("fetch", "--quiet", "--depth", "1", "origin", RELEASE)
    subprocess.run(["tar", "-xC", directory], input=git("archive", RELEASE, "clients/python/src").stdout, check=True)
    return directory / "clients/python/src"


def test_every_value_that_arrived_equal_in_the_first_release_still_does(url, python, tmp_path, monkeypatch):
    seeds = int(os.environ.get("VTQ_PAYLOAD_SEEDS", "200"))

    def equal_with(source):
        monkeypatch.setenv("PYTHONPATH", str(source))
        report = json.loads(finish(python(url, HERE / "differential.py", 0, seeds)).splitlines()[0])
        assert Path(report["package"]).is_relative_to(source)
        return set(report["equal"])

    before, now = equal_with(released_source(tmp_path)), equal_with(HERE.parent / "src")

    assert len(before) > seeds
    assert sorted(before - now) == [], "each name ends with its seed"
