"""Warns when a SQLAlchemy session closes and discards jobs, as after `session.commit(); job.enqueue(session)`.

Closing a session is also a usual way to roll back. So the warning needs a transaction that has begun implicitly, and
that has written nothing but jobs.
"""

import sys
from collections.abc import Callable
from dataclasses import dataclass
from weakref import WeakKeyDictionary, ref

from sqlalchemy import Connection, event
from sqlalchemy.orm import ORMExecuteState, Session, SessionTransaction, SessionTransactionOrigin

from . import _sqlalchemy
from ._log import logger

# A transaction gets its ID at its first write. Asking in the same statement saves a round trip.
_WITH_FIRST_WRITE = """
WITH checked AS MATERIALIZED (SELECT pg_current_xact_id_if_assigned() IS NULL AS is_first)
SELECT checked.is_first || ' ' || ({}) FROM checked
"""


@dataclass
class _Sent:
    description: str
    connection: Callable[[], Connection | None]
    handled_error: int
    """The identity of the exception that the sender was handling, which is not why its session closes."""
    is_committed: bool = False

    def note_commit(self, _: Connection) -> None:
        self.is_committed = True


# A session is a key as soon as it has the listeners.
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
    if session.bind is connection:
        return
    if getattr(connection.connection.dbapi_connection, "autocommit", False):
        return
    if session not in _watched:
        for name in ("after_commit", "after_rollback", "after_flush", "transient_to_pending"):
            event.listen(session, name, _forget)
        event.listen(session, "do_orm_execute", _on_statement)
        event.listen(session, "after_transaction_end", _on_end)
    sent = _watched[session] = _Sent(description, ref(connection), id(sys.exception()))
    # The session does not notice a commit through session.connection().
    event.listen(connection, "commit", sent.note_commit, once=True)


def _forget(session: Session, *_: object) -> None:
    _watched[session] = None


def _on_statement(state: ORMExecuteState) -> None:
    if not state.is_select:
        _forget(state.session)


def _on_end(session: Session, transaction: SessionTransaction) -> None:
    if transaction.parent or not (sent := _watched[session]):
        return
    _forget(session)
    if sent.is_committed:
        return
    if (error := sys.exception()) is not None and id(error) != sent.handled_error:
        return
    # A connection that outlives its session belongs to the caller, who may still commit.
    if (connection := sent.connection()) and not connection.closed:
        return
    logger.warning(
        "%s was discarded, because its SQLAlchemy session was closed without a commit. Enqueue before "
        "session.commit(), or call session.rollback() to discard it on purpose",
        sent.description,
        extra={"event": "enqueue_discarded"},
    )
