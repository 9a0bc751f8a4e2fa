"""Converts an application's connection settings to the engine's connection string, without changing their meaning."""

import math
import os
import re
import ssl
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Protocol
from urllib.parse import quote

# These arguments of psycopg, psycopg2 and asyncpg affect only the driver's own objects.
_DRIVER_ONLY = re.compile(
    r".*_(factory|class)|.*statement_(cache|name|life|size).*|autocommit|command_timeout|context|loop|prepare_threshold"
)
_ALIASES = {"database": "dbname"}


class URL(Protocol):
    """A `sqlalchemy.URL`."""

    def render_as_string(self, hide_password: bool = ...) -> str: ...


def check(url: object, connect_args: Mapping[str, Any]) -> None:
    if not (url is None or isinstance(url, str) or hasattr(url, "render_as_string")):
        raise TypeError(
            f"database_url must be a string or a sqlalchemy.URL, not {type(url).__name__}: "
            "pass keyword settings in connect_args"
        )
    _to_libpq(connect_args)


def connection_string(url: str | URL | None, connect_args: Mapping[str, Any]) -> str | None:
    """Returns `None` if the engine can read the environment as it is."""
    parameters = _to_libpq(connect_args)
    if url is None and not parameters.keys() & {"host", "dbname", "service"}:
        url = os.environ.get("DATABASE_URL")
        if not parameters and (os.environ.get("VTQ_SHARD_URLS") or not _names_driver(url)):
            return None
    if isinstance(url, str) and _names_driver(url):
        # Without SQLAlchemy, the engine's reading of the URL is the only one.
        with suppress(ImportError):
            from sqlalchemy import make_url

            url = make_url(url)
    if url is not None and not isinstance(url, str):
        url, parameters = "", _to_libpq(_settings_of(url)) | parameters
    if url and parameters and re.match(r"[\w+.:-]+://", url):
        query = "&".join(f"{name}={quote(value, safe='')}" for name, value in parameters.items())
        return f"{url}{'&' if '?' in url else '?'}{query}"
    pairs = ("{}='{}'".format(name, _escape(value, "'")) for name, value in parameters.items())
    return " ".join([url or "", *pairs]).strip()


def _names_driver(url: str | None) -> bool:
    return bool(url and re.match(r"postgres(ql)?\+\w+://", url))


def _settings_of(url: Any) -> dict[str, Any]:
    """Reads a `sqlalchemy.URL` as SQLAlchemy's dialects do."""
    if not url.drivername.startswith("postgres"):
        raise ValueError(f"vtq needs PostgreSQL, but the database URL starts with {url.drivername}://")
    settings = url.translate_connect_args(username="user") | dict(url.query)
    # Several servers are written as ?host=a:5432&host=b:5433.
    if (hosts := url.normalized_query.get("host")) and "port" not in url.query:
        pairs = [re.fullmatch(r"([^:]*):(\d+)", host) or (host, host, "") for host in hosts]
        settings["host"] = [pair[1] for pair in pairs]
        if any(pair[2] for pair in pairs):
            settings["port"] = [pair[2] for pair in pairs]
    return dict(settings)


def _to_libpq(settings: Mapping[str, Any]) -> dict[str, str]:
    parameters: dict[str, str] = {}
    for name, value in settings.items():
        if value is None or _DRIVER_ONLY.fullmatch(name):
            continue
        if name == "ssl":
            parameters |= _tls(value, settings)
        elif name == "direct_tls":
            parameters["sslnegotiation"] = "direct" if value else "postgres"
        elif name == "timeout":
            parameters["connect_timeout"] = str(math.ceil(float(value)))
        elif name == "server_settings":
            parameters["options"] = " ".join(f"-c {key}={_escape(str(item), ' ')}" for key, item in value.items())
        else:
            parameters[_ALIASES.get(name, name)] = _text(name, value)
    return parameters


def _tls(value: object, settings: Mapping[str, Any]) -> dict[str, str]:
    """Converts asyncpg's argument `ssl`, for which `True` means full verification."""
    if isinstance(value, ssl.SSLContext):
        raise TypeError(
            "the setting ssl cannot be an SSLContext, because the worker connects from another process: pass "
            'sslmode="verify-full" and sslrootcert, and for a client certificate also sslcert and sslkey'
        )
    if value is True:
        return {"sslmode": "verify-full", "sslrootcert": _text("sslrootcert", settings.get("sslrootcert") or "system")}
    return {"ssl": _text("ssl", value)} if value else {"sslmode": "disable"}


def _text(name: str, value: object) -> str:
    if isinstance(value, list | tuple):
        return ",".join(_text(name, item) for item in value)
    if not isinstance(value, str | int | os.PathLike):
        raise TypeError(f"the setting {name} must be a string, an integer or a path, not {type(value).__name__}")
    return str(int(value)) if isinstance(value, int) else os.fsdecode(value)


def _escape(text: str, special: str) -> str:
    return text.replace("\\", "\\\\").replace(special, f"\\{special}")
