"""Looks up the kinds of stored messages, because an ID can belong to another kind of job."""

from ._headers import KIND_HEADER

_STATES = '["ready", "in_flight", "delayed", "retrying", "waiting", "exhausted", "expired", "done"]'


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
