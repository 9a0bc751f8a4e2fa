"""Checks the names and the options of steps."""

import json
import math
import re
from datetime import timedelta
from typing import Any, Literal, TypedDict

from . import _options
from ._drivers import Connection
from ._errors import InvalidStep
from ._options import Backoff

_NAME = re.compile("[^\0\ud800-\udfff]{1,200}")
_LONGEST_WAIT = 36500 * 86400
_MAX_ATTEMPTS = 32767

OnTimeout = Literal["continue", "cancel"]


class StepOptions(TypedDict, total=False):
    conn: Connection
    """Saves the value in this connection's open transaction."""
    attempts: int | None
    """How often the function is called before its failure is final."""
    backoff: Backoff | None
    """The delay between those tries. Omitted keys come from the job."""
    save_failure: bool | None
    """With `False`, every delivery calls the function until it has succeeded. The default is the job's option."""


def check_tries(name: str, options: StepOptions) -> tuple[int, Any]:
    """Returns the attempts of a step, and its backoff as plain JSON. The database checks the backoff's values."""
    attempts, backoff = options.get("attempts"), options.get("backoff")
    if attempts is None:
        raise InvalidStep(f'step "{name}" has a backoff, which needs attempts')
    if isinstance(attempts, bool) or not isinstance(attempts, int) or not 1 <= attempts <= _MAX_ATTEMPTS:
        raise InvalidStep(f'step "{name}" has {attempts!r} attempts, but must have 1 to {_MAX_ATTEMPTS}')
    if options.get("conn") is not None:
        raise InvalidStep(f'step "{name}" cannot have both attempts and conn: a backoff would end the transaction')
    if options.get("save_failure") is False:
        raise InvalidStep(f'step "{name}" has attempts, so its final failure is saved: remove save_failure')
    if backoff is None:
        return attempts, None
    try:
        text = json.dumps(_options.backoff(backoff), default=_options.json_default, allow_nan=False)
    except (TypeError, ValueError) as error:
        raise InvalidStep(f'step "{name}" has an invalid backoff: {error}') from None
    return attempts, json.loads(text)


def check_save_failure(value: object) -> bool:
    if not isinstance(value, bool):
        raise TypeError(f"save_failure must be True or False, not {value!r}")
    return value


def cancels(on_timeout: OnTimeout) -> bool:
    if on_timeout not in ("continue", "cancel"):
        raise ValueError(f'on_timeout must be "continue" or "cancel", not {on_timeout!r}')
    return on_timeout == "cancel"


def seconds(label: str, duration: Any) -> float:
    """A time in the past is now, and an endless wait gets the longest timeout."""
    number = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if isinstance(number, int | float) and not isinstance(number, bool) and not math.isnan(number):
        return min(max(number, 0), _LONGEST_WAIT)
    return _options.seconds(label, duration)


def check_name(name: str) -> str:
    if not isinstance(name, str) or not _NAME.fullmatch(name):
        raise InvalidStep(f"the name of a step must have 1 to 200 Unicode characters, without NUL, not {name!r:.250}")
    return name
