"""The applications, and the builds that run them."""

import shlex
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

CONCURRENCY = 8


@dataclass(frozen=True)
class Application:
    handler: str
    # How it binds its health port. It has none if this is empty.
    listen: str = ""

    @property
    def name(self) -> str:
        return f"{self.handler}-{self.listen}" if self.listen else self.handler

    @property
    def is_pipe(self) -> bool:
        return self.handler.startswith("pipe-")


APPLICATIONS = [
    Application(language, listen)
    for language in ("python", "typescript")
    for listen in ("", "port", "late-port", "optional-port")
] + [Application("pipe-shell"), Application("pipe-node")]


@dataclass(frozen=True)
class Build:
    """An engine, the source tree that has its packages, and the directory in which the handlers are installed."""

    name: str
    program: Path
    tree: Path
    project: Path

    def install_package(self) -> Path:
        """Creates a project with the TypeScript package, and returns the directory of its dependencies."""
        copy = Path(subprocess.check_output([self.tree / "clients/typescript/scripts/build"], text=True).strip())
        dependencies = copy.parent / "node_modules"
        modules = self.project / "node_modules"
        modules.mkdir(parents=True)
        for module in (copy / "node_modules/vtq-postgres", dependencies / "pg", dependencies / "@types"):
            (modules / module.name).symlink_to(module)
        (self.project / "package.json").write_text('{"type": "module"}')
        return dependencies

    def install(self) -> None:
        shutil.copytree(Path(__file__).with_name("handlers"), self.project)
        dependencies = self.install_package()
        options = ["--strict", "--skipLibCheck", "--module", "nodenext", "--lib", "es2023", "--types", "node"]
        subprocess.run([dependencies / ".bin/tsc", *options, "jobs.ts", "pipe.ts"], cwd=self.project, check=True)

    def environment(self) -> dict[str, str]:
        return {"VTQ_BINARY": str(self.program), "PYTHONPATH": f"{self.tree}/clients/python/src:{self.project}"}

    def command(self, application: Application) -> list[str]:
        concurrency = f"--concurrency={CONCURRENCY}"
        launcher = f"{self.project}/node_modules/vtq-postgres/dist/command.js"
        pipe = [str(self.program), "start", f"--queues=default: {CONCURRENCY}", "--pipe"]
        return {
            "python": [sys.executable, "-m", "vtq", "start", "jobs", concurrency],
            "typescript": ["node", launcher, "start", f"{self.project}/jobs.js", concurrency],
            "pipe-shell": [*pipe, shlex.join(["sh", f"{self.project}/pipe.sh"])],
            "pipe-node": [*pipe, shlex.join(["node", f"{self.project}/pipe.js"])],
        }[application.handler]
