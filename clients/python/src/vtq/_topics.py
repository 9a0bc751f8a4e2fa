"""Publishes a message to the queues that subscribe to its topic."""

import json
from collections.abc import Coroutine, Mapping
from datetime import datetime
from typing import Any, NamedTuple, TypedDict, Unpack

from . import _drivers, _options, _tracing
from ._codec import encode_by_value
from ._drivers import Connection
from ._eager import eager
from ._options import Duration
from ._send import to_json

_PUBLISH = """
SELECT coalesce(json_agg(json_build_array(p.queue, p.msg_id) ORDER BY p.queue, p.msg_id), '[]')::text
FROM jsonb_to_record($1::text::jsonb) AS o (topic text, message text, headers jsonb, delay float8,
    visible_at timestamptz, expires_at timestamptz, group_key text, unique_key text, unique_for float8),
vtq.publish(o.topic, o.message::jsonb, o.headers, delay => o.delay * interval '1 second', visible_at => o.visible_at,
    expires_at => o.expires_at, group_key => o.group_key, unique_key => o.unique_key,
    unique_for => o.unique_for * interval '1 second') AS p
"""


class PublishOptions(TypedDict, total=False):
    """The arguments of the SQL function `vtq.publish`. They apply to every copy."""

    headers: Mapping[str, Any] | None
    delay: Duration | None
    visible_at: datetime | None
    expires_at: datetime | None
    group_key: str | None
    unique_key: str | None
    unique_for: Duration | None


class Published(NamedTuple):
    """One subscriber's copy of a published message."""

    queue: str
    msg_id: int


def publish(conn: Connection, topic: str, payload: object, /, **options: Unpack[PublishOptions]) -> list[Published]:
    """Enqueues one copy for each subscriber, in the current transaction of `conn`. There may be no subscriber."""
    return _parse(_drivers.write(conn, _PUBLISH, _record(topic, payload, options), sends="a published message"))


@eager
def apublish(
    conn: Connection, topic: str, payload: object, /, **options: Unpack[PublishOptions]
) -> Coroutine[Any, Any, list[Published]]:
    """Like `publish`, for an asynchronous connection."""
    return _apublish(conn, _record(topic, payload, options))


async def _apublish(conn: Connection, record: str) -> list[Published]:
    return _parse(await _drivers.awrite(conn, _PUBLISH, record, sends="a published message"))


def _record(topic: str, payload: object, options: PublishOptions) -> str:
    _options.reject_unknown(options, PublishOptions)
    arguments = _options.to_sql(options)
    _options.typed("topic", topic, str)
    message = encode_by_value(payload, f"topic {topic!r}")
    headers = message.headers({**_tracing.current_headers(), **arguments.pop("headers", {})})
    return to_json({**arguments, "topic": topic, "message": message.text, "headers": headers})


def _parse(text: str) -> list[Published]:
    return [Published(*copy) for copy in json.loads(text)]
