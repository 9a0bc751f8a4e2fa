"""The logger `vtq`, which also receives the engine's log."""

import logging
from datetime import datetime
from traceback import TracebackException
from typing import Any

from . import _traceback

logger = logging.getLogger("vtq")

_LEVELS = {"debug": logging.DEBUG, "info": logging.INFO, "warn": logging.WARNING}
_EVENT_TIME = "_vtq_time"
_RESERVED = {*logging.makeLogRecord({}).__dict__, "message", "asctime"}


def has_output() -> bool:
    # By default, `dictConfig` disables the loggers that exist.
    return logger.hasHandlers() and not logger.disabled


def log_event(frame: dict[str, Any]) -> None:
    """Logs a `log` frame. Its event and its fields become attributes of the record."""
    # Without a handler, the engine has printed the line itself.
    if has_output():
        fields = {f"vtq_{name}" if name in _RESERVED else name: value for name, value in frame["fields"].items()}
        level = _LEVELS.get(frame["level"], logging.ERROR)
        time = {_EVENT_TIME: frame["time"]} if "time" in frame else {}
        logger.log(level, "%s", frame["text"], extra={**fields, **time, "event": frame["event"]})


def _set_event_time(record: logging.LogRecord) -> bool:
    """A line about a crash arrives only when the next process has imported the application."""
    if text := vars(record).pop(_EVENT_TIME, None):
        time = datetime.fromisoformat(text)
        record.relativeCreated += 1000 * (time.timestamp() - record.created)
        record.created = time.timestamp()
        record.msecs = float(time.microsecond // 1000)
    return True


def _replace_unreadable_traceback(record: logging.LogRecord) -> bool:
    """Replaces an exception that Python cannot format with its text. Otherwise the logging call itself could raise."""
    if record.exc_info and (error := record.exc_info[1]) is not None:
        try:
            TracebackException.from_exception(error, compact=True)
        except Exception:  # noqa: BLE001
            record.exc_info = None
            record.exc_text = _traceback.describe(error) + type(error).__name__
    return True


logger.addFilter(_set_event_time)
logger.addFilter(_replace_unreadable_traceback)
