"""Sends messages with SQL."""

import functools
import json
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from json.encoder import encode_basestring_ascii
from typing import Any, Generic, Literal

from typing_extensions import TypeVar

from . import _direct, _drivers, _parts
from ._codec import Codec
from ._drivers import Connection
from ._headers import BATCH_HEADER, KIND_HEADER
from ._options import json_default

Result = TypeVar("Result", covariant=True, default=Any)  # noqa: PLC0105

_SEND = "SELECT r.msg_id || ' ' || r.outcome FROM vtq.enqueue($1::text::jsonb) AS r"
# The two arguments are separate lines, because taking them out of one JSON object would copy every payload.
_SEND_MANY = """
SELECT coalesce(string_agg(r.msg_id || ' ' || r.outcome, ',' ORDER BY r.place), '')
FROM string_to_array($1::text, chr(10)) AS a (lines), vtq.enqueue(a.lines[2]::jsonb, a.lines[1]::jsonb) AS r
"""

_NOT_ASCII = re.compile(r"[^\x00-\x7f]+")
_encoder = json.JSONEncoder(default=json_default, allow_nan=False)


class MsgId(int):
    """The ID of a message. With a `unique_key`, `outcome` shows whether the message is new."""

    outcome: Literal["sent", "skipped", "replaced", "superseded"]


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
    with _noting_outcome(message.queue):
        return _parse_id(_drivers.write(conn, *_single_statement(message), sends=_label([message])))


async def asend(conn: Connection, message: Message) -> MsgId:
    with _noting_outcome(message.queue):
        return _parse_id(await _drivers.awrite(conn, *_single_statement(message), sends=_label([message])))


def enqueue_batch(conn: Connection, messages: Iterable[Message]) -> list[MsgId]:
    """Enqueues the results of `Job.prepare` atomically, and returns their IDs in input order."""
    messages = list(messages)
    return _parse_ids(_drivers.write(conn, *_statement(messages), sends=_label(messages)))


async def aenqueue_batch(conn: Connection, messages: Iterable[Message]) -> list[MsgId]:
    """Like `enqueue_batch`, for an asynchronous connection."""
    messages = list(messages)
    return _parse_ids(await _drivers.awrite(conn, *_statement(messages), sends=_label(messages)))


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


def _single_statement(message: Message) -> tuple[str, str]:
    statement = _direct.statement(message.queue, message._options)
    if statement is None:
        return _SEND, describe(message)
    headers = to_json(message._headers | {KIND_HEADER: message.kind})
    return statement, f"{_payload(message)}\n{headers}\n{_settings(message) if message._options else ''}"


@contextmanager
def _noting_outcome(queue: str) -> Iterator[None]:
    try:
        yield
    except Exception:
        _direct.note_failure(queue)
        raise
    _direct.note_success(queue)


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
    number, _, outcome = text.partition(" ")
    msg_id = MsgId(number)
    msg_id.outcome = outcome or "sent"  # type: ignore[assignment]
    return msg_id


def _parse_ids(text: str) -> list[MsgId]:
    return [_parse_id(part) for part in text.split(",") if part]


def _statement(messages: Sequence[Message]) -> tuple[str, str]:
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
