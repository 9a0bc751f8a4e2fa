"""Builds Django's `TaskResult` from a record, which is a JSON object, and reads records from the database.

The stored result of a completed task is its whole record, because its message may be deleted.
"""

import dataclasses
import json
from datetime import UTC, datetime
from typing import Any

from django import db
from django.conf import settings
from django.utils import timezone

from .. import _drivers, _json
from .._headers import KIND_HEADER
from ._tasks import package_of

Record = dict[str, Any]

HEADER = "django_task"
"""Has the sender's `enqueued_at`, `priority`, `key` and `run_after`. A scheduled task lacks it."""

_ATTEMPTS = {"running", "failed", "panicked", "timed_out", "permanent", "undecodable", "abandoned", "late_failure"}
_MESSAGE = "jsonb_to_record($1::text::jsonb) AS o (queue text, msg_id bigint)"

# The deliveries that did not succeed, and then the running one. The grant send-unique does not show the latter, or any
# dead letter. vtq.explain is called only for a queued message, because it would look for any other among the dead letters.
_DELIVERIES = """(
    SELECT coalesce(jsonb_agg(jsonb_strip_nulls(to_jsonb(a)) ORDER BY a.read_ct), '[]')
    FROM vtq.attempts(o.queue, o.msg_id) AS a
) || coalesce(CASE WHEN has_table_privilege(to_regclass('vtq.' || quote_ident(o.queue || '_dlq')), 'SELECT') THEN (
    SELECT jsonb_build_array(jsonb_build_object(
        'outcome', 'running', 'read_ct', e -> 'read_ct', 'started_at', e -> 'holder' -> 'since',
        'worker', e -> 'holder' -> 'worker_id'))
    FROM vtq.find(o.queue, jsonb_build_object('msg_id', o.msg_id)) AS f, vtq.explain(o.queue, f.msg_id) AS e
    WHERE o.msg_id > 0 AND e ? 'holder'
) END, '[]')"""

_RECORD = f"""
SELECT coalesce(CASE WHEN to_regclass('vtq.' || quote_ident(o.queue)) IS NOT NULL THEN (
    SELECT CASE r.state
        WHEN 'done' THEN r.result
        WHEN 'pending' THEN (
            SELECT f.message || jsonb_build_object(
                'task', f.headers -> '{KIND_HEADER}', 'sent', f.headers -> '{HEADER}', 'enqueued_at', f.enqueued_at,
                'attempts', f.attempts, 'status', CASE f.state WHEN 'in_flight' THEN 'RUNNING' ELSE 'READY' END)
            FROM vtq.find(o.queue, jsonb_build_object('msg_id', o.msg_id)) AS f
        )
        WHEN 'dead' THEN (
            SELECT d.message || jsonb_build_object(
                'task', d.headers -> '{KIND_HEADER}', 'sent', d.headers -> '{HEADER}', 'enqueued_at', d.enqueued_at,
                'attempts', d.headers -> 'vtq_dead_letter' -> 'attempts', 'status', 'FAILED',
                'finished_at', d.dead_lettered_at, 'failure', r.error)
            FROM vtq.dlq_show(o.queue, o.msg_id) AS d
        )
    END || jsonb_build_object('deliveries', {_DELIVERIES})
    FROM vtq.results(o.queue, ARRAY[o.msg_id]) AS r
) END, 'null')::text
FROM {_MESSAGE}
"""


def read(database: str, queue: str, msg_id: int) -> Record | None:
    """Returns the record of a task, unless it was cancelled, or its result has expired or was never requested."""
    # A task that ends during the statement is pending for one function and gone for the next, so look twice.
    for _ in range(2):
        if isinstance(record := _fetch(database, _RECORD, queue, msg_id), dict):
            return record
    return None


def read_deliveries(database: str, queue: str, msg_id: int) -> list[Record]:
    return list(_fetch(database, f"SELECT ({_DELIVERIES})::text FROM {_MESSAGE}", queue, msg_id))


def header(task: Any, key_fingerprint: str) -> Record:
    run_after = {} if task.run_after is None else {"run_after": task.run_after.isoformat()}
    return {"enqueued_at": now(), "priority": int(task.priority), "key": key_fingerprint, **run_after}


def now() -> str:
    return datetime.now(UTC).isoformat()


def build(task: Any, backend: str, queue: str, result_id: str, record: Record) -> Any:
    """Returns a `TaskResult`. The queue, priority and `run_after` of its task are those that the sender has chosen."""
    base, sent = package_of(task).base, record.get("sent") or {}
    attempts = [delivery for delivery in record.get("deliveries", ()) if delivery["outcome"] in _ATTEMPTS]
    starts = [attempt.get("started_at") for attempt in attempts] or [None]
    # Django counts attempts by the length of this list. The count restarts when a dead letter is retried.
    workers = [record.get("worker_id", "unknown")] * record["attempts"]
    if record["status"] != "SUCCESSFUL":
        workers += [attempt.get("worker") or "unknown" for attempt in attempts]
    result = base.TaskResult(
        task=_as_sent(task, backend, queue, sent),
        id=result_id,
        status=base.TaskResultStatus(record["status"]),
        args=record["args"],
        kwargs=record["kwargs"],
        backend=backend,
        enqueued_at=_time(sent.get("enqueued_at") or record["enqueued_at"]),
        started_at=_time(record.get("started_at") or starts[0]),
        last_attempted_at=_time(record.get("last_attempted_at") or starts[-1]),
        finished_at=_time(record.get("finished_at")),
        errors=[_error(base, attempt) for attempt in attempts if attempt["outcome"] != "running"],
        worker_ids=record.get("worker_ids") or workers[len(workers) - record["attempts"] :],
    )
    if "failure" in record and not result.errors:
        result.errors.append(_error(base, {"error_message": record["failure"]}))
    result.errors.extend(return_errors(base, record.get("return_error")))
    update(result, _return_value=record.get("return_value"))
    return result


def skipped(result: Any, result_id: str, holder: str | None, holder_id: int) -> Any:
    """Marks a task that will never run, because another kind of job has its unique key."""
    base = package_of(result.task).base
    other = f"{holder} ({result.task.queue_name}/{holder_id:d})"
    text = f"the task was not enqueued, because a job of the kind {other} has its unique key"
    text += ": begin each key with the name of its task"
    result.errors.append(_error(base, {"error_code": "vtq.ResultError", "error_message": text}))
    update(result, id=result_id, status=base.TaskResultStatus.FAILED, finished_at=timezone.now())
    return result


def return_errors(base: Any, problem: str | None) -> list[Any]:
    """Returns the error of a successful task whose return value cannot be stored, if it has one."""
    if problem is None:
        return []
    return [_error(base, {"error_code": "builtins.TypeError", "error_message": f"the return value is lost: {problem}"})]


def to_record(result: Any, sent: Record | None) -> Record:
    """Returns what `build` needs to know about a successful task, apart from its errors."""
    names = ("args", "kwargs", "status", "attempts", "worker_ids", "return_value")
    times = ("enqueued_at", "started_at", "last_attempted_at", "finished_at")
    record = {name: getattr(result, name) for name in names}
    record |= {name: getattr(result, name).astimezone(UTC).isoformat() for name in times}
    return record | {"task": result.task.module_path, "sent": sent}


def update(frozen: Any, **values: Any) -> None:
    """Changes a `Task` or a `TaskResult`."""
    for name, value in values.items():
        object.__setattr__(frozen, name, value)


def _as_sent(task: Any, backend: str, queue: str, sent: Record) -> Any:
    # Task.using would validate the task, but the settings may have changed since it was enqueued.
    copy = object.__new__(type(task))
    update(copy, **{field.name: getattr(task, field.name) for field in dataclasses.fields(task)})
    run_after = datetime.fromisoformat(sent["run_after"]) if "run_after" in sent else None
    update(copy, backend=backend, queue_name=queue, priority=sent.get("priority", task.priority), run_after=run_after)
    return copy


def _error(base: Any, attempt: Record) -> Any:
    """The code of a recorded error is the path of its class. An attempt without a code has raised no exception."""
    path = "builtins.TimeoutError" if attempt.get("outcome") == "timed_out" else attempt.get("error_code")
    text = attempt.get("error_detail") or attempt.get("error_message") or "the worker stopped during the attempt"
    return base.TaskError(exception_class_path=path or "vtq.AttemptError", traceback=text)


def _time(text: str | None) -> datetime | None:
    if text is None:
        return None
    time = datetime.fromisoformat(text).astimezone(UTC)
    return time if settings.USE_TZ else timezone.make_naive(time, timezone.get_default_timezone())


def _fetch(database: str, sql: str, queue: str, msg_id: int) -> Any:
    return _json.loads(_drivers.fetch(db.connections[database], sql, json.dumps({"queue": queue, "msg_id": msg_id})))
