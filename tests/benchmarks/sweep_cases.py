"""The calls that the sweep times. Options have the keys of `vtq.enqueue`."""

from typing import NamedTuple

LATER = "2100-01-01T00:00:00Z"
GROUPS = 100


class Case(NamedTuple):
    operation: str
    options: dict[str, object]
    # The option in which the messages differ.
    own: str | None = None
    # The state of as many earlier messages with these options: queued, dead or done.
    stored: str | None = None

    def own_values(self, size: int) -> list[object]:
        if self.own == "delay":
            return list(range(1, size + 1))
        return [str(n if self.own == "unique_key" else n % GROUPS) for n in range(size)]


SENDS = {
    "plain": Case("send", {}),
    "headers": Case("send", {"headers": {"tenant": "acme"}}),
    "delay": Case("send", {"delay": 60}),
    "own delays": Case("send", {}, "delay"),
    "visible_at": Case("send", {"visible_at": LATER}),
    "priority": Case("send", {"priority": 10}),
    "max_attempts": Case("send", {"max_attempts": 3}),
    "backoff": Case("send", {"backoff": {"kind": "fixed", "base": 1}}),
    "timeout": Case("send", {"timeout": 60}),
    "expires_at": Case("send", {"expires_at": LATER}),
    "retry_until": Case("send", {"retry_until": LATER}),
    "keep_result": Case("send", {"keep_result": 3600}),
    "new unique keys": Case("send", {}, "unique_key"),
    "unique_for": Case("send", {"unique_for": 3600}, "unique_key"),
    "taken unique keys": Case("send", {}, "unique_key", "queued"),
    "replace": Case("send", {"on_conflict": "replace"}, "unique_key", "queued"),
    "debounce": Case("send", {"on_conflict": "replace", "delay": 5, "max_wait": 60}, "unique_key", "queued"),
    "groups": Case("send", {}, "group_key"),
    "exclusive keys": Case("send", {}, "exclusive_key"),
    "fan_out": Case("fan_out", {}),
    "publish": Case("publish", {}),
}
OPERATIONS = {"cancel": "queued", "run_now": "queued", "move": "queued", "redrive": "dead", "dlq_purge": "dead", "archive_purge": "done"}
MESSAGES = {
    "plain": ({}, None),
    "unique keys": ({}, "unique_key"),
    "groups": ({}, "group_key"),
    "results": ({"keep_result": 3600}, None),
}
CASES = SENDS | {
    f"{operation}, {name}": Case(operation, options | ({"delay": 600} if operation == "run_now" else {}), own, stored)
    for operation, stored in OPERATIONS.items()
    for name, (options, own) in MESSAGES.items()
}
