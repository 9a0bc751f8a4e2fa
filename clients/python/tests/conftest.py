"""Each test gets a database on the server of DATABASE_URL. VTQ_BINARY is the `vtq` program."""

import itertools
import json
import os
import subprocess
import sys
import time
import tomllib
from pathlib import Path
from urllib.parse import urlsplit

import psycopg
import pytest

import vtq

SERVER = os.environ["DATABASE_URL"]
PREFIX = f"vtq_python_{os.getpid()}"
numbers = itertools.count()


def url_of(name):
    return urlsplit(SERVER)._replace(path=f"/{name}").geturl()


def on_server(sql):
    with psycopg.connect(SERVER, autocommit=True) as conn:
        conn.execute(sql)


@pytest.fixture(scope="session")
def migrated_url():
    on_server(f"CREATE DATABASE {PREFIX}")
    vtq.App(url_of(PREFIX)).migrate()
    yield url_of(PREFIX)
    on_server(f"DROP DATABASE {PREFIX} WITH (FORCE)")


@pytest.fixture(autouse=True)
def _no_known_queues(monkeypatch):
    """Each test has a new database, so it also begins without the queues to which earlier tests have sent."""
    monkeypatch.setattr("vtq._direct._known", set())


@pytest.fixture
def url(migrated_url):
    """A database with the schema, the queue `default` and the table `effect`. It is reset for each test."""
    with psycopg.connect(migrated_url, autocommit=True) as conn:
        conn.execute("""
            SELECT vtq.schedule_remove(name) FROM vtq.schedule_list();
            SELECT vtq.drop_queue(name) FROM unnest(ARRAY(SELECT queue_name FROM vtq.metrics_all())) AS name;
            SELECT vtq.create_queue('default');
            DELETE FROM vtq._worker;
            DROP TABLE IF EXISTS effect;
            CREATE TABLE effect (n integer)
        """)
    return migrated_url


@pytest.fixture
def empty_url():
    name = f"{PREFIX}_{next(numbers)}"
    on_server(f"CREATE DATABASE {name}")
    yield url_of(name)
    on_server(f"DROP DATABASE {name} WITH (FORCE)")


@pytest.fixture
def db(url):
    with psycopg.connect(url, autocommit=True) as conn:
        yield conn


@pytest.fixture
def app(url):
    return vtq.App(url)


@pytest.fixture
def python():
    """Starts Python processes, and kills those that the test leaves running."""
    processes = []

    def start(url, *arguments, cwd=None):
        command = [sys.executable, *map(str, arguments)]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True, "start_new_session": True}
        processes.append(subprocess.Popen(command, env={**os.environ, "DATABASE_URL": url}, cwd=cwd, **pipes))
        return processes[-1]

    yield start
    for process in processes:
        with process:
            process.kill()


@pytest.fixture
def container(url, tmp_path):
    """Starts Python as process 1 of a new process table. Returns `unshare`, and the outer ID of process 1."""
    processes = []

    def start(*arguments):
        as_root = [] if os.geteuid() == 0 else ["--user", "--map-root-user"]
        command = ["unshare", *as_root, "--pid", "--fork", "--mount-proc", "--kill-child", sys.executable, *arguments]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
        processes.append(
            process := subprocess.Popen(command, env=os.environ | {"DATABASE_URL": url}, cwd=tmp_path, **pipes)
        )
        children = Path(f"/proc/{process.pid}/task/{process.pid}/children")
        wait_until(children.read_text)
        return process, int(children.read_text())

    yield start
    for process in processes:
        with process:
            process.kill()


@pytest.fixture
def plugin(tmp_path_factory, monkeypatch):
    """Registers the package's pytest plugin for other processes, as an installation does."""
    project = tomllib.loads((Path(__file__).parents[1] / "pyproject.toml").read_text())["project"]
    ((name, module),) = project["entry-points"]["pytest11"].items()
    metadata = tmp_path_factory.mktemp("site") / "plugin-1.dist-info"
    metadata.mkdir()
    (metadata / "METADATA").write_text("Name: plugin\nVersion: 1\n")
    (metadata / "entry_points.txt").write_text(f"[pytest11]\n{name} = {module}\n")
    monkeypatch.setenv("PYTHONPATH", str(metadata.parent), prepend=os.pathsep)


def finish(process, code=0):
    """Waits until a process and its children have closed their output, and returns it."""
    stdout, stderr = process.communicate(timeout=120)
    assert process.returncode == code, stdout + stderr
    return stdout + stderr


def send(conn, kind, payload=None, *, timeout=None, max_attempts=None, exclusive_key=None):
    """Sends a job that another process defines. Its retries are immediate."""
    policy = {"backoff": {"kind": "fixed", "base": 0.01}} | ({"timeout": timeout} if timeout else {})
    values = [*map(json.dumps, (payload or {}, {"vtq_kind": kind}, policy)), max_attempts, exclusive_key]
    sql = "SELECT vtq.send('default', %s, %s, policy => %s, max_attempts => %s::integer, exclusive_key => %s)"
    return conn.execute(sql, values).fetchone()[0]


def rows(conn, sql, *parameters):
    return conn.execute(sql, parameters or None).fetchall()


def wait_until(condition):
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline, "the condition did not become true"
        time.sleep(0.02)
