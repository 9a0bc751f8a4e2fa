"""Runs a statement through SQLAlchemy. Import this module only if the application has imported SQLAlchemy."""

import functools
from collections.abc import Callable
from typing import Any, TypeVar, cast

from sqlalchemy import (
    Column,
    Connection,
    Engine,
    Integer,
    MetaData,
    Table,
    TextClause,
    Update,
    __version__,
    inspect,
    null,
    text,
)
from sqlalchemy.exc import UnboundExecutionError
from sqlalchemy.ext.compiler import compiles
from sqlalchemy.orm import Session, registry
from sqlalchemy.sql.compiler import SQLCompiler

Value = TypeVar("Value")

_NO_SYNCHRONIZATION: dict[str, Any] = {"synchronize_session": False, "dml_strategy": "core_only"}
if __version__.startswith("2.0."):
    # A write must flush the session only if a text statement does, which is the case since SQLAlchemy 2.1.
    _NO_SYNCHRONIZATION["autoflush"] = False


class _Write(Update):
    """A SELECT that writes, whose text is the WHERE clause.

    Routing sessions send an `Update` to the primary. Transaction managers commit only after one that has a mapper.
    """

    inherit_cache = True


@compiles(_Write)
def _compile(statement: _Write, compiler: SQLCompiler, **options: Any) -> str:
    # The ORM reads the state that this call leaves in the compiler.
    compiler.visit_update(statement, **options)
    return compiler.process(cast(TextClause, statement.whereclause), **options)


def fetch(conn: Session | Connection, sql: str, parameter: str, *, is_write: bool) -> str:
    parameters = {"parameter": parameter}
    if isinstance(conn, Connection):
        return cast(str, conn.scalar(_text(sql), parameters))
    statement = _write(sql) if is_write else _text(sql)
    return cast(str, _on_primary(conn, sql, functools.partial(conn.scalar, statement, parameters)))


def connection(conn: Session | Connection) -> Connection:
    """Returns the connection on which `fetch` runs its statements."""
    return conn if isinstance(conn, Connection) else _on_primary(conn, "", conn.connection)


def binds(session: Session) -> list[Engine | Connection]:
    """Returns what the session uses for single classes and tables."""
    # The attribute is private before SQLAlchemy 2.1.
    by_class = getattr(session, "binds", None) or getattr(session, "_Session__binds", {})
    return list(by_class.values())


def _on_primary(session: Session, sql: str, call: Callable[..., Value]) -> Value:
    """Reads are also routed as writes, because a replica may not have a job that was just enqueued."""
    try:
        return call(bind_arguments={"clause": _write(sql)})
    except UnboundExecutionError as error:
        candidates = {bind for bind in binds(session) if bind.dialect.name == "postgresql"}
        if len(candidates) != 1:
            error.add_note(
                f"vtq cannot choose a database, because the session has {len(candidates)} PostgreSQL binds and no "
                "default: give it one with Session(bind=...)"
            )
            raise
    return call(bind_arguments={"bind": candidates.pop()})


@functools.cache
def _text(sql: str) -> TextClause:
    return text(sql.replace("$1", "(:parameter)"))


def _write(sql: str) -> Update:
    # Some test suites call `clear_mappers`.
    if inspect(_entity(), raiseerr=False) is None:
        _entity.cache_clear()
    return _write_to(_entity(), sql)


@functools.lru_cache(maxsize=64)
def _write_to(entity: type, sql: str) -> Update:
    return _Write(entity).values(msg_id=null()).where(_text(sql)).execution_options(**_NO_SYNCHRONIZATION)


@functools.cache
def _entity() -> type:
    """Returns a mapped class. No statement names its table."""
    entity = type("VtqMessage", (), {})
    registry().map_imperatively(entity, Table("vtq", MetaData(), Column("msg_id", Integer, primary_key=True)))
    return entity
