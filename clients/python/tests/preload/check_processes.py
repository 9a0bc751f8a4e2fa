"""How the processes of `--preload` start and end, and what they inherit."""

import os
import select
import signal
import socket
import subprocess
import sys

import pytest
import test_preload
from conftest import finish, rows, send, wait_until
from test_preload import command, is_running, read_pids, said

start = test_preload.start

WAITING_JOB = """
if IS_PARENT:
    atexit.register(say, "parent exits")

@app.job
def work():
    say(os.getpid(), os.getppid(), os.getpgrp())
    while not os.path.exists("finish"):
        time.sleep(0.02)
"""


def test_a_job_finishes_after_a_signal_to_every_process(start, db, tmp_path):
    send(db, "work")
    worker = start(WAITING_JOB)

    for pid in (*read_pids(worker), worker.pid):
        os.kill(pid, signal.SIGTERM)
    (tmp_path / "finish").touch()

    assert finish(worker).count("parent exits") == 1
    assert rows(db, "SELECT read_ct FROM vtq.default_archive") == [(1,)]


def test_the_worker_drains_and_fails_when_the_parent_dies(start, db, tmp_path):
    send(db, "work")
    worker = start(WAITING_JOB)

    os.kill(read_pids(worker)[1], signal.SIGKILL)
    assert any("stopping" in line for line in worker.stderr)
    (tmp_path / "finish").touch()

    assert "the parent process of --preload was killed" in finish(worker, 2)
    assert rows(db, "SELECT read_ct FROM vtq.default_archive") == [(1,)]


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
def test_a_parent_that_is_importing_ends_with_the_engine(start, number):
    worker = start(WAITING_JOB + "if IS_PARENT:\n    say(os.getpid())\n    time.sleep(600)")
    (parent,) = read_pids(worker)

    worker.send_signal(number)

    wait_until(lambda: not is_running(parent))


@pytest.mark.parametrize("line", ["IS_PARENT and 1 / 0", "app.on_startup(lambda: 1 / 0)"])
def test_an_error_at_startup_stops_the_worker(start, line):
    assert "ZeroDivisionError" in finish(start(WAITING_JOB + line), 2)


def test_process_1_lets_the_parent_exit(container, db, tmp_path):
    send(db, "work")
    (tmp_path / "finish").touch()
    worker, init = container(*command(tmp_path, WAITING_JOB))
    read_pids(worker)

    os.kill(init, signal.SIGTERM)

    assert "parent exits" in finish(worker)


def test_reload_overrides_preload(start, db):
    send(db, "work")

    handler, _, group = read_pids(start(WAITING_JOB, "--reload"))

    assert handler == group


@pytest.mark.parametrize("hang", ["time.sleep(600)", "re.match('(a+)+b', 'a' * 99)", "os.setsid(); sum(range(10**15))"])
def test_a_hung_process_is_killed_and_replaced_without_an_import(start, db, hang):
    source = f"""
import re
say("imported")

@app.job
def hang():
    say("hanging", os.getpid())
    {hang}

@app.job
def work():
    say("worked")
"""
    send(db, "hang", timeout=0.3, max_attempts=1)
    send(db, "work")

    output = finish(start(source, "--once", "--concurrency=1", "--grace=1s"))

    assert (len(said(output, "imported")), len(said(output, "worked"))) == (2, 1)
    assert "shortens the pause" not in output
    assert not any(is_running(int(pid)) for pid in said(output, "hanging"))


def test_a_forwarded_signal_reaches_the_handler_process_and_the_parent(start, db):
    send(db, "work")
    worker = start(WAITING_JOB + "signal.signal(signal.SIGUSR1, lambda *_: say(os.getpid()))")
    handler, parent, _ = read_pids(worker)

    worker.send_signal(signal.SIGUSR1)

    assert {*read_pids(worker), *read_pids(worker)} == {handler, parent}


def test_each_process_renews_and_flushes_what_it_has_inherited(start, db, tmp_path):
    source = """
import logging.handlers, queue, random, tempfile
import numpy.random, sentry_sdk
from opentelemetry.sdk.trace import TracerProvider, export

class Transport(sentry_sdk.Transport):
    events = []
    def capture_envelope(self, envelope):
        self.events += filter(None, [envelope.get_event()])
    def flush(self, timeout, callback=None):
        while self.events:
            say("sentry", self.events.pop()["message"])

sentry_sdk.init("http://key@127.0.0.1/1", transport=Transport, default_integrations=False)
provider = TracerProvider()
exporter = export.ConsoleSpanExporter(formatter=lambda span: f"span {span.name}\\n")
provider.add_span_processor(export.BatchSpanProcessor(exporter, schedule_delay_millis=600_000))
logging.getLogger("vtq").addHandler(logging.StreamHandler())
logging.getLogger("vtq").setLevel(logging.INFO)
records = queue.Queue()
logging.getLogger("shop").addHandler(logging.handlers.QueueHandler(records))
logging.handlers.QueueListener(records, logging.StreamHandler()).start()
threading.Thread(target=time.sleep, args=[600], name="refresher", daemon=True).start()
directory = tempfile.TemporaryDirectory()
journal = open("journal", "w")
journal.write("header ")

@app.job
def work(n):
    os.listdir(directory.name)
    say("random", random.random())
    say("numpy", numpy.random.random())
    journal.write(f"{n} ")
    logging.getLogger("shop").warning("logged %s", n)
    provider.get_tracer("shop").start_span(str(n)).end()
    sentry_sdk.capture_message(str(n))
    atexit.register(say, "exit", n)
"""
    for n in range(3):
        send(db, "work", {"n": n})

    output = finish(start(source, "--once", "--concurrency=1", "--max-jobs=1"))

    for word in ("logged", "span", "sentry", "exit"):
        assert sorted(said(output, word)) == ["0", "1", "2"], output
    assert len({*said(output, "random"), *said(output, "numpy")}) == 6
    assert sorted((tmp_path / "journal").read_text().split()) == ["0", "1", "2", "header"]
    assert output.count("do not run in handler processes: refresher.") == 1


def test_the_socket_of_a_supervisor_stays_usable_and_blocking(url, db, tmp_path):
    source = """
socket.setdefaulttimeout(5)
copy = os.dup(1)
reader, writer = socket.socketpair()
reader.setblocking(True)

@app.job
def work():
    writer.send(str(os.get_blocking(copy) and os.get_blocking(reader.fileno())).encode())
    os.write(copy, reader.recv(100))
"""
    send(db, "work")
    arguments = [sys.executable, *command(tmp_path, source, "--once")]

    with socket.create_server(("127.0.0.1", 0)) as server:
        with socket.create_connection(server.getsockname()) as log:
            subprocess.run(arguments, stdout=log, cwd=tmp_path, env=os.environ | {"DATABASE_URL": url}, check=True)
        with server.accept()[0] as received:
            assert received.recv(100) == b"True"


@pytest.mark.parametrize("is_used", [False, True])
@pytest.mark.parametrize("executor", ["ThreadPoolExecutor", "ProcessPoolExecutor"])
def test_each_process_has_its_own_executor(start, db, executor, is_used):
    source = f"""
import concurrent.futures
pool = concurrent.futures.{executor}(1)
if {is_used} and IS_PARENT:
    pool.submit(abs, 0).result()

@app.job
def work(n):
    say("right", all(pool.submit(abs, -n).result(60) == n for _ in range(100)))
"""
    for n in range(4):
        send(db, "work", {"n": n}, max_attempts=1)

    output = finish(start(source, "--once", "--processes=2", "--concurrency=2"))

    assert said(output, "right") == ["True"] * 4, output


def test_a_pipe_for_replies_fails_in_jobs(start, db):
    source = """
import multiprocessing, pytest
helper = subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
replies = multiprocessing.SimpleQueue()
replies.put(1)

@app.job
def work():
    pytest.raises(BrokenPipeError, helper.stdin.write, b"x")
    pytest.raises(EOFError, replies.get)
    say("both failed")
"""
    send(db, "work", max_attempts=1)

    output = finish(start(source, "--once"))

    assert "both failed" in output
    assert "has opened to subprocess" in output


@pytest.mark.parametrize("queue", ["queue.Queue", "queue.SimpleQueue", "multiprocessing.Queue"])
def test_each_log_record_reaches_syslog_once(start, db, queue):
    with socket.create_server(("127.0.0.1", 0)) as server:
        source = f"""
import multiprocessing, queue
from logging.handlers import MemoryHandler, QueueHandler, QueueListener, SysLogHandler
records, log = {queue}(), logging.getLogger("shop")
buffer = MemoryHandler(99, target=SysLogHandler({server.getsockname()}, socktype=socket.SOCK_STREAM))
listener = QueueListener(records, buffer)
listener.start()
if IS_PARENT:
    buffer.handle(log.makeRecord("shop", logging.WARNING, "", 0, "imported", (), None))
app.on_startup(lambda: log.addHandler(QueueHandler(records)))
app.on_shutdown(listener.stop)

@app.job
def work():
    log.warning("worked")
"""
        for _ in range(3):
            send(db, "work")
        finish(start(source, "--once", "--concurrency=1", "--max-jobs=1"))

        received = b""
        while select.select([server], [], [], 0)[0]:
            with server.accept()[0] as connection:
                received += connection.recv(4096)
    assert (received.count(b"imported"), received.count(b"worked")) == (1, 3)


LOG_QUEUE = """
import multiprocessing
lines = multiprocessing.SimpleQueue()

@app.job
def log():
    lines.put("x" * 200_000)

@app.job
def crash():
    # This message exceeds the pipe, so its writer has the lock until the reader takes it.
    threading.Thread(target=lines.put, args=["x" * 200_000]).start()
    while lines._wlock.acquire(False):
        lines._wlock.release()
        time.sleep(0.02)
    os.kill(os.getpid(), signal.SIGKILL)

def receive():
    while not os.path.exists("receive"):
        time.sleep(0.02)
    while True:
        lines.get()

threading.Thread(target=receive, daemon=True).start()
"""


def test_the_worker_stops_if_a_killed_process_leaves_a_queue_locked(start, db, tmp_path):
    send(db, "crash", max_attempts=1)
    worker = start(LOG_QUEUE)
    wait_until(lambda: rows(db, "SELECT 1 FROM vtq.default_attempts"))
    (tmp_path / "receive").touch()

    assert "That queue stays locked" in finish(worker, 2)


def test_the_worker_stops_if_a_stuck_handler_leaves_a_queue_locked(start, db):
    source = """
@app.job
def hang():
    with lines._wlock:
        time.sleep(600)
"""
    send(db, "hang", timeout=1, max_attempts=1)

    assert "That queue stays locked" in finish(start(LOG_QUEUE + source, "--grace=1s"), 2)


def test_a_slow_reader_of_a_queue_does_not_stop_the_worker(start, db):
    source = """
@app.job
def end():
    # The worker repeats this job after its crash, possibly when the writer has finished.
    while not os.path.exists("receive") and lines._wlock.acquire(False):
        lines._wlock.release()
        time.sleep(0.02)
    os._exit(1)

@app.job
def resume():
    time.sleep(8)
    open("receive", "w").close()
"""
    for kind in ("log", "end", "resume"):
        send(db, kind, max_attempts=1)

    finish(start(LOG_QUEUE + source, "--once", "--processes=2", "--concurrency=2", "--max-jobs=1"))

    assert rows(db, "SELECT count(*) FROM vtq.default_archive") == [(2,)]


def test_a_slow_writer_of_a_queue_does_not_stop_the_worker_when_another_process_retires(start, db):
    source = """
@app.job
def write():
    with lines._wlock:
        open("locked", "w").close()
        time.sleep(8)

@app.job
def end():
    while not os.path.exists("locked"):
        time.sleep(0.02)
"""
    for kind in ("write", "end"):
        send(db, kind, max_attempts=1)

    finish(start(LOG_QUEUE + source, "--once", "--processes=2", "--concurrency=2", "--max-jobs=1"))

    assert rows(db, "SELECT count(*) FROM vtq.default_archive") == [(2,)]
