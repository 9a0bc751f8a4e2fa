"""Selects the database for the engine, and converts Django's settings for it to a connection string."""

import os
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.db import connections

# These parameters configure psycopg. The others are libpq's.
_DRIVER_PARAMETERS = {"autocommit", "client_encoding", "context", "prepare_threshold"}

# The NAME of each alias at startup. Django's test runner replaces it with the name of the test database.
_real_names: dict[str, str] = {}


def remember_names() -> None:
    for alias in connections:
        _real_names.setdefault(alias, connections.settings[alias]["NAME"])


def connection_string(alias: str) -> str:
    connection = connections[alias]
    if connection.vendor != "postgresql":
        raise ImproperlyConfigured(f"vtq needs PostgreSQL, but the database {alias!r} uses {connection.display_name}")
    if is_testing() and not _is_replaced(alias):
        _require_access(alias)
    parameters = {
        name: value
        for name, value in connection.get_connection_params().items()
        if value is not None and name not in _DRIVER_PARAMETERS and not name.endswith("_factory")
    }
    if role := connection.settings_dict["OPTIONS"].get("assume_role"):
        escaped = re.sub(r"([\\\s])", r"\\\1", role)
        inherited = parameters.get("options", os.environ.get("PGOPTIONS", ""))
        parameters["options"] = f"{inherited} -c role={escaped}".strip()
    return " ".join(f"{name}={_quote(str(value))}" for name, value in parameters.items())


def is_testing() -> bool:
    # Django's test environment adds the outbox, also if no test needs a database.
    return hasattr(sys.modules.get("django.core.mail"), "outbox") or any(map(_is_replaced, connections))


def alias_of(url: str) -> str | None:
    """Returns the alias whose real database has the name in `url`. Hosts are ignored, because one has many names."""
    name = _database_name(url)
    for alias in connections:
        current = connections.settings[alias]["NAME"]
        # Without vtq.django in INSTALLED_APPS, only the default name of a test database reveals the real one.
        real = _real_names.get(alias, str(current).removeprefix("test_"))
        if name == real and connections[alias].vendor == "postgresql":
            return alias
    return None


def _is_replaced(alias: str) -> bool:
    current = connections.settings[alias]["NAME"]
    return bool(_real_names.get(alias, current) != current)


def _require_access(alias: str) -> None:
    """Lets the test runner reject a test that has not asked for a database, and would get the real one."""

    def connect() -> None:
        try:
            connections[alias].cursor().close()
        finally:
            connections[alias].close()

    # Django refuses to connect in a thread that runs an event loop.
    with ThreadPoolExecutor(1) as thread:
        thread.submit(connect).result()


def _database_name(url: str) -> Any:
    from django.db.backends.postgresql.psycopg_any import is_psycopg3

    module, function = ("psycopg.conninfo", "conninfo_to_dict") if is_psycopg3 else ("psycopg2.extensions", "parse_dsn")
    try:
        parameters = getattr(import_module(module), function)(url)
    except Exception:  # noqa: BLE001
        # The engine also accepts the URLs of other clients, such as SQLAlchemy.
        found = re.search(r"://[^/]*/([^?;]+)|\bdatabase=([^;]+)", url, re.IGNORECASE)
        return found and (found[1] or found[2])
    return parameters.get("dbname") or os.environ.get("PGDATABASE") or parameters.get("user")


def _quote(value: str) -> str:
    return "'" + value.replace("\\", "\\\\").replace("'", "\\'") + "'"
