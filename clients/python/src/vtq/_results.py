"""Looks up the results of many messages in one statement."""

import json
from collections.abc import Iterable
from typing import Any, NamedTuple

from . import _kinds
from ._errors import ResultError

CHECK = f"""
SELECT json_build_object(
    'has_writes', pg_current_xact_id_if_assigned() IS NOT NULL,
    'snapshot_at', CASE WHEN current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN now() END,
    'ended', e.ended,
    'kinds', CASE WHEN e.done IS NOT NULL THEN {_kinds.lookup("o.queue", _kinds.by_id("e.done"), "msg_id")} END
)::text
FROM jsonb_to_record($1::text::jsonb) AS o (queue text, msg_ids bigint[]), LATERAL (
    SELECT json_object_agg(r.msg_id, json_build_array(
            r.state, r.result::text, r.error, CASE WHEN r.state = 'dead' THEN vtq._error_of_result(o.queue, r.msg_id) END
        )) AS ended,
        array_agg(r.msg_id) FILTER (WHERE r.state = 'done') AS done
    FROM vtq.results(o.queue, o.msg_ids) AS r WHERE r.state <> 'pending'
) AS e
"""


class Stored(NamedTuple):
    text: str | None
    """The JSON text of the result."""
    kind: str | None
    """The kind of the job, if its message can still be read."""


def request(queue: str, msg_ids: Iterable[int]) -> str:
    """Returns the parameter of `CHECK`."""
    return json.dumps({"queue": queue, "msg_ids": list(msg_ids)})


class Response:
    """The value that `CHECK` has returned."""

    def __init__(self, queue: str, text: str) -> None:
        response = json.loads(text)
        self._queue = queue
        self._ended: dict[str, list[Any]] = response["ended"] or {}
        self._kinds: dict[str, str | None] = response["kinds"] or {}
        self.has_writes: bool = response["has_writes"]
        self.snapshot_at: str | None = response["snapshot_at"]
        """The start of the transaction, if all its statements share one snapshot."""

    def has_ended(self, msg_id: int) -> bool:
        return str(msg_id) in self._ended

    def is_final(self, msg_id: int) -> bool:
        """Like `has_ended`, but false for a message that a later snapshot may contain."""
        return self.has_ended(msg_id) and self._ended[str(msg_id)][0] != "unknown"

    def result(self, msg_id: int) -> Stored:
        """Returns an ended message's result, or raises `ResultError`."""
        state, result, error, last_error = self._ended[str(msg_id)]
        if state == "done":
            return Stored(result, self._kinds.get(str(msg_id)))
        advice = ". Enqueue it with keep_result, and commit before you wait" if state == "unknown" else ""
        failure = ResultError(f"job {self._queue}/{msg_id} has no result: {error}{advice}", state)
        if last_error:
            failure.error_class = last_error.get("error_class")
            failure.code = last_error.get("error_code")
            failure.message = last_error.get("error_message")
        raise failure
