"""Runs the Python code in the manual and the README. docs/internals/writing.md describes the form of a page."""

import json
import os
import re
import runpy
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest
from conftest import finish, rows

import vtq.testing

ROOT = Path(__file__).parents[3]
MANUAL = ROOT / "docs/manual"
FILE_NAME = re.compile(r"# (\w+\.py)\n")
PROGRAMS = [
    page.stem
    for page in sorted(MANUAL.glob("*.md"))
    if "```python\nimport" in page.read_text() and "```text output" in page.read_text()
]


def blocks(page, language="python"):
    path = ROOT / "README.md" if page == "README" else MANUAL / f"{page}.md"
    return re.findall(rf"^```{language}\n(.*?)^```", path.read_text(), re.MULTILINE | re.DOTALL)


def save(page, directory):
    """A block that starts with a file name begins that file. Any other block continues the previous one."""
    name = "example.py"
    for block in blocks(page):
        name = named[1] if (named := FILE_NAME.match(block)) else name
        with open(directory / name, "a") as file:
            file.write(block)


def commands(page):
    """Returns the arguments of each `python` command."""
    lines = "".join(blocks(page, "console")).splitlines()
    return [shlex.split(line)[2:] for line in lines if line.startswith("$ python ")]


def stdout_of(process):
    stdout, stderr = process.communicate(timeout=120)
    assert process.returncode == 0, stdout + stderr
    return stdout


@pytest.fixture
def run_page(url, tmp_path, monkeypatch):
    """Runs a page's program in this process, which saves the imports. Returns its variables."""
    monkeypatch.setenv("DATABASE_URL", url)
    programs = []

    def run(page):
        save(page, tmp_path)
        programs.append(runpy.run_path(tmp_path / "example.py"))
        return programs[-1]

    yield run
    for program in programs:
        program["conn"].close()


@pytest.mark.parametrize(
    "page", [page for page in PROGRAMS if page not in ("python", "retries", "waits", "child-jobs")]
)
def test_a_page_prints_what_it_shows(run_page, capsys, page):
    run_page(page)

    assert capsys.readouterr().out == blocks(page, "text output")[0]


def test_the_page_about_retries_retries_and_completes_in_a_transaction(run_page, db, capsys):
    db.execute("CREATE TABLE receipt (purchase integer)")
    page = run_page("retries")
    page["write_receipt"].enqueue(db, 4)
    vtq.testing.drain(page["app"])

    assert capsys.readouterr().out == blocks("retries", "text output")[0]
    assert rows(db, "SELECT * FROM receipt") == [(4,)]
    for status, outcome in {410: vtq.PermanentError, 429: vtq.Defer, 401: RuntimeError, 503: RuntimeError}.items():
        pytest.raises(outcome, page["check"], status, "body")
    page["check"](204, "")


def test_the_page_about_child_jobs_runs(run_page, db, capsys):
    page = run_page("child-jobs")
    assert capsys.readouterr().out == blocks("child-jobs", "text output")[0]

    page["graph"].enqueue(db)
    vtq.testing.run_jobs(db, page["app"])

    assert capsys.readouterr().out == "graph: publish(resize(fetch()), scan(fetch()))\n"


def test_the_page_about_waits_runs(run_page, db, capsys):
    page = run_page("waits")
    assert capsys.readouterr().out == blocks("waits", "text output")[0]
    late = page["review"].enqueue(db)

    vtq.testing.run_jobs(db, page["app"])
    db.execute("UPDATE vtq._step SET due_at = now() WHERE name = 'first day'")
    db.execute("SELECT vtq.run_now('default', %s)", [int(late)])
    vtq.testing.run_jobs(db, page["app"])
    page["review"].signal(db, late, "approved", "late")
    vtq.testing.run_jobs(db, page["app"])

    assert capsys.readouterr().out == "Please approve\nreview: late\n"


@pytest.mark.parametrize("page", ["README", "python"])
def test_a_first_example_runs_twice_in_an_empty_project(empty_url, python, tmp_path, page):
    (tmp_path / "example.py").write_text(blocks(page)[0])
    shown = "Welcome, joe@example.com\n" if page == "README" else blocks(page, "text output")[0]

    for _ in range(2):
        assert stdout_of(python(empty_url, "example.py", cwd=tmp_path)) == shown


def test_the_first_job_runs_twice_in_an_empty_project(empty_url, python, tmp_path):
    save("quick-start", tmp_path)

    for _ in range(2):
        output = [stdout_of(python(empty_url, *command, cwd=tmp_path)) for command in commands("quick-start")]
        assert output[-1] == blocks("quick-start", "text output")[0]


def test_the_guide_runs_a_job_that_another_module_declares(url, db, python, tmp_path):
    save("python", tmp_path)
    migrate, start = commands("python")
    finish(python(url, *migrate, cwd=tmp_path))
    db.execute("""SELECT vtq.enqueue('{"queue": "mails", "kind": "welcome", "payload": {"email": "ann"}}')""")

    assert stdout_of(python(url, *start, cwd=tmp_path)) == "Welcome, ann\n"


def test_the_guide_enqueues_in_a_session_and_renames_the_event_for_structlog(empty_url, python, tmp_path):
    save("python", tmp_path)
    (tmp_path / "example.py").rename(tmp_path / "jobs.py")
    url = re.sub(r"^\w+:", "postgresql+psycopg:", empty_url)
    program = f"""
import logging, sqlalchemy.orm, checkout, jobs, log_setup
handler = logging.StreamHandler()
handler.setFormatter(logging.Formatter("%(vtq_event)s %(event)s", defaults=dict(event="has no event")))
logging.basicConfig(level=logging.INFO, handlers=[handler])
with sqlalchemy.orm.Session(sqlalchemy.create_engine({url!r})) as session:
    session.execute(sqlalchemy.text("CREATE TABLE purchase (id serial)"))
    checkout.check_out(session, 5)
jobs.app.run(once=True)
"""
    output = finish(python(empty_url, "-c", program, cwd=tmp_path))

    assert "Charging Decimal('5') for purchase 1" in output
    assert "started has no event" in output


def test_the_differences_of_the_celery_page_hold(app):
    with pytest.raises(TypeError, match=r"cannot take \*args"):
        app.job(kind="variadic")(lambda *args: None).prepare()

    @app.job
    def upload(data: bytes): ...

    upload.prepare(b"text")
    with pytest.raises(vtq.PayloadError):
        upload.prepare(b"\x89PNG")


def test_the_tests_of_the_page_about_testing_pass(url, python, tmp_path, plugin):
    save("testing", tmp_path)

    assert "3 passed" in finish(python(url, "-m", "pytest", cwd=tmp_path))


def test_the_flask_guide_runs_in_an_empty_project(empty_url, python, tmp_path):
    save("flask", tmp_path)
    url = re.sub(r"^\w+:", "postgresql+psycopg:", empty_url)
    migrate, start = commands("flask")
    request = "import shop; assert shop.web.test_client().post('/customers', json={'email': 'ann'}).status_code == 201"

    finish(python(url, *migrate, cwd=tmp_path))
    finish(python(url, "-c", request, cwd=tmp_path))

    assert stdout_of(python(url, *start, "--once", cwd=tmp_path)) == "Welcome, ann\n"


@pytest.fixture
def deployed_job(db, tmp_path):
    """Saves the module that the page about deployment uses, and enqueues its job."""
    save("quick-start", tmp_path)
    db.execute("SELECT vtq.create_queue('emails')")
    db.execute("""SELECT vtq.enqueue('{"queue": "emails", "kind": "welcome", "payload": {"to": "ann"}}')""")


def test_the_container_command_serves_its_probes_and_stops(deployed_job, container, monkeypatch):
    dockerfile, (manifest,) = blocks("deploy-worker", "dockerfile")[0], blocks("deploy-worker", "yaml")
    variables = dict(pair.split("=") for pair in re.search(r"^ENV (.*)", dockerfile, re.MULTILINE)[1].split())
    program, *arguments = json.loads(re.search(r"^CMD (.*)", dockerfile, re.MULTILINE)[1])
    probes = re.findall(r"path: (\S+), port: (\d+)", manifest)
    assert program == "python" and {f"0.0.0.0:{port}" for _, port in probes} == {variables["VTQ_HTTP"]}
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    for name, value in (variables | {"VTQ_HTTP": address}).items():
        monkeypatch.setenv(name, value)

    worker, init = container(*arguments)

    assert worker.stdout.readline() == "Welcome, ann\n"
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for path, _ in probes:
        direct.open(f"http://{address}{path}").close()
    os.kill(init, signal.SIGTERM)
    finish(worker)


def test_the_systemd_unit_is_valid_and_its_command_stops(deployed_job, url, python, tmp_path, monkeypatch):
    assert shutil.which("systemd-analyze"), "systemd-analyze is missing: install the package systemd"
    unit = blocks("deploy-worker", "ini")[0].replace("/srv/shop/.venv/bin/python", sys.executable)
    (tmp_path / "shop-worker.service").write_text(unit)
    settings = dict(re.findall(r"^(\w+)=(.*)", unit, re.MULTILINE))
    monkeypatch.setenv(*settings["Environment"].split("="))

    verify = ["systemd-analyze", "verify", "--man=no", tmp_path / "shop-worker.service"]
    verified = subprocess.run(verify, capture_output=True, text=True, check=False)
    worker = python(url, *shlex.split(settings["ExecStart"])[1:], cwd=tmp_path)

    # An unknown setting is only a warning.
    assert verified.returncode == 0 and "shop-worker" not in verified.stderr, verified.stderr
    assert worker.stdout.readline() == "Welcome, ann\n"
    worker.terminate()
    finish(worker)
