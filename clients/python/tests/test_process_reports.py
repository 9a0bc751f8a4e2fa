"""The frames in which a handler process describes itself. Each test takes the engine's end of the socket."""

import json
import os
import socket
import subprocess
import sys
from contextlib import contextmanager

import pytest

PRELUDE = """
import asyncio, contextlib, os, socket, sys, time
import vtq

app = vtq.App()
app.job(kind="nothing")(lambda: None)
"""
ATTEMPT = {"queue": "default", "msg_id": "1", "attempt": 1, "max_attempts": 1, "read_ct": 1, "shard": 0}


class Peer:
    def __init__(self, connection, process):
        self.connection = connection
        self.process = process
        self.manifest, *self.early = map(json.loads, connection.recv(1 << 16).splitlines())

    def send(self, **frame):
        self.connection.sendall(f"{json.dumps(frame)}\t{{}}\n".encode())

    def start(self, kind, attempt_id=1):
        self.send(type="job", id=attempt_id, kind=kind, headers=None, **ATTEMPT)

    def frames(self):
        with self.connection.makefile("rb", buffering=0) as lines:
            yield from (frame for frame in map(json.loads, lines) if frame["type"] != "started")

    def next(self, wanted):
        return next(frame for frame in self.frames() if frame["type"] == wanted)


@contextmanager
def handler_process(directory, source):
    (directory / "jobs.py").write_text(PRELUDE + source)
    ours, theirs = socket.socketpair()
    ours.settimeout(60)
    with theirs:
        process = subprocess.Popen(
            [sys.executable, "-m", "vtq", "start", "jobs"],
            cwd=directory,
            env=os.environ | {"VTQ_SOCKET_FD": str(theirs.fileno())},
            pass_fds=[theirs.fileno()],
            stdout=subprocess.PIPE,
        )
    with ours, process:
        try:
            yield Peer(ours, process)
        finally:
            process.kill()


@pytest.fixture
def holder():
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server


def test_fixed_addresses_follow_the_manifest_and_are_reported_once(tmp_path, holder):
    port = holder.getsockname()[1]
    source = f"""
socket.create_server(("127.0.0.1", 0))
socket.socket(socket.AF_UNIX).bind("health")
socket.socket(type=socket.SOCK_DGRAM).bind(("127.0.0.1", {port}))
for _ in range(2):
    with contextlib.suppress(OSError):
        socket.create_server(("127.0.0.1", {port}))

@app.job
def listen():
    if os.fork() == 0:
        return socket.socket(socket.AF_UNIX).bind("child")
    os.wait()
    for _ in range(2):
        socket.create_server(("127.0.0.1", {port})).close()
"""
    with handler_process(tmp_path, source) as peer:
        assert peer.early == [
            {"type": "bound", "address": f"unix:{tmp_path}/health"},
            {"type": "bound", "address": f"udp:{port}"},
            {"type": "in_use", "address": f"tcp:{port}"},
        ]
        holder.close()
        peer.send(type="stopping")
        peer.start("listen")

        assert next(peer.frames()) == {"type": "bound", "address": f"tcp:{port}"}
        assert next(peer.frames()) == {"type": "result", "id": 1, "outcome": "done", "overrides_timeout": True}


def test_a_fatal_error_names_the_address_that_caused_it(tmp_path, holder):
    port = holder.getsockname()[1]
    source = f"""
async def serve_like_uvicorn():
    try:
        await asyncio.start_server(print, "127.0.0.1", {port})
    except OSError:
        sys.exit(3)

@app.job
async def listen():
    server = asyncio.create_task(serve_like_uvicorn())
    await asyncio.sleep(600)
"""
    with handler_process(tmp_path, source) as peer:
        peer.start("listen")

        in_use, fatal = peer.frames()
        assert in_use == {"type": "in_use", "address": f"tcp:{port}"}
        assert (fatal["type"], fatal["address"], fatal["error"]["class"]) == ("fatal", f"tcp:{port}", "SystemExit")
        assert "serve_like_uvicorn" in fatal["error"]["detail"]
        assert peer.process.wait() == 3


HANGS = """
def block(secret):
    print("waiting", flush=True)
    time.sleep(600)

async def wait(secret):
    asyncio.get_running_loop().call_soon(print, "waiting")
    await asyncio.sleep(600)

@app.job
def function():
    block(str(111 * 1001))

@app.job
async def suspended():
    await wait(str(111 * 1001))

@app.job
async def blocking():
    block(str(111 * 1001))

@app.job
async def parent():
    await asyncio.gather(blocking())
"""
MIDDLEWARE = """
@app.middleware
async def around(ctx):
    yield
"""


@pytest.mark.parametrize(("middleware", "blocker"), [("", "blocking"), (MIDDLEWARE, "parent")], ids=["plain", "nested"])
def test_a_timeout_reports_where_the_handler_is(tmp_path, middleware, blocker):
    places = {"function": "block", "suspended": "wait", blocker: "block"}
    with handler_process(tmp_path, HANGS + middleware) as peer:
        for attempt_id, kind in enumerate(places, 1):
            peer.start(kind, attempt_id)
            assert peer.process.stdout.readline() == b"waiting\n"

        for attempt_id, (kind, place) in enumerate(places.items(), 1):
            peer.send(type="cancel", id=attempt_id, cause="timeout")

            stack = peer.next("stack")
            assert stack["id"] == attempt_id
            assert f"in {kind}\n" in stack["detail"]
            assert f"in {place}\n" in stack["detail"]
            assert not any(text in stack["detail"] for text in ("111111", "threading.py", "_dispatch.py"))


def test_other_processes_are_not_patched():
    assert "bind" not in vars(socket.socket)
