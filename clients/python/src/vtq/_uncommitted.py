"""Warns when a SQLAlchemy session closes and discards jobs, as after `session.commit(); job.enqueue(session)`.

Closing a session is also a usual way to roll back. So the warning needs a transaction that has begun implicitly, and
that has written nothing but jobs.
"""

import sys
from collections.abc import Callable
from dataclasses import dataclass
from weakref import WeakKeyDictionary, ref

from sqlalchemy import Connection, event
from sqlalchemy.orm import Session, SessionTransactionOrigin

from . import _sqlalchemy
from ._log import logger

# A transaction gets its ID at its first write. Asking in the same statement saves a round trip.
_WITH_FIRST_WRITE = """
WITH checked AS MATERIALIZED (SELECT pg_current_xact_id_if_assigned() IS NULL AS is_first)
SELECT checked.is_first || ' ' || ({}) FROM checked
"""


@dataclass
class _Sent:
    """Listens to the connection of one transaction."""

    description: str
    session: Callable[[], Session | None]
    handled_error: int
    """The identity of the exception that the sender was handling, which is not why its session closes."""

    def forget(self, _: Connection) -> Session | None:
        """Returns the session if it was still watched."""
        session = self.session()
        if session is None or _watched.get(session) is not self:
            return None
        _forget(session)
        return session

    def on_statement(self, conn: Connection, clauseelement: object, **_: object) -> None:
        if not getattr(clauseelement, "is_select", False):
            self.forget(conn)

    def on_rollback(self, conn: Connection) -> None:
        session = self.forget(conn)
        # Only a closing session leaves its transaction before the rollback.
        if session is None or session.in_transaction():
            return
        if (error := sys.exception()) is not None and id(error) != self.handled_error:
            return
        logger.warning(
            "%s was discarded, because its SQLAlchemy session was closed without a commit. Enqueue before "
            "session.commit(), or call session.rollback() to discard it on purpose",
            self.description,
            extra={"event": "enqueue_discarded"},
        )


# A session is a key as soon as it has its listener.
_watched: WeakKeyDictionary[Session, _Sent | None] = WeakKeyDictionary()


def send(conn: Session | Connection, sql: str, parameter: str, description: str) -> str:
    """Runs a statement that sends messages, and watches the session if they are its only writes."""
    if isinstance(conn, Connection) or not _may_lack_commit(conn):
        return _sqlalchemy.fetch(conn, sql, parameter, is_write=True)
    earlier = _watched.get(conn)
    reply = _sqlalchemy.fetch(conn, _WITH_FIRST_WRITE.format(sql), parameter, is_write=True)
    is_first, _, value = reply.partition(" ")
    if earlier:
        # The listeners have taken this statement for another write.
        _watched[conn] = earlier
    elif is_first == "true":
        _watch(conn, description)
    return value


def _may_lack_commit(session: Session) -> bool:
    transaction = session.get_transaction()
    if transaction and transaction.origin is not SessionTransactionOrigin.AUTOBEGIN:
        return False
    return not session.in_nested_transaction()


def _watch(session: Session, description: str) -> None:
    if session.new or session.dirty or session.deleted:
        return
    connection = _sqlalchemy.connection(session)
    # The caller's own connection outlives the session, and would collect listeners.
    if connection in (session.bind, *_sqlalchemy.binds(session)):
        return
    if getattr(connection.connection.dbapi_connection, "autocommit", False):
        return
    if session not in _watched:
        # Other listeners on the session would harm the application. One for do_orm_execute changes how queries load
        # relationships, and adding one for an event fails if the application enqueues in its own listener for it.
        event.listen(session, "transient_to_pending", _forget)
    sent = _watched[session] = _Sent(description, ref(session), id(sys.exception()))
    event.listen(connection, "after_execute", sent.on_statement, named=True)
    event.listen(connection, "commit", sent.forget)
    event.listen(connection, "rollback", sent.on_rollback)


def _forget(session: Session, *_: object) -> None:
    _watched[session] = None
