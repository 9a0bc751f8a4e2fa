"""Uses `django.tasks` on Python 3.12 and later, and its backport on Python 3.11."""

from pathlib import Path

import psycopg
from conftest import finish, rows

SITE = Path(__file__).parent / "django_site"


def test_tasks_are_enqueued_in_a_transaction_and_run_by_the_worker(empty_url, python, monkeypatch):
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")

    def run(*arguments):
        return finish(python(empty_url, *arguments, cwd=SITE))

    with psycopg.connect(empty_url, autocommit=True) as db:
        db.execute("CREATE TABLE effect (n serial, text text)")
        run("-m", "django", "migrate")
        assert run("enqueue.py") == "emails/1\n"
        log = run("-m", "django", "vtq_worker", "--once", "--concurrency", "1", "--", "--quiet")

        assert rows(db, "SELECT text FROM effect ORDER BY n") == [("urgent emails/2 1",), ("routine emails/1 1",)]
        assert rows(db, "SELECT error_class FROM vtq.dlq_list('emails')") == [("LookupError",)]
        assert "LookupError: no address" in log
        queued = "SELECT state, headers ->> 'vtq_kind' FROM vtq.find('default') ORDER BY msg_id"
        assert rows(db, queued) == [("delayed", "shop.tasks.record"), ("delayed", "typed")]


def test_results_are_stored_and_awaited(empty_url, python, monkeypatch):
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings_with_results")

    finish(python(empty_url, "results.py", cwd=SITE))


def test_task_finished_reports_the_recorded_status(empty_url, python, monkeypatch):
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings_with_results")

    finish(python(empty_url, "finished.py", cwd=SITE))
