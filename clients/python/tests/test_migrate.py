"""What `App.migrate` and `python -m vtq migrate` accept, reject and report."""

import psycopg
import pytest
from conftest import finish, rows

import vtq


@pytest.mark.parametrize(
    ("arguments", "queues", "warning"),
    [("queues={'emails': {}}", [("default",), ("emails",)], ""), ("", [("default",)], "the app has no jobs")],
)
def test_the_command_migrates_an_app_without_jobs(url, db, python, tmp_path, arguments, queues, warning):
    (tmp_path / "sender.py").write_text(f"import vtq\napp = vtq.App({arguments})")

    output = finish(python(url, "-m", "vtq", "migrate", "sender", cwd=tmp_path))

    assert warning in output and bool(warning) == bool(output)
    assert rows(db, "SELECT queue_name FROM vtq.metrics_all() ORDER BY 1") == queues


def test_what_was_deleted_from_the_code_is_reported(url, caplog):
    before, after = vtq.App(url, queues={"default": {"max_attempts": 3}}), vtq.App(url)
    before.job(kind="report", schedule="@yearly")(lambda: None)
    after.job(kind="report")(lambda: None)

    before.migrate()
    assert caplog.messages == [
        "vtq: changed the queue default: max_attempts from 10 to 3",
        "vtq: added the schedule report",
    ]
    caplog.clear()
    after.migrate()

    assert "--unset max-attempts" in caplog.text


@pytest.mark.parametrize("options", [{"priority": 1}, {"max_attempts": 0}, {"backoff": {"base": "10m"}}])
def test_options_that_no_send_can_use_fail_the_migration(app, options, caplog):
    app.job(kind="report", **options)(lambda: None)

    with pytest.raises(vtq.EngineError, match=f"job `report` in queue `default` cannot be enqueued: {min(options)}"):
        app.migrate()


def test_a_blocked_migration_names_the_session_and_has_a_timeout(url, app, python, tmp_path):
    (tmp_path / "jobs.py").write_text("import vtq\napp = vtq.App(queues={'default': {}})")
    with psycopg.connect(url) as blocker:
        blocker.execute("LOCK vtq._queue")
        waiting = python(url, "-m", "vtq", "migrate", "jobs", cwd=tmp_path)
        assert str(blocker.info.backend_pid) in waiting.stderr.readline()
        assert waiting.poll() is None

        limited = python(url, "-m", "vtq", "migrate", "jobs", "--timeout", "100ms", cwd=tmp_path)
        with pytest.raises(vtq.EngineError):
            app.migrate(timeout=0.1)
        assert "error: " in finish(limited, 2)
    finish(waiting)


def test_an_app_that_only_declares_a_job_is_not_told_to_reset_its_queue(url, db, caplog):
    db.execute("""SELECT vtq.create_queue('reports', '{"max_in_flight": 2}')""")
    app = vtq.App(url)
    export = app.declare(queue="reports", kind="export")(lambda: None)

    app.migrate()
    assert "--unset" not in caplog.text

    export.handler(lambda: None)
    app.migrate()
    assert "--unset" in caplog.text
