"""Looks up the results of many messages in one statement."""

import json
from collections.abc import Iterable

from ._errors import ResultError

CHECK = """
SELECT json_build_object(
    'has_writes', pg_current_xact_id_if_assigned() IS NOT NULL,
    'snapshot_at', CASE WHEN current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN now() END,
    'ended', (
        SELECT json_object_agg(r.msg_id, json_build_array(r.state, r.result::text, r.error))
        FROM vtq.results(o.queue, o.msg_ids) AS r WHERE r.state <> 'pending'
    )
)::text
FROM jsonb_to_record($1::text::jsonb) AS o (queue text, msg_ids bigint[])
"""


def request(queue: str, msg_ids: Iterable[int]) -> str:
    """Returns the parameter of `CHECK`."""
    return json.dumps({"queue": queue, "msg_ids": list(msg_ids)})


class Response:
    """The value that `CHECK` has returned."""

    def __init__(self, queue: str, text: str) -> None:
        response = json.loads(text)
        self._queue = queue
        self._ended: dict[str, list[str]] = response["ended"] or {}
        self.has_writes: bool = response["has_writes"]
        self.snapshot_at: str | None = response["snapshot_at"]
        """The start of the transaction, if all its statements share one snapshot."""

    def has_ended(self, msg_id: int) -> bool:
        return str(msg_id) in self._ended

    def is_final(self, msg_id: int) -> bool:
        """Like `has_ended`, but false for a message that a later snapshot may contain."""
        return self.has_ended(msg_id) and self._ended[str(msg_id)][0] != "unknown"

    def result(self, msg_id: int) -> str | None:
        """Returns the JSON text of an ended message's result, or raises `ResultError`."""
        state, result, error = self._ended[str(msg_id)]
        if state == "done":
            return result
        advice = ". Enqueue it with keep_result, and commit before you wait" if state == "unknown" else ""
        raise ResultError(f"job {self._queue}/{msg_id} has no result: {error}{advice}", state)
