"""Looks up, reschedules and cancels the messages of one job, and lists, retries and purges its dead letters."""

import json
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal

from . import _json, _options
from ._codec import encode_by_value
from ._filter import Filter
from ._headers import KIND_HEADER

_ARGUMENTS = """jsonb_to_record($1::text::jsonb)
    AS a (queue text, filter jsonb, qty integer, before_at timestamptz, before_id bigint, older_than float8)"""

_STATES = '["ready", "in_flight", "delayed", "retrying", "waiting", "exhausted", "expired", "done", "superseded"]'

_DEAD_LETTER = """json_build_array(d.msg_id, 'dead', d.attempts, d.enqueued_at, s.message::text, s.headers::text,
    d.error_class, s.headers -> 'vtq_dead_letter' ->> 'error_code', d.error_message, d.reason, d.dead_lettered_at)"""

_LOOKUP = f"""
SELECT coalesce(
    (SELECT json_build_array(f.msg_id, f.state, f.attempts, f.enqueued_at, f.message::text, f.headers::text,
        f.error_class, f.error_code, f.error_message, NULL, NULL)
    FROM vtq.find(a.queue, a.filter || '{{"state": {_STATES}}}', 1) AS f),
    (SELECT {_DEAD_LETTER} FROM vtq.dlq_find(a.queue, a.filter, 1) AS d, vtq.dlq_show(a.queue, d.msg_id) AS s),
    'null'
)::text
"""
_LOOKUP_BY_ID = f"{_LOOKUP} FROM {_ARGUMENTS}"
_LOOKUP_BY_KEY = f"""
SELECT CASE WHEN msg_id IS NULL THEN 'null' ELSE ({_LOOKUP}) END
FROM jsonb_to_record($1::text::jsonb) AS k (queue text, unique_key text, kind text),
    vtq.lookup_by_key(k.queue, k.unique_key, k.kind) AS msg_id,
    LATERAL (SELECT k.queue, jsonb_build_object('msg_id', msg_id)) AS a (queue, filter)
"""

_RESCHEDULE_BY_ID = """
SELECT coalesce(
    bool_or(vtq.reschedule(a.queue, f.msg_id, make_interval(secs => a.delay), a.visible_at) = 'rescheduled'), false
)::text
FROM jsonb_to_record($1::text::jsonb) AS a (queue text, filter jsonb, delay float8, visible_at timestamptz),
    vtq.find(a.queue, a.filter, 1) AS f
"""
_RESCHEDULE_BY_KEY = """
SELECT (r.outcome = 'rescheduled')::text
FROM jsonb_to_record($1::text::jsonb) AS a (queue text, unique_key text, kind text, delay float8, visible_at timestamptz),
    vtq.reschedule_by_key(a.queue, a.unique_key, make_interval(secs => a.delay), a.visible_at, a.kind) AS r
"""

# Unlike vtq.cancel_all, vtq.cancel waits for a message that another transaction has locked.
_CANCEL = f"""
SELECT coalesce(bool_or({{function}}(a.queue, f.msg_id)), false)::text
FROM {_ARGUMENTS}, vtq.find(a.queue, a.filter, 10000) AS f
"""

CANCEL_ALL = """
SELECT sum(vtq._cancel_by_payload(a.queue, f.filter::jsonb, f.types, CASE WHEN a.keep THEN act END))::text
FROM jsonb_to_record($1::text::jsonb) AS a (queue text, filters jsonb, keep boolean),
    jsonb_to_recordset(a.filters) AS f (filter text, types jsonb), vtq._new_operation_id() AS act
"""

SIGNAL = """
SELECT vtq.signal(a.queue, a.msg_id, a.name, a.value::jsonb)
FROM jsonb_to_record($1::text::jsonb) AS a (queue text, msg_id bigint, name text, value text)
"""
SIGNAL_BY_KEY = """
SELECT s.outcome
FROM jsonb_to_record($1::text::jsonb) AS a (queue text, unique_key text, kind text, name text, value text),
    vtq.signal_by_key(a.queue, a.unique_key, a.name, a.value::jsonb, a.kind) AS s
"""
SAVED_STEPS = """
SELECT coalesce(json_object_agg(s.name, s.value ORDER BY s.ended_at), '{}')::text
FROM jsonb_to_record($1::text::jsonb) AS a (queue text, msg_id bigint), vtq.steps(a.queue, a.msg_id) AS s
WHERE s.state = 'done'
"""
SignalOutcome = Literal["stored", "duplicate", "too_late", "unknown"]

DEAD_LETTERS = f"""
SELECT CASE WHEN a.before_id IS NOT NULL AND b.at IS NULL THEN 'null' ELSE (
    SELECT coalesce(json_agg({_DEAD_LETTER} ORDER BY d.dead_lettered_at DESC, d.msg_id DESC), '[]')
    FROM vtq.dlq_find(a.queue, a.filter, a.qty, b.at, a.before_id) AS d, vtq.dlq_show(a.queue, d.msg_id) AS s
) END::text
FROM {_ARGUMENTS},
LATERAL (SELECT coalesce(a.before_at, (SELECT s.dead_lettered_at FROM vtq.dlq_show(a.queue, a.before_id) AS s))) AS b (at)
"""

# One call handles at most 10,000 dead letters, and is repeated unless there is a limit.
# All calls of a purge form one operation, which vtq.undo can reverse.
_REPEATED = f"""
WITH RECURSIVE started AS MATERIALIZED (
    SELECT a.queue, a.qty,
        a.filter || jsonb_build_object('dead_before', t.at - make_interval(secs => coalesce(a.older_than, 0))) AS filter,
        (extract(epoch FROM t.at) * 1000000)::bigint AS act
    FROM {_ARGUMENTS}, clock_timestamp() AS t (at)
    WHERE a.filter -> 'msg_id' IS DISTINCT FROM '[]'
),
handled (letter_ct) AS (
    SELECT {{call}} FROM started AS s
    UNION ALL
    SELECT {{call}} FROM handled AS h, started AS s WHERE h.letter_ct > 0 AND s.qty IS NULL
)
SELECT coalesce(sum(letter_ct), 0)::text FROM handled
"""
RETRY = _REPEATED.format(call="vtq.redrive_all(s.queue, coalesce(s.qty, 10000), s.filter)")
PURGE = _REPEATED.format(call="vtq.dlq_purge_all(s.queue, s.filter, 10000, s.act)")


@dataclass(frozen=True)
class ErrorInfo:
    """The error that a failed attempt has stored."""

    error_class: str | None
    code: str | None
    message: str | None


@dataclass(frozen=True)
class JobInfo:
    """A queued, running, completed or dead job."""

    msg_id: int
    state: str
    """A state of `vtq.find`, such as `ready`, `in_flight`, `retrying` or `done`, or `dead` for a dead letter."""
    attempts: int
    enqueued_at: datetime
    payload: Any
    """Plain JSON values, which may not match the job's annotations."""
    headers: dict[str, Any]
    error: ErrorInfo | None
    """The latest error."""
    reason: str | None
    """Why the job was dead-lettered."""
    _dead_at: str | None = field(default=None, repr=False, compare=False)


class Requests:
    """Builds the parameter of each statement."""

    def __init__(self, queue: str, kind: str) -> None:
        self._queue = queue
        self._kind = kind

    def one(self, msg_id: int) -> str:
        return self._record({"msg_id": _id("msg_id", msg_id)})

    def lookup(self, msg_id: int | None, unique_key: str | None) -> tuple[str, str]:
        """Returns the statement and its parameter."""
        _check_target("lookup", msg_id, unique_key)
        if msg_id is not None:
            return _LOOKUP_BY_ID, self.one(msg_id)
        return _LOOKUP_BY_KEY, self._by_key(unique_key)

    def cancel(self, msg_id: int | None, unique_key: str | None) -> str:
        _check_target("cancel", msg_id, unique_key)
        if msg_id is not None:
            return self.one(msg_id)
        return self._record({"unique_key": _options.typed("unique_key", unique_key, str)})

    def reschedule(
        self, msg_id: int | None, unique_key: str | None, delay: _options.Duration | None, visible_at: datetime | None
    ) -> tuple[str, str]:
        """Returns the statement and its parameter."""
        _check_target("reschedule", msg_id, unique_key)
        if (delay is None) == (visible_at is None):
            raise TypeError(f"reschedule needs either delay or visible_at, not {delay!r} and {visible_at!r}")
        due: dict[str, object]
        if delay is None:
            due = {"visible_at": _options.timestamp("visible_at", visible_at)}
        else:
            due = {"delay": _options.seconds("delay", delay)}
        if msg_id is not None:
            return _RESCHEDULE_BY_ID, self._record({"msg_id": _id("msg_id", msg_id)}, **due)
        return _RESCHEDULE_BY_KEY, self._by_key(unique_key, **due)

    def cancel_all(self, payload: object, forms: list[Filter], keep: bool) -> str:
        forms = [form for form in forms if not _has_empty_part(_json.loads(form.text))]
        if payload is None or not forms:
            raise ValueError(
                f"the filter of cancel_all is {payload!r}, but must not be None or have an empty dict or list, "
                "which would match any value"
            )
        headers = json.dumps({KIND_HEADER: self._kind})
        # The text keeps all digits of its numbers.
        filters = [{"filter": f'{{"headers":{headers},"message":{one.text}}}', "types": one.types()} for one in forms]
        return json.dumps({"queue": self._queue, "keep": _check_keep(keep), "filters": filters})

    def signal(self, msg_id: int, name: str, value: object) -> str:
        text = encode_by_value(value, f"signal {_options.typed('name', name, str)!r}").text
        return json.dumps({"queue": self._queue, "msg_id": _id("msg_id", msg_id), "name": name, "value": text})

    def signal_by_key(self, unique_key: str, name: str, value: object) -> str:
        text = encode_by_value(value, f"signal {_options.typed('name', name, str)!r}").text
        key = _options.typed("unique_key", unique_key, str)
        return json.dumps({"queue": self._queue, "unique_key": key, "kind": self._kind, "name": name, "value": text})

    def steps(self, msg_id: int) -> str:
        return json.dumps({"queue": self._queue, "msg_id": _id("msg_id", msg_id)})

    def page(self, limit: int, before: JobInfo | int | None) -> str:
        _check_limit(limit)
        if isinstance(before, JobInfo):
            return self._record({}, qty=limit, before_at=before._dead_at, before_id=before.msg_id)
        return self._record({}, qty=limit, before_id=None if before is None else _id("before", before))

    def retry(self, msg_ids: Iterable[int] | None, limit: int | None) -> str:
        if limit is not None:
            _check_limit(limit)
        return self._many(msg_ids, qty=limit)

    def purge(self, msg_ids: Iterable[int] | None, older_than: _options.Duration | None) -> str:
        age = None if older_than is None else _options.seconds("older_than", older_than)
        return self._many(msg_ids, older_than=age)

    def _many(self, msg_ids: Iterable[int] | None, **arguments: object) -> str:
        if msg_ids is None:
            return self._record({}, **arguments)
        if isinstance(msg_ids, str | bytes) or not isinstance(msg_ids, Iterable):
            raise TypeError(f"msg_ids must be a list of message IDs, not {msg_ids!r}")
        return self._record({"msg_id": [_id("each of msg_ids", msg_id) for msg_id in msg_ids]}, **arguments)

    def _by_key(self, unique_key: str | None, **arguments: object) -> str:
        key = _options.typed("unique_key", unique_key, str)
        return json.dumps({"queue": self._queue, "unique_key": key, "kind": self._kind, **arguments})

    def _record(self, conditions: dict[str, object], **arguments: object) -> str:
        selection = {**conditions, "headers": {KIND_HEADER: self._kind}}
        return json.dumps({"queue": self._queue, "filter": selection, **arguments})


def _check_target(method: str, msg_id: int | None, unique_key: str | None) -> None:
    if (msg_id is None) == (unique_key is None):
        raise TypeError(f"{method} needs either a msg_id or a unique_key, not {msg_id!r} and {unique_key!r}")


def cancel_statement(keep: bool) -> str:
    return _CANCEL.format(function="vtq.cancel_with_undo" if _check_keep(keep) else "vtq.cancel")


def _check_limit(limit: int) -> None:
    _options.typed("limit", limit, int)
    if not 1 <= limit <= 10_000:
        raise ValueError(f"limit must be from 1 to 10000, not {limit}")


def _check_keep(keep: bool) -> bool:
    if not isinstance(keep, bool):
        raise TypeError(f"keep must be True or False, not {keep!r}")
    return keep


def _has_empty_part(value: object) -> bool:
    if not isinstance(value, dict | list):
        return False
    return not value or any(map(_has_empty_part, value.values() if isinstance(value, dict) else value))


def parse_one(text: str) -> JobInfo | None:
    row = json.loads(text)
    return _info(row) if row else None


def parse_steps(text: str) -> dict[str, Any]:
    return dict(_json.loads(text))


def parse_page(text: str, before: JobInfo | int | None) -> list[JobInfo]:
    if (rows := json.loads(text)) is None:
        raise ValueError(f"before is {before!r}, which is not a dead letter: pass the last item of the previous page")
    return list(map(_info, rows))


def _info(row: list[Any]) -> JobInfo:
    msg_id, state, attempts, enqueued_at, payload, headers, *error, reason, dead_at = row
    return JobInfo(
        msg_id,
        state,
        attempts,
        datetime.fromisoformat(enqueued_at),
        _json.loads(payload or "null"),
        _json.loads(headers),
        ErrorInfo(*error) if any(error) else None,
        reason,
        dead_at,
    )


def _id(name: str, msg_id: int) -> int:
    _options.typed(name, msg_id, int)
    if not 0 < msg_id < 2**63:
        raise ValueError(f"{name} must be from 1 to 2**63 - 1, not {msg_id}")
    return msg_id
