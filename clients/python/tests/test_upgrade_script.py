"""The manual's Alembic migration runs the script of `vtq migrate --sql --from`."""

import io
import re
import subprocess

import psycopg
import pytest
from alembic import command
from alembic.config import Config
from conftest import rows
from dumps import restore
from test_manual import blocks

from vtq._program import find_binary


@pytest.mark.parametrize(
    ("driver", "dump", "release"),
    [
        ("psycopg2", "format_3.sql.gz", "0.1.0"),
        ("asyncpg", "format_4.sql.gz", "0.2.0"),
        ("psycopg", "format_6.sql.gz", "0.3.0"),
        ("psycopg", "format_13.sql.gz", "0.7.0"),
    ],
)
def test_alembic_upgrades_the_schema(empty_url, tmp_path, driver, dump, release):
    restore(empty_url, dump)
    command.init(Config(tmp_path / "alembic.ini"), str(tmp_path / "db"), "async" if driver == "asyncpg" else "generic")
    [migration] = blocks("upgrading")
    (tmp_path / "db/versions/upgrade_vtq.py").write_text(migration)
    script = subprocess.check_output([find_binary(), "migrate", "--sql", "--from", release])
    [script_name] = re.findall(r"vtq-[\d.]+\.sql", migration)
    (tmp_path / "db/versions" / script_name).write_bytes(script)
    # Without a file, Alembic leaves the logging of this process alone.
    config = Config()
    config.set_main_option("script_location", str(tmp_path / "db"))
    config.set_main_option("sqlalchemy.url", re.sub(r"^\w+", f"postgresql+{driver}", empty_url).replace("%", "%%"))

    config.output_buffer = io.StringIO()
    command.upgrade(config, "head", sql=True)
    assert script.decode().strip() in config.output_buffer.getvalue()

    command.upgrade(config, "head")

    said = subprocess.check_output([find_binary(), "migrate", "--json", "--database-url", empty_url], text=True)
    assert re.search(r'"installed_functions": ?false', said)
    with psycopg.connect(empty_url) as connection:
        assert rows(connection, "SELECT version_num FROM alembic_version") == [("upgrade_vtq",)]
