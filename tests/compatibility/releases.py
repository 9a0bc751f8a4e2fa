"""The previous release, and its files."""

import os
import subprocess
import tempfile
from pathlib import Path

RELEASE = "0.7.0"
COMMIT = "be0d2448e57a22ba18874044de10fc89bfbd7886"
ROOT = Path(__file__).resolve().parents[2]
CACHE = Path(os.environ.get("VTQ_CLIENTS") or Path(tempfile.gettempdir(), "vtq-clients")).resolve()


def git(*arguments: str) -> bytes:
    return subprocess.run(["git", *arguments], cwd=ROOT, check=True, stdout=subprocess.PIPE).stdout


def commit() -> str:
    """Returns the commit of the release, and fetches it if the clone is shallow."""
    lookup = subprocess.run(["git", "cat-file", "-e", COMMIT], check=False, cwd=ROOT, stderr=subprocess.DEVNULL)
    if lookup.returncode != 0:
        git("fetch", "--quiet", "--depth", "1", "origin", COMMIT)
    return COMMIT


def extract(directory: Path, *paths: str) -> None:
    """Writes these paths of the release into a directory, or all of them if none is given."""
    directory.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-x", "-C", directory], input=git("archive", commit(), *paths), check=True)
