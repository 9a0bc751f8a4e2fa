"""Send options, and their conversion to the keys of `vtq.enqueue`. The database validates their values."""

import math
from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, Literal, TypedDict

from . import _duration

Duration = float | timedelta | str
"""A number of seconds, a `timedelta`, or text such as `"90 s"` or `"1h30m"`."""


class Backoff(TypedDict, total=False):
    """The delay before a retry."""

    kind: Literal["exponential", "linear", "fixed", "list"]
    base: Duration
    max: Duration
    delays: Sequence[Duration]
    jitter: float | Literal["equal", "full", "none"]
    on_deadline: Literal["dead", "clamp"]


class SendOptions(TypedDict, total=False):
    """The keys of the SQL function `vtq.enqueue`. `None` selects the queue's setting."""

    headers: Mapping[str, Any] | None
    delay: Duration | None
    visible_at: datetime | None
    priority: int | None
    max_attempts: int | None
    backoff: Backoff | None
    timeout: Duration | None
    expires_at: datetime | None
    retry_until: datetime | None
    unique_key: str | None
    unique_scope: Literal["kind", "queue"] | None
    unique_until: Literal["done", "started"] | None
    unique_for: Duration | None
    on_conflict: Literal["skip", "replace", "error"] | None
    max_wait: Duration | None
    group_key: str | None
    exclusive_key: str | None
    batch_id: int | None
    """Makes the job a member of this batch."""
    keep_result: bool | Duration | None
    """Stores the handler's return value for this long. `True` is one day."""


def seconds(name: str, duration: object) -> float:
    number = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if isinstance(duration, str):
        try:
            number = _duration.parse(duration)
        except ValueError as error:
            raise TypeError(f"{name} cannot be {duration!r}: {error}") from None
    if isinstance(number, bool) or not isinstance(number, int | float):
        raise TypeError(f"{name} must be a number of seconds, a timedelta or text such as '5m', not {duration!r}")
    if not 0 <= number < math.inf:
        raise ValueError(f"{name} must be finite and not negative, not {duration!r}")
    return number


def backoff(given: Any) -> dict[str, Any]:
    """Converts the durations that are text, because the database takes a backoff only in seconds."""

    def convert(name: str, value: object) -> object:
        if isinstance(value, list | tuple):
            return [convert(name, item) for item in value]
        return seconds(f"backoff.{name}", value) if isinstance(value, str) else value

    typed("backoff", given, Mapping)
    return {name: convert(name, value) if name in ("base", "max", "delays") else value for name, value in given.items()}


def of_queue(options: object) -> object:
    """Converts the backoff in a queue's options. The database parses their other durations, and checks the rest."""
    if isinstance(options, Mapping) and isinstance(options.get("backoff"), Mapping):
        return {**options, "backoff": backoff(options["backoff"])}
    return options


def timestamp(name: str, time: object) -> str:
    if not isinstance(time, datetime) or time.utcoffset() is None:
        raise TypeError(f"{name} must be a datetime with a time zone, not {time!r}")
    return time.isoformat()


def merge(defaults: SendOptions, overrides: SendOptions) -> SendOptions:
    """Returns `defaults` with `overrides` applied. Headers are combined."""
    merged: SendOptions = {**defaults, **overrides}
    if (inherited := defaults.get("headers")) and (added := overrides.get("headers")):
        merged["headers"] = {**inherited, **added}
    return merged


def to_sql(options: Mapping[str, object]) -> dict[str, Any]:
    """Returns the keys of a message description, with durations in seconds."""
    reject_unknown(options, SendOptions)
    arguments: dict[str, Any] = {}
    for name, value in options.items():
        if value is None:
            continue
        if name == "keep_result":
            if value is not False:
                arguments[name] = value is True or seconds(name, value)
        elif name in ("delay", "unique_for", "max_wait"):
            arguments[name] = seconds(name, value)
        elif name in ("visible_at", "expires_at", "retry_until"):
            arguments[name] = timestamp(name, value)
        elif name == "timeout":
            arguments[name] = "none" if value == math.inf else seconds(name, value)
        elif name == "backoff":
            arguments[name] = backoff(value)
        elif name == "headers":
            arguments[name] = typed(name, value, Mapping)
        else:
            arguments[name] = typed(name, value, int if name in ("priority", "max_attempts", "batch_id") else str)
    return arguments


def to_manifest(description: Mapping[str, Any]) -> dict[str, Any]:
    """Converts the result of `to_sql` for a schedule or a subscription, which has a retry policy."""
    options = dict(description)
    policy = {name: options.pop(name) for name in ("backoff", "timeout") if name in options}
    if policy.get("timeout") == "none":
        policy["timeout"] = None
    return options | {"policy": policy} if policy else options


def reject_unknown(options: Mapping[str, object], known: type) -> None:
    """`known` is the `TypedDict` of the options."""
    if unknown := set(options).difference(known.__annotations__):
        raise TypeError(f"unknown option {min(unknown)!r}: the options are {', '.join(known.__annotations__)}")


def require_only(arguments: Mapping[str, object], supported: Sequence[str], situation: str) -> None:
    """Rejects the results of `to_sql` that a schedule, a subscription or a follow-up cannot store."""
    if unsupported := set(arguments).difference(supported):
        raise TypeError(f"{situation}, which does not support the option {min(unsupported)}")


def json_default(value: object) -> object:
    """Converts the values in options that `json.dumps` does not support."""
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, Mapping):
        return dict(value)
    raise TypeError(f"an option has the value {value!r}, which is not JSON")


def typed(name: str, value: object, expected: type) -> object:
    if isinstance(value, bool) or not isinstance(value, expected):
        raise TypeError(f"{name} must have the type {expected.__name__}, not {value!r}")
    return value
