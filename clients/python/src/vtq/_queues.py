"""Pauses and resumes a queue, and reads its counts."""

import json
from dataclasses import dataclass, fields
from datetime import datetime, timedelta

from . import _drivers, _options
from ._drivers import Connection

_ARGUMENTS = "jsonb_to_record($1::text::jsonb) AS a (queue text, reason text, until timestamptz, exact boolean)"
_PAUSE = f"SELECT vtq.pause(a.queue, a.reason, coalesce(a.until, 'infinity'))::text FROM {_ARGUMENTS}"
_RESUME = f"SELECT vtq.resume(a.queue)::text FROM {_ARGUMENTS}"
_METRICS = f"""
SELECT (to_jsonb(m) || jsonb_build_object(
    'oldest_ready_age', extract(epoch FROM m.oldest_ready_age), 'is_paused', m.paused_until IS NOT NULL,
    'paused_until', nullif(m.paused_until, 'infinity')
))::text
FROM {_ARGUMENTS}, vtq.metrics(a.queue, a.exact) AS m
"""


@dataclass(frozen=True)
class Metrics:
    """The number of a queue's messages in each state, as in the SQL function `vtq.metrics`."""

    ready: int
    in_flight: int
    delayed: int
    retrying: int
    waiting: int
    exhausted: int
    expired: int
    dead: int
    estimated: bool
    """Whether a count is an estimate."""
    oldest_ready_age: timedelta | None
    is_paused: bool
    paused_until: datetime | None
    """When the queue resumes by itself."""
    pause_reason: str | None


def pause(conn: Connection, queue: str, /, *, reason: str | None = None, until: datetime | None = None) -> bool:
    """Keeps all workers from starting the queue's jobs. Returns `False` if it was already paused."""
    return _drivers.write(conn, _PAUSE, _pause(queue, reason, until)) == "true"


async def apause(conn: Connection, queue: str, /, *, reason: str | None = None, until: datetime | None = None) -> bool:
    """Like `pause`, for an asynchronous connection."""
    return await _drivers.awrite(conn, _PAUSE, _pause(queue, reason, until)) == "true"


def resume(conn: Connection, queue: str, /) -> bool:
    """Ends a pause. Returns `False` if the queue was not paused."""
    return _drivers.write(conn, _RESUME, _record(queue)) == "true"


async def aresume(conn: Connection, queue: str, /) -> bool:
    """Like `resume`, for an asynchronous connection."""
    return await _drivers.awrite(conn, _RESUME, _record(queue)) == "true"


def metrics(conn: Connection, queue: str, /, *, exact: bool = False) -> Metrics:
    """Returns a queue's counts. Without `exact`, a count above 5,000 is estimated."""
    return _parse(_drivers.fetch(conn, _METRICS, _record(queue, exact=bool(exact))))


async def ametrics(conn: Connection, queue: str, /, *, exact: bool = False) -> Metrics:
    """Like `metrics`, for an asynchronous connection."""
    return _parse(await _drivers.afetch(conn, _METRICS, _record(queue, exact=bool(exact))))


def _pause(queue: str, reason: str | None, until: datetime | None) -> str:
    return _record(
        queue,
        reason=None if reason is None else _options.typed("reason", reason, str),
        until=None if until is None else _options.timestamp("until", until),
    )


def _record(queue: str, **arguments: object) -> str:
    return json.dumps({"queue": _options.typed("queue", queue, str), **arguments})


def _parse(text: str) -> Metrics:
    row = json.loads(text)
    if row["oldest_ready_age"] is not None:
        row["oldest_ready_age"] = timedelta(seconds=row["oldest_ready_age"])
    if row["paused_until"] is not None:
        row["paused_until"] = datetime.fromisoformat(row["paused_until"])
    return Metrics(*(row[field.name] for field in fields(Metrics)))
