"""Finding and starting the vtq program."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import vtq


def test_a_missing_loader_is_named(tmp_path, monkeypatch):
    program = tmp_path / "vtq"
    program.write_text(f"#!{tmp_path}/missing\n")
    program.chmod(0o755)
    monkeypatch.setenv("VTQ_BINARY", str(program))

    with pytest.raises(vtq.EngineError, match="its dynamic loader does not"):
        vtq.App().migrate()


def test_the_program_is_found_in_the_layout_of_pip_install_target(tmp_path):
    shutil.copytree(Path(vtq.__file__).parent, tmp_path / "vtq")
    program = tmp_path / "bin" / "vtq"
    program.parent.mkdir()
    program.write_text("#!/bin/sh\necho the packaged program >&2\nexit 1\n")
    program.chmod(0o755)
    environment = {name: value for name, value in os.environ.items() if name != "VTQ_BINARY"}

    result = subprocess.run(
        [sys.executable, "-c", "import vtq; vtq.App().migrate()"],
        env=environment | {"PYTHONPATH": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )

    assert "EngineError: the packaged program" in result.stderr


def test_a_system_without_unix_signals_imports_the_package_and_explains_the_missing_program(tmp_path):
    shutil.copytree(Path(vtq.__file__).parent, tmp_path / "vtq")
    # This hides the metadata of an installed wheel, which would lead to its program.
    (tmp_path / "vtq_postgres-0.dist-info").mkdir()
    (tmp_path / "vtq_postgres-0.dist-info" / "RECORD").write_text("vtq/__init__.py,,\n")
    script = """
import asyncio, concurrent.futures.thread, os, random, signal
del os.register_at_fork, signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2
import vtq
app = vtq.App()
@app.job()
def job() -> None: ...
app.run()
"""
    environment = {"PYTHONPATH": str(tmp_path), "PATH": str(tmp_path), "DATABASE_URL": "postgres:///unused"}

    result = subprocess.run(
        [sys.executable, "-c", script], env=environment, capture_output=True, text=True, check=False
    )

    assert "EngineError: the vtq program was not found" in result.stderr
