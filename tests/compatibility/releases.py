"""The releases, and their files."""

import os
import subprocess
import tempfile
from pathlib import Path

# The latest release comes first.
RELEASES = {
    "0.6.0": "2e4e735266f65ad4e246291b76adca159555dafc",
    "0.5.0": "eec8c6db3d3de49d353446705b0b78d466167cc6",
    "0.4.0": "2ea3b9a20df3569fa6b024d4835c4c2db1e524fa",
    "0.3.0": "17fed34e50f0a3326eb93f7c04bd1b4026337833",
    "0.2.0": "a94571f08835f072d03e15c665170a48fcdbcdd4",
    "0.1.0": "0c172f96a6517d13813302c7efb692c3146ec70c",
}
ROOT = Path(__file__).resolve().parents[2]
CACHE = Path(os.environ.get("VTQ_CLIENTS") or Path(tempfile.gettempdir(), "vtq-clients")).resolve()


def git(*arguments: str) -> bytes:
    return subprocess.run(["git", *arguments], cwd=ROOT, check=True, stdout=subprocess.PIPE).stdout


def commit(release: str) -> str:
    """Returns the commit of a release, and fetches it if the clone is shallow."""
    name = RELEASES[release]
    if (
        subprocess.run(["git", "cat-file", "-e", name], check=False, cwd=ROOT, stderr=subprocess.DEVNULL).returncode
        != 0
    ):
        git("fetch", "--quiet", "--depth", "1", "origin", name)
    return name


def extract(release: str, directory: Path, *paths: str) -> None:
    """Writes these paths of a release into a directory, or all of them if none is given."""
    directory.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-x", "-C", directory], input=git("archive", commit(release), *paths), check=True)
