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


def test_late_restart_keeps_the_new_schedule(url, db, python, tmp_path):
    def start(module, hour, worker_count):
        (tmp_path / f"{module}.py").write_text(JOBS.format(hour=hour))
        worker = python(url, "-m", "vtq", "start", module, cwd=tmp_path)
        declared = "SELECT FROM vtq._worker WHERE declared ? 'schedule invoice'"
        wait_until(lambda: len(rows(db, declared)) == worker_count)
        return worker

    first = start("old", 1, 1)
    first.terminate()
    finish(first)
    new, old = start("new", 2, 1), start("old", 1, 2)
    old.terminate()

    assert "the schedule invoice of queue billing was not updated" in finish(old)
    assert rows(db, "SELECT cron FROM vtq.schedule_list()") == [("0 2 29 2 *",)]
    new.terminate()
    finish(new)
