"""Sends one message through its queue's own function. `vtq.enqueue` would plan a statement for each call."""

from collections.abc import Collection

_OPTIONS = frozenset(("delay", "visible_at", "priority", "max_attempts", "backoff", "timeout", "expires_at"))
# Each queue has its own statements, and a driver keeps only about a hundred prepared.
_MAX_QUEUES = 16

# The lines of the parameter are the payload, the headers and the settings.
_CALL = """SELECT vtq."_{}.send"(split_part(p.lines, chr(10), 1)::jsonb, split_part(p.lines, chr(10), 2)::jsonb, """
_PLAIN = _CALL + "NULL, NULL, NULL, NULL, NULL, NULL)::text FROM (SELECT $1::text) AS p (lines)"
_WITH_OPTIONS = (
    _CALL + "o.delay, o.visible_at, o.priority, o.max_attempts, o.policy, o.expires_at)::text "
    "FROM (SELECT $1::text) AS p (lines), vtq._described_options(split_part(p.lines, chr(10), 3)::jsonb, 'the message') AS o"
)

# A send to each of these queues has succeeded, so its name is valid.
_known: set[str] = set()


def statement(queue: str, options: Collection[str]) -> str | None:
    """Returns `None` if the message needs `vtq.enqueue`."""
    if queue not in _known or not _OPTIONS.issuperset(options):
        return None
    # `format` would write the name of an enum's member, and not its value.
    return (_WITH_OPTIONS if options else _PLAIN).replace("{}", queue)


def note_success(queue: str) -> None:
    if len(_known) < _MAX_QUEUES:
        _known.add(queue)


def note_failure(queue: str) -> None:
    """The queue may be gone, which `vtq.enqueue` explains better."""
    _known.discard(queue)
