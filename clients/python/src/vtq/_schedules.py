"""Cron and interval schedules for jobs."""

from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass, field
from datetime import timedelta
from typing import Any, Literal

from . import _options
from ._headers import KIND_HEADER
from ._options import Duration
from ._send import to_json

# SQL cannot select the default of an argument by a null, so this repeats the defaults of vtq.schedule_add_v2.
ADD = """
SELECT vtq.schedule_add_v2(
    a.name, a.cron, a.queue, a.payload::jsonb, a.timezone,
    coalesce(a.missed, 'default'), coalesce(a.missed_cap, 100),
    make_interval(secs => coalesce(a.grace, 60)), a.headers, make_interval(secs => a.delay), a.priority, a.max_attempts,
    a.policy, make_interval(secs => a.expires_in), a.unique_key, a.group_key, a.exclusive_key
)::text
FROM jsonb_to_record($1::text::jsonb) AS a (
    name text, cron text, queue text, payload text, timezone text, missed text, missed_cap integer, grace float8,
    headers jsonb, delay float8, priority integer, max_attempts integer, policy jsonb, expires_in float8,
    unique_key text, group_key text, exclusive_key text
)
"""
REMOVE = "SELECT vtq.schedule_remove($1::text)::text"


@dataclass(frozen=True)
class Schedule:
    """A schedule for a job: a cron expression, or an interval as a `timedelta` or as text such as "@every 90m".

    `arguments` are the handler's arguments, and `name` defaults to the job's kind.
    `schedule_add` requires a name if there are arguments, or if `in_queue` has selected another queue.
    """

    cron: str | timedelta
    _: KW_ONLY
    timezone: str = "UTC"
    arguments: Mapping[str, Any] = field(default_factory=dict)
    name: str | None = None
    missed: Literal["skip", "once", "all"] | None = None
    missed_cap: int | None = None
    grace: Duration | None = None
    expires_in: Duration | None = None


def of(given: Any) -> Schedule:
    """Checks the argument `schedule`, which is a `Schedule` or only its `cron`."""
    schedule = given if isinstance(given, Schedule) else Schedule(given)
    if not isinstance(schedule.cron, str | timedelta):
        raise TypeError(
            f"schedule must be a cron expression or a vtq.Schedule, not {schedule.cron!r}: "
            "for an interval, pass a timedelta"
        )
    return schedule


def expression(cron: str | timedelta) -> str:
    """Returns the text that the engine and the database validate."""
    return f"@every {cron.total_seconds()}s" if isinstance(cron, timedelta) else cron


def durations(schedule: Schedule) -> dict[str, float | None]:
    """Returns the schedule's durations in seconds."""
    given = {"grace": schedule.grace, "expires_in": schedule.expires_in}
    return {name: None if value is None else _options.seconds(name, value) for name, value in given.items()}


def to_record(entry: Mapping[str, Any]) -> str:
    """Converts a schedule of the manifest to the parameter of `ADD`."""
    return to_json({**entry, "headers": {**entry["headers"], KIND_HEADER: entry["kind"]}})
