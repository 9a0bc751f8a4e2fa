"""Queue patterns, in which `*` matches any characters."""

from fnmatch import fnmatchcase


def is_pattern(queue: str) -> bool:
    return "*" in queue


def matches(pattern: str, queue: str) -> bool:
    # The other special characters of fnmatch are not valid in a queue name.
    return fnmatchcase(queue, pattern)


def overlap(first: str, second: str) -> bool:
    """Returns whether one name or pattern includes the other."""
    return matches(first, second) or matches(second, first)
