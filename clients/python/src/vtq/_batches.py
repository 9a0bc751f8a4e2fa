"""Batches: sets of jobs whose completion enqueues a follow-up job."""

import json
from collections.abc import Iterable
from dataclasses import dataclass, fields
from datetime import datetime
from typing import Literal, TypedDict, Unpack

from . import _drivers, _options, _send
from ._drivers import Connection
from ._headers import BATCH_HEADER
from ._send import Message, to_json

_FOLLOW_UP_OPTIONS = ("priority", "max_attempts", "backoff", "timeout")

_ARGUMENTS = """jsonb_to_record($1::text::jsonb)
    AS a (name text, on_end jsonb, on_success jsonb, messages jsonb, defaults jsonb)"""
_NEW_BATCH = "vtq.batch_create(a.name, a.on_end, a.on_success)"
_CREATE = f"SELECT {_NEW_BATCH}::text FROM {_ARGUMENTS}"
_SEAL = "SELECT vtq.batch_seal($1::text::bigint)::text"
_CANCEL = "SELECT vtq.batch_cancel($1::text::bigint)::text"
_STATUS = "SELECT to_jsonb(s)::text FROM vtq.batch_status($1::text::bigint) AS s"

# A materialized row is complete before the next query reads it, so the seal follows the sends.
_FAN_OUT = f"""
WITH created AS MATERIALIZED (SELECT {_NEW_BATCH} AS id, a.messages, a.defaults FROM {_ARGUMENTS}),
filled AS MATERIALIZED (
    SELECT c.id, (SELECT count(*) FROM vtq.enqueue(c.messages, c.defaults || jsonb_build_object('batch_id', c.id)))
    FROM created AS c
)
SELECT f.id::text FROM filled AS f, vtq.batch_seal(f.id)
"""


class BatchOptions(TypedDict, total=False):
    name: str | None
    """A label for people. It need not be unique."""
    on_end: Message | None
    """Enqueued once, when no member is queued or running."""
    on_success: Message | None
    """Enqueued once, when every member has succeeded."""


@dataclass(frozen=True)
class BatchStatus:
    """The state of a batch. `total` is the sum of the other counts, and `queued` includes running members."""

    batch_id: int
    name: str | None
    state: Literal["open", "sealed", "ended", "succeeded"]
    total: int
    queued: int
    succeeded: int
    dead: int
    dropped: int
    queues: list[str]
    created_at: datetime
    sealed_at: datetime | None
    cancelled_at: datetime | None
    ended_at: datetime | None
    succeeded_at: datetime | None
    error: str | None
    """Why a follow-up could not be enqueued yet."""


def fan_out(conn: Connection, messages: Iterable[Message], /, **options: Unpack[BatchOptions]) -> int:
    """Atomically creates a batch, enqueues the results of `Job.prepare` as its members, and seals it. Returns its ID."""
    return int(_drivers.write(conn, _FAN_OUT, _fan_out(list(messages), options), sends="a batch"))


async def afan_out(conn: Connection, messages: Iterable[Message], /, **options: Unpack[BatchOptions]) -> int:
    """Like `fan_out`, for an asynchronous connection."""
    return int(await _drivers.awrite(conn, _FAN_OUT, _fan_out(list(messages), options), sends="a batch"))


def create_batch(conn: Connection, /, **options: Unpack[BatchOptions]) -> int:
    """Creates an open batch, and returns its ID. Add members with the send option `batch_id`, and then seal it."""
    return int(_drivers.write(conn, _CREATE, f"{{{_arguments(options)}}}"))


async def acreate_batch(conn: Connection, /, **options: Unpack[BatchOptions]) -> int:
    """Like `create_batch`, for an asynchronous connection."""
    return int(await _drivers.awrite(conn, _CREATE, f"{{{_arguments(options)}}}"))


def seal_batch(conn: Connection, batch_id: int) -> bool:
    """Allows a batch to end. Returns `False` if it was already sealed."""
    return _drivers.write(conn, _SEAL, _id(batch_id)) == "true"


async def aseal_batch(conn: Connection, batch_id: int) -> bool:
    """Like `seal_batch`, for an asynchronous connection."""
    return await _drivers.awrite(conn, _SEAL, _id(batch_id)) == "true"


def cancel_batch(conn: Connection, batch_id: int) -> int:
    """Cancels a batch, and returns the number of members that were removed."""
    return int(_drivers.write(conn, _CANCEL, _id(batch_id)))


async def acancel_batch(conn: Connection, batch_id: int) -> int:
    """Like `cancel_batch`, for an asynchronous connection."""
    return int(await _drivers.awrite(conn, _CANCEL, _id(batch_id)))


def batch_status(conn: Connection, batch_id: int) -> BatchStatus:
    """Returns the state of a batch, with exact counts."""
    return _parse_status(_drivers.fetch(conn, _STATUS, _id(batch_id)))


async def abatch_status(conn: Connection, batch_id: int) -> BatchStatus:
    """Like `batch_status`, for an asynchronous connection."""
    return _parse_status(await _drivers.afetch(conn, _STATUS, _id(batch_id)))


def _fan_out(messages: list[Message], options: BatchOptions) -> str:
    defaults, members = _send.describe_all(messages)
    if other := next((m for m in messages if "batch_id" in m._options or BATCH_HEADER in m._headers), None):
        raise TypeError(f"fan_out creates a new batch, so job {other.kind!r} cannot have the option batch_id")
    return f'{{{_arguments(options)},"defaults":{defaults},"messages":{members}}}'


def _arguments(options: BatchOptions) -> str:
    """Returns the arguments of `vtq.batch_create` as JSON members."""
    _options.reject_unknown(options, BatchOptions)
    on_end, on_success = (
        _follow_up("on_end", options.get("on_end")),
        _follow_up("on_success", options.get("on_success")),
    )
    return f'"name":{to_json(options.get("name"))},"on_end":{on_end},"on_success":{on_success}'


def _follow_up(name: str, message: Message | None) -> str:
    if message is None:
        return "null"
    if not isinstance(message, Message):
        raise TypeError(f"{name} must be the result of Job.prepare, not {type(message).__name__}")
    _options.require_only(message._options, _FOLLOW_UP_OPTIONS, f"job {message.kind!r} is a follow-up")
    return _send.describe(message)


def _id(batch_id: int) -> str:
    return str(_options.typed("batch_id", batch_id, int))


def _parse_status(text: str) -> BatchStatus:
    row = json.loads(text)
    row |= {name: datetime.fromisoformat(value) for name, value in row.items() if name.endswith("_at") and value}
    return BatchStatus(*(row[field.name] for field in fields(BatchStatus)))
