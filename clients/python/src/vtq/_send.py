"""Sends messages with SQL."""

import functools
import json
import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from json.encoder import encode_basestring_ascii
from typing import Any, Generic, Literal

from typing_extensions import TypeVar

from . import _drivers, _kinds, _parts
from ._codec import Codec
from ._drivers import Connection
from ._headers import BATCH_HEADER, KIND_HEADER
from ._log import logger
from ._options import json_default

Result = TypeVar("Result", covariant=True, default=Any)  # noqa: PLC0105

_SEND = "SELECT r.msg_id || ' ' || r.outcome FROM vtq.enqueue($1::text::jsonb) AS r"
# The two arguments are separate lines, because taking them out of one JSON object would copy every payload.
_SEND_MANY = """
SELECT coalesce(string_agg(r.msg_id || ' ' || r.outcome, ',' ORDER BY r.place), '')
FROM string_to_array($1::text, chr(10)) AS a (lines), vtq.enqueue(a.lines[2]::jsonb, a.lines[1]::jsonb) AS r
"""
# The third line has each message's queue and unique key. The second line of the result has the kinds that held the keys.
_SEND_UNIQUE = f"""
WITH a AS MATERIALIZED (SELECT string_to_array($1::text, chr(10)) AS lines),
sent AS MATERIALIZED (SELECT r.* FROM a, vtq.enqueue(a.lines[2]::jsonb, a.lines[1]::jsonb) AS r),
met AS (
    SELECT k.pair ->> 0 AS queue, k.pair ->> 1 AS unique_key, s.msg_id, s.outcome
    FROM a, json_array_elements(a.lines[3]::json) WITH ORDINALITY AS k (pair, place)
    JOIN sent AS s ON s.place = k.place AND s.outcome <> 'sent'
)
SELECT (SELECT string_agg(s.msg_id || ' ' || s.outcome, ',' ORDER BY s.place) FROM sent AS s) || chr(10) || (
    SELECT coalesce(json_agg(json_build_array(h.queue, {_kinds.lookup("h.queue", "h.selection", "unique_key")})), '[]')
    FROM (
        SELECT m.queue, {_kinds.by_id("array_agg(m.msg_id)")} FROM met AS m GROUP BY m.queue
        UNION ALL
        SELECT m.queue, jsonb_build_object('unique_key', m.unique_key) FROM met AS m WHERE m.outcome = 'superseded'
    ) AS h (queue, selection)
)::text
"""

_NOT_ASCII = re.compile(r"[^\x00-\x7f]+")
_encoder = json.JSONEncoder(default=json_default, allow_nan=False)


class MsgId(int):
    """The ID of a message. With a `unique_key`, `outcome` shows whether the message is new."""

    outcome: Literal["sent", "skipped", "replaced", "superseded"]
    _kind: str | None = None
    """The kind of the message, if that is not the kind that was sent."""


@dataclass(frozen=True)
class Message(Generic[Result]):
    """A job with its arguments and options. `Job.prepare` creates it."""

    queue: str
    kind: str
    _payload: str = field(repr=False)
    _headers: dict[str, Any] = field(repr=False)
    _options: dict[str, Any] = field(repr=False)
    _result_codec: Callable[[], Codec] | None = field(default=None, repr=False, compare=False)
    """Decodes the result of a child job. It cannot be pickled."""

    def __getstate__(self) -> dict[str, Any]:
        return {**self.__dict__, "_result_codec": None}


def send(conn: Connection, message: Message) -> MsgId:
    sends = _label([message])
    if _is_checked([message]):
        return _parse_reply([message], _drivers.write(conn, *_checked_statement([message]), sends=sends))[0]
    return _parse_id(_drivers.write(conn, _SEND, describe(message), sends=sends))


async def asend(conn: Connection, message: Message) -> MsgId:
    sends = _label([message])
    if _is_checked([message]):
        return _parse_reply([message], await _drivers.awrite(conn, *_checked_statement([message]), sends=sends))[0]
    return _parse_id(await _drivers.awrite(conn, _SEND, describe(message), sends=sends))


def enqueue_batch(conn: Connection, messages: Iterable[Message]) -> list[MsgId]:
    """Enqueues the results of `Job.prepare` atomically, and returns their IDs in input order."""
    messages = list(messages)
    return _parse_reply(messages, _drivers.write(conn, *_statement(messages), sends=_label(messages)))


async def aenqueue_batch(conn: Connection, messages: Iterable[Message]) -> list[MsgId]:
    """Like `enqueue_batch`, for an asynchronous connection."""
    messages = list(messages)
    return _parse_reply(messages, await _drivers.awrite(conn, *_statement(messages), sends=_label(messages)))


def to_json(value: object) -> str:
    return _encoder.encode(value)


def describe(message: Message) -> str:
    """Returns the description for `vtq.enqueue`. The payload is not parsed again, which could round its numbers."""
    return f'{_settings(message)[:-1]},"payload":{_payload(message)}}}'


def describe_all(messages: Sequence[Message]) -> tuple[str, str]:
    """Returns `defaults` and `messages` as JSON text. Settings that all messages share are written once."""
    settings = list(map(_settings, messages))
    if len(set(settings)) == 1:
        defaults, descriptions = settings[0], [f'{{"payload":{_payload(message)}}}' for message in messages]
    else:
        pairs = zip(settings, messages, strict=True)
        defaults, descriptions = "{}", [f'{text[:-1]},"payload":{_payload(message)}}}' for text, message in pairs]
    return defaults, f"[{','.join(descriptions)}]"


def _label(messages: Sequence[Message]) -> str | None:
    if not messages:
        return None
    first = f"job {messages[0].kind} ({messages[0].queue})"
    return first if len(messages) == 1 else f"a bulk send that begins with {first}"


def _settings(message: Message) -> str:
    if not isinstance(message, Message):
        raise TypeError(f"a batch consists of the results of Job.prepare, not {type(message).__name__}")
    if message._headers.keys() == {KIND_HEADER} and "backoff" not in message._options:
        return _scalar_settings(queue=message.queue, kind=message.kind, **message._options)
    # Headers that were copied from another message must not contradict the keys.
    replaced = (KIND_HEADER, BATCH_HEADER) if "batch_id" in message._options else (KIND_HEADER,)
    headers = {name: value for name, value in message._headers.items() if name not in replaced}
    settings = {"queue": message.queue, "kind": message.kind, **message._options}
    return to_json(settings | {"headers": headers} if headers else settings)


@functools.lru_cache(maxsize=256, typed=True)
def _scalar_settings(**settings: object) -> str:
    return to_json(settings)


def _payload(message: Message) -> str:
    """ASCII reaches the server in every client encoding."""
    text = message._payload
    return text if text.isascii() else _NOT_ASCII.sub(lambda match: encode_basestring_ascii(match[0])[1:-1], text)


def _parse_id(text: str) -> MsgId:
    number, outcome = text.split()
    msg_id = MsgId(number)
    msg_id.outcome = outcome  # type: ignore[assignment]
    return msg_id


def _statement(messages: Sequence[Message]) -> tuple[str, str]:
    if _is_checked(messages):
        return _checked_statement(messages)
    if _may_split(messages):
        return _parts.SEND, _parts.parameter(_settings(messages[0]), list(map(_payload, messages)))
    return _SEND_MANY, "\n".join(describe_all(messages))


def _may_split(messages: Sequence[Message]) -> bool:
    """Keys must be locked together, and an error in one message's settings must name its position in the whole call."""
    size = sum(len(message._payload) for message in messages if isinstance(message, Message))
    return (
        len(messages) > 1
        and size > _parts.PART_SIZE
        and len(set(map(_settings, messages))) == 1
        and messages[0]._options.keys().isdisjoint(("unique_key", "group_key", "exclusive_key"))
    )


def _is_checked(messages: Sequence[Message]) -> bool:
    """Returns whether to ask which kinds hold the unique keys. `describe_all` rejects what is not a message."""
    for message in messages:
        if isinstance(message, Message) and "unique_key" in message._options:
            return _kinds.may_check(message.kind, len(messages))
    return False


def _checked_statement(messages: Sequence[Message]) -> tuple[str, str]:
    lines = describe_all(messages)
    keys = [(message.queue, message._options.get("unique_key")) for message in messages]
    return _SEND_UNIQUE, "\n".join([*lines, to_json(keys)])


def _parse_reply(messages: Sequence[Message], text: str) -> list[MsgId]:
    sent, _, held = text.partition("\n")
    msg_ids = [_parse_id(part) for part in sent.split(",") if part]
    if held not in ("", "[]"):
        holders = {(queue, key): kind for queue, kinds in json.loads(held) for key, kind in (kinds or {}).items()}
        _report_other_kinds(messages, msg_ids, holders)
    return msg_ids


def _report_other_kinds(messages: Sequence[Message], msg_ids: list[MsgId], holders: dict[tuple[str, Any], str]) -> None:
    for message, msg_id in zip(messages, msg_ids, strict=True):
        key = (message.queue, message._options.get("unique_key"))
        holder, is_skipped = holders.get(key), msg_id.outcome == "skipped"
        if not is_skipped:
            holders[key] = message.kind
        if msg_id.outcome == "sent" or holder in (None, message.kind):
            continue
        if is_skipped:
            msg_id._kind = holder
        logger.warning(
            "job %s (%s/%d) has the unique key of a job of the kind %s, so %s will not run. A key applies to the whole "
            "queue: begin it with the job's kind",
            *(message.kind, message.queue, msg_id, holder, message.kind if is_skipped else holder),
            extra={"event": "unique_key_shared", "queue": message.queue, "kind": message.kind, "msg_id": int(msg_id)},
        )
