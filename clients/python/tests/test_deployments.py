"""A worker with old code that starts after a deployment."""

from conftest import finish, rows, wait_until

JOBS = """
import vtq
app = vtq.App()

@app.job(queue="billing", schedule="0 {hour} 29 2 *")
def invoice() -> None: ...
"""


def test_a_set_among_the_arguments_is_the_same_in_every_process(url, python, tmp_path, monkeypatch):
    (tmp_path / "regions.py").write_text("""
import vtq
app = vtq.App()

@app.job(queue="regions", schedule=vtq.Schedule("0 0 29 2 *", arguments={"regions": set("abcdefgh")}))
def report(regions: set[str]) -> None: ...
""")
    for seed in "12":
        monkeypatch.setenv("PYTHONHASHSEED", seed)
        assert "changed" not in finish(python(url, "-m", "vtq", "migrate", "regions", cwd=tmp_path))


def test_late_restart_warns_and_doctor_reports_it(url, db, python, tmp_path):
    def start(module, hour, worker_count):
        (tmp_path / f"{module}.py").write_text(JOBS.format(hour=hour))
        worker = python(url, "-m", "vtq", "start", module, cwd=tmp_path)
        declared = "SELECT FROM vtq._worker WHERE declared ? 'schedule invoice'"
        wait_until(lambda: len(rows(db, declared)) == worker_count)
        return worker

    def notes_later():
        db.execute("UPDATE vtq._worker SET started_at = now() - interval '16 min'")
        db.execute("UPDATE vtq._declaration SET declared_at = now() - interval '16 min'")
        return rows(db, "SELECT says FROM vtq.doctor('{billing}') WHERE object = 'schedule invoice'")

    new, old = start("new", 2, 1), start("old", 1, 2)
    assert notes_later() == []
    old.terminate()

    assert 'cron from "0 2 29 2 *" to "0 1 29 2 *"' in finish(old)
    [(note,)] = notes_later()
    assert 'cron "0 1 29 2 *" instead of "0 2 29 2 *"' in note
    finish(python(url, "-m", "vtq", "migrate", "new", cwd=tmp_path))
    assert notes_later() == []
    new.terminate()
    finish(new)
