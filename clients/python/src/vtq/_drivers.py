"""Runs a statement on the caller's connection, whatever its driver.

A statement has one text parameter, written `$1`, and returns one text value. Type adapters, codecs and row factories
that the caller has configured therefore have no effect. This module imports no driver that the caller has not imported.
"""

import functools
import re
import sys
from collections.abc import Callable
from typing import Any, Literal, TypeVar, cast
from weakref import WeakKeyDictionary

Connection = Any
"""A connection, session or pool of psycopg, psycopg2, asyncpg, SQLAlchemy or Django."""

_Driver = Literal["psycopg", "sqlalchemy", "django", "pool", "engine"]
_Name = TypeVar("_Name", bound=str)

_INVALID_SCHEMA_NAME = "3F000"
_UNDEFINED_FUNCTION = "42883"
_NO_QUEUE = "VT001"
_QUEUE_FUNCTION = re.compile(r"vtq\._([\w-]+)\.send\(")
_MIGRATE = "run `python -m vtq migrate MODULE` or app.migrate()"


def fetch(conn: Connection, sql: str, parameter: str) -> str:
    """Runs a statement that only reads."""
    try:
        return _fetch(conn, sql, parameter)
    except Exception as error:
        _explain_missing_schema(error)
        raise


async def afetch(conn: Connection, sql: str, parameter: str) -> str:
    try:
        return await _afetch(conn, sql, parameter)
    except Exception as error:
        _explain_missing_schema(error)
        raise


def write(conn: Connection, sql: str, parameter: str, *, sends: str | None = None) -> str:
    """Like `fetch`, for a statement that writes. `sends` describes its messages, for a warning if they are lost."""
    try:
        return _fetch(conn, sql, parameter, is_write=True, sends=sends)
    except Exception as error:
        _explain_missing_schema(error)
        raise


async def awrite(conn: Connection, sql: str, parameter: str, *, sends: str | None = None) -> str:
    try:
        return await _afetch(conn, sql, parameter, is_write=True, sends=sends)
    except Exception as error:
        _explain_missing_schema(error)
        raise


def _fetch(conn: Connection, sql: str, parameter: str, *, is_write: bool = False, sends: str | None = None) -> str:
    match sync_driver(conn):
        case "psycopg":
            import psycopg

            with psycopg.Cursor(underlying(conn), row_factory=psycopg.rows.tuple_row) as cursor:
                return _fetch_from_cursor(cursor, sql, parameter)
        case "psycopg2":
            # The connection's own cursor class may return dictionaries.
            plain = sys.modules["psycopg2.extensions"].cursor
            with underlying(conn).cursor(cursor_factory=plain) as cursor:
                return _fetch_from_cursor(cursor, sql, parameter)
        case "sqlalchemy":
            from . import _sqlalchemy, _uncommitted

            if sends:
                return _uncommitted.send(unscoped(conn), sql, parameter, sends)
            return _sqlalchemy.fetch(unscoped(conn), sql, parameter, is_write=is_write)
        case "django":
            with conn.cursor() as cursor:
                return _fetch_from_cursor(cursor, sql, parameter)
        case "pool":
            with conn.connection() as pooled:
                return _fetch(pooled, sql, parameter)
        case "engine":
            with conn.begin() as pooled:
                return _fetch(pooled, sql, parameter)


async def _afetch(
    conn: Connection, sql: str, parameter: str, *, is_write: bool = False, sends: str | None = None
) -> str:
    match async_driver(conn):
        case "psycopg":
            import psycopg

            async with psycopg.AsyncCursor(underlying(conn), row_factory=psycopg.rows.tuple_row) as cursor:
                await cursor.execute(sql.replace("$1", "%s").encode(), [parameter])
                return cast(str, (await cursor.fetchall())[0][0])
        case "asyncpg":
            return cast(str, await conn.fetchval(sql, parameter))
        case "sqlalchemy":
            return cast(str, await unscoped(conn).run_sync(_fetch, sql, parameter, is_write=is_write, sends=sends))
        case "django":
            from asgiref.sync import sync_to_async

            return await sync_to_async(lambda: _fetch(in_this_thread(conn), sql, parameter))()
        case "pool":
            async with conn.connection() as pooled:
                return await _afetch(pooled, sql, parameter)
        case "engine":
            async with conn.begin() as pooled:
                return await _afetch(pooled, sql, parameter)


def _per_class(identify: Callable[[Connection], _Name]) -> Callable[[Connection], _Name]:
    """Caches the result for each class. A tracing proxy reports the class of the connection that it wraps."""
    known: WeakKeyDictionary[type, _Name] = WeakKeyDictionary()

    @functools.wraps(identify)
    def cached(conn: Connection) -> _Name:
        return known.get(conn.__class__) or known.setdefault(conn.__class__, identify(conn))

    return cached


@_per_class
def sync_driver(conn: Connection) -> _Driver | Literal["psycopg2"]:
    """Identifies a synchronous connection, or raises `TypeError`."""
    if _is(conn, "psycopg", "Connection", "Cursor", "Transaction"):
        return "psycopg"
    if _is(conn, "psycopg2.extensions", "connection", "cursor"):
        return "psycopg2"
    if _is(conn, "sqlalchemy.orm", "Session", "scoped_session") or _is(conn, "sqlalchemy", "Connection"):
        return "sqlalchemy"
    if _is_django(conn):
        return "django"
    if _is(conn, "psycopg_pool", "ConnectionPool"):
        return "pool"
    if _is(conn, "sqlalchemy", "Engine"):
        return "engine"
    raise TypeError(
        f"the first argument must be a synchronous connection of psycopg, psycopg2, SQLAlchemy or Django, not "
        f"{_name(conn)}. For an asynchronous connection, await the method with the prefix a, such as aenqueue."
    )


@_per_class
def async_driver(conn: Connection) -> _Driver | Literal["asyncpg"]:
    """Identifies an asynchronous connection, or raises `TypeError`."""
    if _is(conn, "psycopg", "AsyncConnection", "AsyncCursor", "AsyncTransaction"):
        return "psycopg"
    if _is(conn, "asyncpg", "Connection", "Pool"):
        return "asyncpg"
    if _is(conn, "sqlalchemy.ext.asyncio", "AsyncSession", "async_scoped_session", "AsyncConnection"):
        return "sqlalchemy"
    if _is_django(conn):
        return "django"
    if _is(conn, "psycopg_pool", "AsyncConnectionPool"):
        return "pool"
    if _is(conn, "sqlalchemy.ext.asyncio", "AsyncEngine"):
        return "engine"
    raise TypeError(
        "the first argument must be an asynchronous connection of psycopg 3, asyncpg, SQLAlchemy or Django, "
        f"not {_name(conn)}. "
        "For a synchronous connection, call the method without the prefix a, such as enqueue."
    )


def is_pool(conn: Connection) -> bool:
    """Returns whether a statement on `conn` runs outside of the caller's transaction."""
    return (
        _is(conn, "psycopg_pool", "ConnectionPool", "AsyncConnectionPool")
        or _is(conn, "asyncpg", "Pool")
        or _is(conn, "sqlalchemy", "Engine")
        or _is(conn, "sqlalchemy.ext.asyncio", "AsyncEngine")
    )


def unscoped(conn: Connection) -> Connection:
    """Resolves a SQLAlchemy session registry, which would give another thread or task a different session."""
    is_scoped = _is(conn, "sqlalchemy.orm", "scoped_session") or _is(
        conn, "sqlalchemy.ext.asyncio", "async_scoped_session"
    )
    return conn() if is_scoped else conn


def underlying(conn: Connection) -> Connection:
    """Returns the connection of a psycopg cursor or transaction."""
    return getattr(conn, "connection", conn)


def in_this_thread(conn: Connection) -> Connection:
    """Returns this thread's Django connection for the alias of `conn`, which may belong to another thread."""
    return sys.modules["django.db"].connections[conn.alias]


def sqlstate(error: BaseException) -> str | None:
    # SQLAlchemy and Django wrap the driver's exception. psycopg2 calls the attribute pgcode.
    codes = (getattr(e, name, None) for e in (error, error.__cause__) for name in ("sqlstate", "pgcode"))
    return next(filter(None, codes), None)


def _set_sqlstate(error: BaseException | None, code: str) -> None:
    """Also changes the driver's exceptions that `error` wraps."""
    while error is not None:
        if _is(error, "psycopg2", "Error"):
            # Its attributes are read-only.
            error.__setstate__({"pgcode": code, "pgerror": str(error)})
        else:
            vars(error).update({name: code for name in ("sqlstate", "pgcode") if hasattr(error, name)})
        error = error.__cause__


def _explain_missing_schema(error: Exception) -> None:
    if sqlstate(error) == _INVALID_SCHEMA_NAME:
        error.add_note(f"vtq is not installed in this database: {_MIGRATE}")
    elif sqlstate(error) == _UNDEFINED_FUNCTION and (call := _QUEUE_FUNCTION.search(str(error))):
        _set_sqlstate(error, _NO_QUEUE)
        error.add_note(f'queue "{call[1]}" does not exist')
    elif sqlstate(error) == _UNDEFINED_FUNCTION and "vtq." in str(error).partition("\n")[0]:
        error.add_note(f"vtq's schema in this database is older than this package: {_MIGRATE}")


def _is(conn: Connection, module_name: str, *class_names: str) -> bool:
    module = sys.modules.get(module_name)
    return module is not None and any(isinstance(conn, getattr(module, name, ())) for name in class_names)


def _is_django(conn: Connection) -> bool:
    return _is(conn, "django.db.backends.base.base", "BaseDatabaseWrapper") or _is(conn, "django.db", "ConnectionProxy")


def _name(conn: Connection) -> str:
    return f"{type(conn).__module__}.{type(conn).__qualname__}"


def _fetch_from_cursor(cursor: Any, sql: str, parameter: str) -> str:
    cursor.execute(sql.replace("$1", "%s"), [parameter])
    return cast(str, cursor.fetchone()[0])
