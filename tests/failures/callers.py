"""The workers that call the service. Each reads the queue `hooks`, and finds the service in SERVICE_URL."""

import shutil
import subprocess
import sys
from collections.abc import Hashable
from dataclasses import dataclass
from pathlib import Path

from applications import Build
from errors import Error

HANDLERS = Path(__file__).with_name("handlers")
# The first has the options of the manual's command.
CURL_OPTIONS = {
    "curl": "-sS --fail-with-body",
    "curl-body": "--fail-with-body",
    "curl-body-s": "-s --fail-with-body",
    "curl-f": "-f",
    "curl-fsS": "-fsS",
    "curl-fs": "-fs",
}
MAIN_CALLERS = ("url", "curl", "python", "typescript", "rust")
ALL_CALLERS = tuple(dict.fromkeys([*MAIN_CALLERS, *CURL_OPTIONS]))


def visible_part(caller: str, error: Error) -> Hashable:
    """Returns what a caller reports of an error. `curl -f` discards the body, and `-fs` also the status."""
    if error.status is None or not caller.startswith("curl-f"):
        return error.name
    return "an error status" if caller == "curl-fs" else f"status {error.status}"


@dataclass(frozen=True)
class Callers:
    build: Build
    rust_worker: Path

    def install_typescript(self) -> None:
        dependencies = self.build.install_package()
        shutil.copy(HANDLERS / "hooks.ts", self.build.project)
        options = ["--strict", "--skipLibCheck", "--module", "nodenext", "--lib", "es2023", "--types", "node"]
        subprocess.run([dependencies / ".bin/tsc", *options, "hooks.ts"], cwd=self.build.project, check=True)

    def environment(self) -> dict[str, str]:
        return {
            "VTQ_BINARY": str(self.build.program),
            "PYTHONPATH": f"{self.build.tree}/clients/python/src:{HANDLERS}",
            "no_proxy": "127.0.0.1",
        }

    def command(self, caller: str, url: str) -> list[str]:
        start = [str(self.build.program), "start", "--queues", "hooks"]
        if caller in CURL_OPTIONS:
            return [*start, "--exec", f'curl {CURL_OPTIONS[caller]} --json @- "$SERVICE_URL"']
        launcher = f"{self.build.project}/node_modules/vtq-postgres/dist/command.js"
        return {
            "url": [*start, "--url", url],
            "python": [sys.executable, "-m", "vtq", "start", "hooks"],
            "typescript": ["node", launcher, "start", f"{self.build.project}/hooks.js"],
            "rust": [str(self.rust_worker)],
        }[caller]
