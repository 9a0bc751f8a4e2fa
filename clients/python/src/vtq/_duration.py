"""Parses the text of a duration. The Rust library and `vtq._length` have the same grammar."""

import re

_DAY = 86_400
_UNITS = {
    **dict.fromkeys(("us", "usec", "usecs", "microsecond", "microseconds"), 0.000_001),
    **dict.fromkeys(("ms", "msec", "msecs", "millisecond", "milliseconds"), 0.001),
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), 1),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60),
    **dict.fromkeys(("h", "hr", "hrs", "hour", "hours"), 3600),
    **dict.fromkeys(("d", "day", "days"), _DAY),
    **dict.fromkeys(("w", "week", "weeks"), 7 * _DAY),
    **dict.fromkeys(("mon", "mons", "month", "months"), 30 * _DAY),
    **dict.fromkeys(("y", "yr", "yrs", "year", "years"), 365.25 * _DAY),
    **dict.fromkeys(("decade", "decades"), 3652.5 * _DAY),
}

_NUMBER = re.compile(r"[0-9]+(?:\.[0-9]+)?|\.[0-9]+")
_TERM = re.compile(rf"({_NUMBER.pattern}) *([A-Za-z]+) *")
_TERMS = re.compile(rf"(?:{_TERM.pattern})+")
_ISO = re.compile(r"P([0-9.YMWD]*)(?:T([0-9.HMS]+))?", re.IGNORECASE | re.ASCII)
_CLOCK = re.compile(r"([0-9]+):([0-5][0-9]):([0-5][0-9](?:\.[0-9]+)?)")
_SHORT_CLOCK = re.compile(r"[0-9]+:[0-9]+")

_RULE = "write a duration such as '30s', '5 min' or '1h30m'"


def parse(text: str) -> float:
    """Returns the seconds, or raises `ValueError` with the rule that the text breaks."""
    text = text.strip(" \t\r\n").removeprefix("+")
    if _NUMBER.fullmatch(text):
        return float(text)
    if iso := _ISO.fullmatch(text):
        date, time = iso.groups("")
        return _sum_of_terms(date.lower().replace("m", "mon") + time.lower())
    before, _, last = text.rpartition(" ")
    if _SHORT_CLOCK.fullmatch(last):
        raise ValueError("this could mean hours and minutes, or minutes and seconds, so write '00:05:00' or '5m'")
    if clock := _CLOCK.fullmatch(last):
        hours, minutes, seconds = map(float, clock.groups())
        terms = _sum_of_terms(before) if before.strip(" ") else 0
        return terms + hours * 3600 + minutes * 60 + seconds
    return _sum_of_terms(text)


def _sum_of_terms(text: str) -> float:
    if not _TERMS.fullmatch(text):
        raise ValueError(_RULE)
    terms = _TERM.findall(text)
    units = [unit for _, unit in terms]
    if any(unit.lower() not in _UNITS for unit in units):
        raise ValueError(_RULE)
    # Next to hours or seconds, a capital M means minutes.
    if "M" in units and not any(unit[0] in "hHsS" for unit in units):
        raise ValueError("M could mean months or minutes, so write '1mon' or '1min'")
    return sum(float(number) * _UNITS[unit.lower()] for number, unit in terms)
