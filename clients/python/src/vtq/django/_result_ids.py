"""The ID of a task's result: the ID of its message, and a signature that keeps users from guessing another's.

Django allows fewer than 64 characters, which leaves no room for the queue's name. The signature identifies the queue.
"""

import json
import re
from collections.abc import Iterable
from typing import Any

from django import db
from django.conf import settings
from django.utils.crypto import constant_time_compare, salted_hmac

from .. import _drivers

_QUEUES = """
SELECT coalesce(json_agg(c.relname), '[]')::text FROM pg_catalog.pg_class AS c
WHERE c.relnamespace = to_regnamespace($1::text) AND c.relkind = 'r' AND c.relname !~ '^_|_(dlq|archive|attempts)$'
"""


def secrets(keeps_results: bool) -> list[str]:
    """Returns the key that signs new IDs, and then the earlier ones. An ID that shows no result needs no key."""
    return [settings.SECRET_KEY, *settings.SECRET_KEY_FALLBACKS] if keeps_results else [""]


def of(database: str, queue: str, msg_id: int, secret: str) -> str:
    signature = salted_hmac("vtq.django.result", f"{database}/{queue}/{msg_id:d}", secret, algorithm="sha256")
    return f"{msg_id:d}-{signature.hexdigest()[:32]}"


def fingerprint(secret: str) -> str:
    """Identifies a key in a message, because the key can change while the task is queued."""
    return salted_hmac("vtq.django.key", "", secret, algorithm="sha256").hexdigest()[:8]


def as_sent(database: str, queue: str, msg_id: int, keys: list[str], sent: dict[str, Any] | None) -> str:
    """Returns the ID that the sender has got. `sent` is its header, which a scheduled task lacks."""
    if sent is None:
        return of(database, queue, msg_id, keys[0])
    if "key" not in sent:
        # Release 0.7.0 has enqueued the task.
        return f"{queue}/{msg_id:d}"
    return of(database, queue, msg_id, next((key for key in keys if fingerprint(key) == sent["key"]), keys[0]))


def find(database: str, queues: Iterable[str], result_id: str) -> tuple[str, int] | None:
    """Returns the queue and the message that an ID names. Without `queues`, every queue of the database is tried."""
    if not (parts := re.fullmatch(r"([0-9]{1,18})-[0-9a-f]{32}", result_id)):
        return None
    msg_id = int(parts[1])
    for queue in queues or json.loads(_drivers.fetch(db.connections[database], _QUEUES, "vtq")):
        for secret in secrets(keeps_results=True):
            if constant_time_compare(of(database, queue, msg_id, secret), result_id):
                return queue, msg_id
    return None
