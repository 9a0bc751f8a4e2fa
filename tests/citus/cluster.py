"""A temporary Citus cluster, and the program pointed at it."""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg
from harness import until

ROOT = Path(__file__).resolve().parents[2]
VTQ = os.environ.get("VTQ", str(ROOT / "target/debug/vtq"))
PG_BIN = Path(os.environ.get("VTQ_PG_BIN") or max(Path("/usr/lib/postgresql").glob("*/bin")))
# PostgreSQL does not run as root.
USER = "nobody" if os.geteuid() == 0 else None
# These variables would point a program at another database.
FOREIGN = ("PG", "VTQ_SHARD_URLS", "VTQ_LISTEN_URL", "VTQ_URL")
SETTINGS = """
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
shared_preload_libraries = 'citus'
wal_level = logical
citus.enable_statistics_collection = off
citus.local_hostname = '127.0.0.1'
citus.recover_2pc_interval = 2s
"""
ROLES = """
CREATE ROLE shop_owner LOGIN;
CREATE ROLE shop_app LOGIN;
CREATE ROLE shop_worker LOGIN;
ALTER ROLE shop_owner SET citus.enable_ddl_propagation = off;
"""


class Node:
    def __init__(self, folder: Path, port: int) -> None:
        self.folder, self.port = folder / str(port), port
        self.run("initdb", "--username=postgres", "--auth=trust", "--encoding=UTF8", "--no-locale", "--no-sync")
        with (self.folder / "postgresql.conf").open("a") as file:
            file.write(f"{SETTINGS}port = {port}\n")

    def run(self, program: str, *words: str, check: bool = True) -> bool:
        command = [str(PG_BIN / program), "-D", str(self.folder), *words]
        # Citus connects with libpq, which reads the environment and the home directory.
        env = {"HOME": str(self.folder), "PATH": os.defpath}
        ran = subprocess.run(command, check=check, stdout=subprocess.DEVNULL, user=USER, cwd="/", env=env)
        return ran.returncode == 0

    def start(self) -> None:
        # The first tries fail while processes of a killed server still exist.
        until("the node starts", lambda: self.run("pg_ctl", "start", "-l", str(self.folder / "log"), check=False), 60)

    def kill(self) -> None:
        """Sends SIGKILL to all of the server's processes."""
        lock = self.folder / "postmaster.pid"
        first = int(lock.read_text().split()[0])
        os.kill(first, signal.SIGSTOP)
        for path in Path("/proc").glob("[0-9]*/stat"):
            with contextlib.suppress(OSError):
                if int(path.read_text().rsplit(")", 1)[1].split()[1]) == first:
                    os.kill(int(path.parent.name), signal.SIGKILL)
        os.kill(first, signal.SIGKILL)
        until("the node is gone", lambda: not Path(f"/proc/{first}").exists())

    def url(self, role: str = "postgres") -> str:
        return f"postgres://{role}@127.0.0.1:{self.port}/postgres"

    def connect(self, role: str = "postgres") -> psycopg.Connection[Any]:
        return psycopg.connect(self.url(role), autocommit=True)

    def rows(self, sql: str, *params: object, role: str = "postgres") -> list[Any]:
        with self.connect(role) as conn:
            cursor = conn.execute(sql.encode(), params or None)
            return cursor.fetchall() if cursor.description else []

    def value(self, sql: str, *params: object, role: str = "postgres") -> Any:
        return self.rows(sql, *params, role=role)[0][0]


class Cluster:
    """The first node is the coordinator. `shards` are the nodes that vtq is given."""

    def __init__(self, folder: Path, first_port: int) -> None:
        self.folder, self.first_port = folder, first_port
        self.nodes: list[Node] = []
        self.shards: list[Node] = []

    @property
    def coordinator(self) -> Node:
        return self.nodes[0]

    def add_node(self) -> Node:
        node = Node(self.folder, self.first_port + len(self.nodes))
        self.nodes.append(node)
        node.start()
        node.rows("CREATE EXTENSION citus")
        function = "citus_set_coordinator_host" if node is self.coordinator else "citus_add_node"
        self.coordinator.rows(f"SELECT {function}('127.0.0.1', {node.port})")
        if node is self.coordinator:
            node.rows(ROLES)
        # Citus does not repeat this grant on a new node.
        self.coordinator.rows("GRANT CREATE ON DATABASE postgres TO shop_owner")
        return node

    def environment(self, role: str) -> dict[str, str]:
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(FOREIGN)}
        urls = [node.url(role) for node in self.shards]
        return inherited | {"DATABASE_URL": urls[0]} | ({"VTQ_SHARD_URLS": " ".join(urls)} if urls[1:] else {})

    def vtq(self, *words: str, role: str = "shop_owner", codes: tuple[int, ...] = (0,)) -> str:
        ran = subprocess.run([VTQ, *words], env=self.environment(role), capture_output=True, text=True, check=False)
        assert ran.returncode in codes, f"vtq {' '.join(words)}: {ran.stdout}{ran.stderr}"
        return ran.stdout

    def install_front_end(self, role: str = "shop_owner") -> None:
        self.coordinator.rows((ROOT / "examples/citus/front.sql").read_text(), role=role)


@contextlib.contextmanager
def cluster(first_port: int) -> Iterator[Cluster]:
    """Starts a coordinator and two nodes, without vtq."""
    with tempfile.TemporaryDirectory() as folder:
        if USER:
            shutil.chown(folder, USER)
        started = Cluster(Path(folder), first_port)
        try:
            for _ in range(3):
                started.add_node()
            started.shards = [started.coordinator]
            yield started
        finally:
            for node in started.nodes:
                node.run("pg_ctl", "stop", "--mode=immediate", check=False)
