"""The logger `vtq`, which also receives the engine's log."""

import logging
from typing import Any

logger = logging.getLogger("vtq")

_LEVELS = {"debug": logging.DEBUG, "info": logging.INFO, "warn": logging.WARNING}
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
        logger.log(level, "%s", frame["text"], extra={**fields, "event": frame["event"]})
