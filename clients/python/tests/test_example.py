"""Runs examples/python. If VTQ_PYTHON_VENV is set, it uses only what tests/install has installed there."""

import os
import shutil
import sys
from pathlib import Path

import psycopg
from conftest import finish, rows, wait_until

EXAMPLE = Path(__file__).parents[3] / "examples/python"


def test_the_order_service_runs(empty_url, python, tmp_path, monkeypatch, plugin):
    project = shutil.copytree(EXAMPLE, tmp_path / "shop")
    if venv := os.environ.get("VTQ_PYTHON_VENV"):
        monkeypatch.setattr(sys, "executable", f"{venv}/bin/python")
        monkeypatch.setenv("PATH", str(tmp_path))
        monkeypatch.delenv("PYTHONPATH")
        monkeypatch.delenv("VTQ_BINARY")

    assert "1 passed" in finish(python("", "-m", "pytest", cwd=project))
    assert "vtq_run_jobs" in finish(python("", "-m", "pytest", "--fixtures", cwd=project))
    finish(python(empty_url, "shop.py", cwd=project))
    with psycopg.connect(empty_url, autocommit=True) as db:
        db.execute("SELECT vtq.schedule_run('nightly_report')")
        worker = python(empty_url, "-m", "vtq", "start", "shop", cwd=project)
        wait_until(lambda: worker.poll() is not None or rows(db, "SELECT count(*) FROM vtq.orders") == [(0,)])
        worker.terminate()
        output = finish(worker)

        assert output.count("charged ") == 99 and "sending the nightly report" in output
        assert rows(db, "SELECT error_message FROM vtq.dlq_list('orders')") == [("order 1 has no amount",)]
        assert rows(db, "SELECT count(*) FROM vtq.orders_attempts WHERE error_class = 'ConnectionError'") == [(10,)]
        assert rows(db, "SELECT * FROM vtq.workers()") == []
