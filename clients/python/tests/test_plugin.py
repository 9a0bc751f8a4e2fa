"""The pytest plugin. test_manual.py and test_fastapi.py use its fixtures."""

from conftest import finish

TESTS = """
import sys

def test_nothing_is_imported(request):
    assert request.config.pluginmanager.has_plugin("vtq")
    assert not {"vtq", "pydantic"} & sys.modules.keys()

def test_without_an_app(vtq_run_jobs):
    pass
"""


def test_the_plugin_imports_nothing_until_it_is_used(python, tmp_path, plugin):
    (tmp_path / "test_other.py").write_text(TESTS)

    output = finish(python("", "-m", "pytest", cwd=tmp_path), 1)

    assert "1 passed, 1 error" in output and "fixture 'vtq_app' not found" in output
