"""Keeps the caller's transaction usable when a handler that shares it has a SQL error."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from . import _drivers
from ._drivers import Connection

_NO_TRANSACTION = "25P01"
_ABORTED = "25P02"
_NO_SAVEPOINT = "3B001"


class Savepoint:
    """Does nothing, which suits a pool. With a synchronous connection, no method of a subclass suspends."""

    async def protect(self) -> None:
        """Keeps a handler's rollback from undoing the statements so far, if that is possible without a real commit."""

    async def begin(self) -> None:
        pass

    async def advance(self) -> None:
        """Keeps the writes so far if the transaction is aborted later, unless they are in the handler's own savepoint."""

    async def end(self) -> bool:
        """Returns whether the transaction was aborted. Only then are the writes since `begin` rolled back."""
        return False


def create(conn: Connection, *, is_async: bool) -> Savepoint:
    match _drivers.async_driver(conn) if is_async else _drivers.sync_driver(conn):
        case _ if _drivers.is_pool(conn):
            return Savepoint()
        case "sqlalchemy":
            return _SQLAlchemySavepoint(_drivers.unscoped(conn), is_async)
        case "django":
            return _DjangoSavepoint(conn, is_async)
        case "asyncpg":
            return _SQLSavepoint(conn.execute, lambda: conn.execute("ROLLBACK"))
        case _:
            connection = _drivers.underlying(conn)
            if is_async:
                return _SQLSavepoint(connection.execute, connection.rollback)
            return _SQLSavepoint(
                _as_coroutine(lambda sql: _execute(connection, sql)), _as_coroutine(connection.rollback)
            )


class _SQLSavepoint(Savepoint):
    """Learns the state of the transaction from the server's errors, which are the same for every driver."""

    def __init__(self, execute: Callable[[str], Awaitable[object]], rollback: Callable[[], Awaitable[object]]) -> None:
        self._execute = execute
        self._rollback = rollback
        self._is_open = False

    async def begin(self) -> None:
        self._is_open = not await self._try("SAVEPOINT vtq_attempt", _NO_TRANSACTION)

    async def advance(self) -> None:
        # This hides the earlier savepoint. Releasing that one would also release the handler's savepoints.
        if self._is_open:
            await self._try("SAVEPOINT vtq_attempt", _NO_TRANSACTION)

    async def end(self) -> bool:
        if not self._is_open:
            return False
        # A handler that has committed has removed the savepoint. The second one contains the error that this causes.
        state = await self._try("SAVEPOINT vtq_probe", _NO_TRANSACTION, _ABORTED)
        if state == _ABORTED:
            await self._undo()
        elif state is None and await self._try("RELEASE vtq_attempt", _NO_SAVEPOINT):
            await self._execute("ROLLBACK TO vtq_probe")
        return state == _ABORTED

    async def _undo(self) -> None:
        if await self._try("ROLLBACK TO vtq_attempt", _NO_SAVEPOINT):
            await self._rollback()
        else:
            await self._execute("RELEASE vtq_attempt")

    async def _try(self, sql: str, *expected: str) -> str | None:
        """Returns the SQLSTATE of an expected error."""
        try:
            await self._execute(sql)
        except Exception as error:
            if (state := _drivers.sqlstate(error)) not in expected:
                raise
            return state
        return None


class _DjangoSavepoint(_SQLSavepoint):
    """`atomic` is not used, because a handler could then not open a durable block."""

    def __init__(self, conn: Connection, is_async: bool) -> None:
        from asgiref.sync import sync_to_async

        wrap: Callable[..., Any] = sync_to_async if is_async else _as_coroutine
        call = wrap(lambda function, *args: function(_drivers.in_this_thread(conn) if is_async else conn, *args))
        super().__init__(lambda sql: call(_execute, sql), lambda: call(lambda database: database.rollback()))
        self._call = call
        self._others: list[tuple[Connection, str]] = []

    async def begin(self) -> None:
        await super().begin()
        self._others = await self._call(_begin_in_other_databases)

    async def end(self) -> bool:
        was_aborted = any(await self._call(lambda _: [_end_in_other_database(*other) for other in self._others]))
        if self._is_open and await self._call(_clear_needs_rollback):
            await self._undo()
            return True
        return await super().end() or was_aborted


class _SQLAlchemySavepoint(Savepoint):
    """Uses SQLAlchemy's own savepoints, so that a failed flush rolls back only the attempt."""

    def __init__(self, conn: Connection, is_async: bool) -> None:
        self._call = conn.run_sync if is_async else _as_coroutine(lambda function: function(conn))
        self._is_open = False
        self._is_plain = False
        self._nested: Any = None
        self._innermost: Any = None
        self._connection: Any = None
        session: Any = getattr(conn, "sync_session", conn)
        outer: Any = getattr(session, "bind", None)
        self._is_idle_and_joined = (
            hasattr(outer, "in_transaction") and outer.in_transaction() and not session.in_transaction()
        )

    async def protect(self) -> None:
        # This commit only releases the session's savepoint, which has none of the test's own writes.
        if self._is_idle_and_joined:
            await self._call(lambda session: session.commit())

    async def begin(self) -> None:
        await self._call(self._begin)

    async def advance(self) -> None:
        if (
            self._is_open
            and self._connection.get_nested_transaction() is self._innermost
            and not self._connection.closed
        ):
            await self.end()
            await self.begin()

    async def end(self) -> bool:
        return self._is_open and bool(await self._call(self._end))

    def _begin(self, conn: Connection) -> None:
        from . import _sqlalchemy

        self._connection = connection = _sqlalchemy.connection(conn)
        self._is_open = not getattr(connection.connection.dbapi_connection, "autocommit", False)
        if not self._is_open:
            return
        # Another session may own the current savepoint. SQLAlchemy warns if that one ends before a later one.
        self._is_plain = conn is connection and connection.in_nested_transaction()
        if self._is_plain:
            connection.exec_driver_sql("SAVEPOINT vtq_attempt")
        else:
            conn.begin_nested()
            # A session creates its savepoint on first use.
            _sqlalchemy.connection(conn)
        self._nested, self._innermost = conn.get_nested_transaction(), connection.get_nested_transaction()

    def _end(self, conn: Connection) -> bool:
        if self._connection.invalidated:
            raise RuntimeError(
                "SQLAlchemy has closed the test's connection, as it does if a job's timeout interrupts a query: raise "
                "the timeout, or test this job with vtq.testing.adrain"
            )
        is_aborted, current = _is_aborted(conn), conn.get_nested_transaction()
        if current is not self._nested:
            # The handler has ended the savepoint, or has left a later one open.
            if is_aborted:
                (current or conn).rollback()
        elif self._is_plain:
            if is_aborted:
                conn.exec_driver_sql("ROLLBACK TO vtq_attempt")
            conn.exec_driver_sql("RELEASE vtq_attempt")
        elif is_aborted:
            current.rollback()
        else:
            current.commit()
        return is_aborted


def _is_aborted(conn: Connection) -> bool:
    from sqlalchemy.exc import DBAPIError, PendingRollbackError

    try:
        # This also flushes a session.
        _drivers.fetch(conn, "SELECT $1::text", "")
    except (DBAPIError, PendingRollbackError):
        return True
    return False


def _begin_in_other_databases(own: Connection) -> list[tuple[Connection, str]]:
    """Django's tests have a transaction in each database, and the models need not be in the database of the jobs."""
    from django.db import connections

    others = [each for each in connections.all(initialized_only=True) if each.alias != own.alias]
    return [(each, name) for each in others if each.in_atomic_block and (name := each.savepoint())]


def _end_in_other_database(database: Connection, name: str) -> bool:
    from django.db import DatabaseError

    if not _clear_needs_rollback(database):
        with suppress(DatabaseError):
            database.savepoint_commit(name)
            return False
    database.savepoint_rollback(name)
    return True


def _clear_needs_rollback(database: Connection) -> bool:
    """Django sets this flag after a failed write, and then rejects all queries."""
    was_set, database.needs_rollback = database.needs_rollback, False
    return bool(was_set)


def _execute(connection: Connection, sql: str) -> None:
    with connection.cursor() as cursor:
        cursor.execute(sql)


def _as_coroutine(function: Callable[..., Any]) -> Callable[..., Awaitable[Any]]:
    async def call(*args: Any) -> Any:
        return function(*args)

    return call
