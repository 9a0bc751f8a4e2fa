"""Looks up the kinds of stored messages. A unique key applies to a whole queue, so an ID can belong to another kind."""

import time

from ._headers import KIND_HEADER

_STATES = '["ready", "in_flight", "delayed", "retrying", "waiting", "exhausted", "expired", "done"]'

# A lookup takes about ten times as long as a skipped send, so a busy sender checks only a sample of its sends.
_BURST = 100
_SECONDS_PER_CHECK = 1
_MESSAGES_PER_CHECK = 50

_paid_at: dict[str, float] = {}


def may_check(kind: str, messages: int) -> bool:
    """Returns whether a send of this kind can afford a lookup. Concurrent threads may get a few more."""
    now = time.monotonic()
    paid_at = max(_paid_at.get(kind, now), now)
    if paid_at >= now + _BURST * _SECONDS_PER_CHECK:
        return False
    _paid_at[kind] = paid_at + (1 + messages // _MESSAGES_PER_CHECK) * _SECONDS_PER_CHECK
    return True


def by_id(msg_ids: str) -> str:
    """Returns SQL for a filter of `vtq.find`, given SQL for an array of IDs."""
    return f"jsonb_build_object('msg_id', ({msg_ids})[1 : 10000], 'state', '{_STATES}'::jsonb)"


def lookup(queue: str, selection: str, key: str) -> str:
    """Returns SQL for a JSON object that maps the column `key` of `vtq.find` to kinds. The arguments are SQL.

    It sees the messages as they were before the enclosing statement. It is null if the role may not read them.
    """
    tables = (f"to_regclass('vtq.' || quote_ident({queue} || '{suffix}'))" for suffix in ("_attempts", "_archive"))
    may_read = " AND ".join(f"has_table_privilege({table}, 'SELECT')" for table in tables)
    return f"""CASE WHEN {may_read} THEN (
        SELECT json_object_agg(f.{key}, f.headers ->> '{KIND_HEADER}')
        FROM vtq.find({queue}, {selection}, 10000) AS f WHERE f.{key} IS NOT NULL
    ) END"""
