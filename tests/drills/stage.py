"""What the drills share: a throwaway server, and the program pointed at it.

They need Linux, python3 and psql. VTQ is the program to run (default: target/debug/vtq), VTQ_PG_BIN the folder of PostgreSQL's
programs (default: the newest that Debian has installed).
"""

import contextlib
import os
import re
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

VTQ = os.environ.get("VTQ", Path(__file__).resolve().parents[2] / "target/debug/vtq")
PG_BIN = Path(os.environ.get("VTQ_PG_BIN") or max(Path("/usr/lib/postgresql").glob("*/bin")))
# The shared token of `serving`, and the header that presents it.
TOKEN = "drill"
AUTHORIZATION = {"Authorization": f"Bearer {TOKEN}"}
# Neither PostgreSQL nor PgBouncer runs as root.
USER = "nobody" if os.geteuid() == 0 else None


class Server:
    """A PostgreSQL with default settings, but that it waits for the disk only if it `is_durable`. It listens in its folder only."""

    def __init__(self, folder, max_connections, is_durable=False):
        self.max_connections = max_connections
        self.is_durable = is_durable
        self.folder = Path(folder)
        self.log = self.folder / "log"
        self.run("initdb", "--username=postgres", "--auth=trust", "--encoding=UTF8", "--no-locale", "--no-sync")

    def run(self, program, *words):
        subprocess.run([PG_BIN / program, "-D", self.folder, *words], check=True, stdout=subprocess.DEVNULL, user=USER, cwd="/")

    def start(self):
        self.run("pg_ctl", "start", "-l", self.log, "-o", f"-c fsync={self.is_durable} -N {self.max_connections} -h '' -k {self.folder}")

    def stop(self):
        self.run("pg_ctl", "stop")

    def url(self, database, port=5432):
        return f"postgres:///{database}?host={self.folder}&port={port}&user=postgres"

    def cpu(self):
        """The seconds of CPU that it has spent in all its processes, also in those that have ended."""
        first, ticks = (self.folder / "postmaster.pid").read_text().split()[0], 0
        for path in Path("/proc").glob("[0-9]*/stat"):
            with contextlib.suppress(OSError):
                fields = path.read_text().rsplit(")", 1)[1].split()
                if first in (path.parent.name, fields[1]):
                    ticks += sum(map(int, fields[11:15]))
        return ticks / os.sysconf("SC_CLK_TCK")

    def new_database(self, name, program=VTQ):
        """Points DATABASE_URL at a new database with a queue `orders`."""
        os.environ["DATABASE_URL"] = self.url("postgres")
        ask(f"CREATE DATABASE {name}")
        os.environ["DATABASE_URL"] = self.url(name)
        subprocess.run([program, "--quiet", "migrate"], check=True, stdout=subprocess.DEVNULL)
        ask("SELECT vtq.create_queue('orders')")

    @contextlib.contextmanager
    def pooler(self):
        """Runs PgBouncer in transaction mode before it, and gives the port."""
        settings = self.folder / "pgbouncer.ini"
        settings.write_text(
            f"[databases]\n* = host={self.folder} user=postgres\n"
            f"[pgbouncer]\nunix_socket_dir = {self.folder}\nauth_type = any\npool_mode = transaction\n"
            f"admin_users = postgres\nmax_client_conn = {self.max_connections}\n"
        )
        with beside([shutil.which("pgbouncer") or "/usr/sbin/pgbouncer", "--quiet", settings], user=USER) as process:
            while process.poll() is None and not (self.folder / ".s.PGSQL.6432").exists():
                time.sleep(0.05)
            yield 6432


@contextlib.contextmanager
def database(max_connections=400, is_durable=False):
    """Starts a server, and points DATABASE_URL at a database of it with a queue `orders`."""
    for name in [name for name in os.environ if name.startswith("PG") or name in ("VTQ_SHARD_URLS", "VTQ_LISTEN_URL")]:
        del os.environ[name]
    with tempfile.TemporaryDirectory() as folder:
        if USER:
            shutil.chown(folder, USER)
        server = Server(folder, max_connections, is_durable)
        server.start()
        try:
            server.new_database("drill")
            print(f"PostgreSQL {ask('SHOW server_version')}, {os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}")
            yield server
        finally:
            server.stop()


@contextlib.contextmanager
def beside(command, stderr=subprocess.DEVNULL, **how):
    """Runs a command while the block does."""
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=stderr, text=True, **how) as process:
        try:
            yield process
        finally:
            process.terminate()
            process.communicate()


@contextlib.contextmanager
def serving():
    """Runs `vtq serve` while the block does, and gives its address."""
    with beside([VTQ, "serve", "127.0.0.1:0", "--token", TOKEN], stderr=subprocess.PIPE) as process:
        said = ""
        for line in process.stderr:
            said += line
            if address := re.search(r"http://[\d.:]+", line):
                yield address[0]
                return
        raise SystemExit(f"vtq serve ended: {said}")


def ask(sql):
    """What psql shows, a row a line and columns apart by `|`."""
    command = ["psql", "-XqAt", "-v", "ON_ERROR_STOP=1", os.environ["DATABASE_URL"]]
    return subprocess.run(command, input=sql, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def vtq(*words):
    """Runs a command to its end. To find nothing is no failure."""
    ran = subprocess.run([VTQ, *words], capture_output=True, text=True)
    if ran.returncode not in (0, 1):
        raise SystemExit(ran.stderr)
    return ran.stdout
