"""Django's tasks notice a timeout, in a worker and in the test helper."""

import pytest
from conftest import finish, rows, send

SETTINGS = """
import os
from psycopg.conninfo import conninfo_to_dict

options = conninfo_to_dict(os.environ["DATABASE_URL"])
SECRET_KEY = "test"
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname"), "OPTIONS": options}}
INSTALLED_APPS = ["vtq.django", "shop"]
TASKS = {"default": {"BACKEND": "vtq.django.Backend"}}
"""
TASKS = """
import asyncio, os, time
from vtq.django import raise_if_cancelled
from vtq.django._tasks import framework

raise_if_cancelled()

@framework.task
async def fetch():
    try:
        await asyncio.sleep(30)
    except asyncio.CancelledError:
        os.write(1, b"coroutine cancelled")
        raise

@framework.task
def export():
    try:
        while True:
            raise_if_cancelled()
            time.sleep(0.01)
    finally:
        os.write(1, b"function cancelled")
"""
LATE_TASKS = """
import asyncio, time
from vtq.django import _cancellation, raise_if_cancelled
from vtq.django._tasks import framework

@framework.task
def late():
    # No public check could wait for the timeout without seeing it.
    while not _cancellation._current.get()._cancel_cause:
        time.sleep(0.01)

@framework.task
def stop_function():
    try:
        while True:
            raise_if_cancelled()
            time.sleep(0.01)
    except asyncio.CancelledError:
        pass

@framework.task
async def stop_coroutine():
    try:
        await asyncio.sleep(600)
    except asyncio.CancelledError:
        pass

@framework.task
def return_coroutine():
    return asyncio.sleep(0)
"""
WORKER = ["vtq_worker", "--once"]
HELPER = ["shell", "-c", "from vtq.django.testing import run_jobs; run_jobs()"]


@pytest.mark.parametrize("command", [WORKER, HELPER], ids=["worker", "run_jobs"])
def test_tasks_notice_their_timeout(url, db, python, tmp_path, command):
    (tmp_path / "settings.py").write_text(SETTINGS)
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/tasks.py").write_text(TASKS)
    for name in ("fetch", "export"):
        send(db, f"shop.tasks.{name}", {"args": [], "kwargs": {}}, timeout=1, max_attempts=1)

    output = finish(python(url, "-m", "django", *command, "--settings=settings", cwd=tmp_path))

    assert "coroutine cancelled" in output
    assert "function cancelled" in output
    assert rows(db, "SELECT headers #>> '{vtq_dead_letter,error_class}' FROM vtq.default_dlq") == [("timed_out",)] * 2


def test_only_a_task_that_has_done_its_work_succeeds(url, db, python, tmp_path):
    (tmp_path / "settings.py").write_text(SETTINGS)
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/tasks.py").write_text(LATE_TASKS)
    for name in ("late", "stop_function", "stop_coroutine"):
        send(db, f"shop.tasks.{name}", {"args": [], "kwargs": {}}, timeout=1, max_attempts=1)
    send(db, "shop.tasks.return_coroutine", {"args": [], "kwargs": {}}, max_attempts=1)

    finish(python(url, "-m", "django", *WORKER, "--grace=1m", "--settings=settings", cwd=tmp_path))

    assert rows(db, "SELECT msg_id FROM vtq.default_archive") == [(1,)]
    dead = rows(db, "SELECT error_class FROM vtq.dlq_list('default') ORDER BY error_class = 'timed_out'")
    assert dead == [("TypeError",), ("timed_out",), ("timed_out",)]
