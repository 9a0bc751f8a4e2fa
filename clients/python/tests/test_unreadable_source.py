"""A job fails normally although Python cannot format its traceback."""

import pytest
from conftest import rows


class BrokenLoader:
    def get_source(self, name):
        raise RuntimeError("the archive is closed")


# Python 3.15 warns about a module without a spec, and the tests turn warnings into errors.
@pytest.mark.parametrize("loader", [BrokenLoader(), None])
def test_the_failure_is_recorded_and_reported(app, db, tmp_path, loader):
    path = tmp_path / "missing.py"
    module = {"__name__": "missing", "__loader__": loader, "__spec__": None}
    exec(compile("def look_up():\n    raise KeyError(7)", path, "exec"), module)  # noqa: S102
    heard = []
    app.on_dead_letter(lambda failure: heard.append(type(failure.error)))

    @app.job(max_attempts=1, timeout=20)
    def job():
        module["look_up"]()

    job.enqueue(db)
    app.run(once=True)

    [(error_class, detail)] = rows(db, "SELECT error_class, error_detail FROM vtq.default_attempts")
    assert (error_class, heard) == ("KeyError", [KeyError])
    assert f'File "{path}", line 2, in look_up' in detail
