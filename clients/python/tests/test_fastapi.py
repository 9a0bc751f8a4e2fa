"""Runs examples/fastapi."""

import shutil
from pathlib import Path

import psycopg
from conftest import finish, rows
from test_drivers import sqlalchemy_url

EXAMPLE = Path(__file__).parents[3] / "examples/fastapi"
REQUEST = """
from fastapi.testclient import TestClient
from bookstore.main import api
with TestClient(api) as client:
    client.post("/orders", json={"email": "ann@example.com"}).raise_for_status()
"""


def test_the_bookstore_passes_its_tests_and_runs(empty_url, python, tmp_path, plugin):
    project, url = shutil.copytree(EXAMPLE, tmp_path / "project"), sqlalchemy_url(empty_url, "asyncpg")

    assert "3 passed" in finish(python(url, "-m", "pytest", "-W", "error", cwd=project))
    with psycopg.connect(empty_url, autocommit=True) as db:
        assert rows(db, "SELECT FROM vtq.orders UNION ALL SELECT FROM vtq.orders_dlq") == []
        finish(python(url, "-m", "vtq", "migrate", "bookstore.jobs", cwd=project))
        finish(python(url, "-c", REQUEST, cwd=project))
        db.execute("SELECT vtq.schedule_run('report_unconfirmed')")

    output = finish(python(url, "-m", "vtq", "start", "bookstore.jobs", "--once", cwd=project))
    assert "Order 1 is confirmed" in output and "Unconfirmed orders: " in output
