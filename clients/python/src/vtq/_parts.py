"""Sends many large messages in parts, within one statement. The server is slow to build and copy one huge `jsonb`."""

from collections.abc import Sequence

PART_SIZE = 1_000_000

# Each line has the defaults and a part, separated by a character that JSON never contains. A queue's IDs ascend.
SEND = """
SELECT string_agg(r.msg_id || ' ' || r.outcome, ',' ORDER BY r.msg_id)
FROM (SELECT unnest(string_to_array($1::text, chr(10))) AS line) AS p,
    vtq.enqueue(split_part(p.line, chr(30), 2)::jsonb, split_part(p.line, chr(30), 1)::jsonb) AS r
"""


def parameter(defaults: str, payloads: Sequence[str]) -> str:
    """Returns the parameter of `SEND`, for two or more messages that differ only in their payloads."""
    opening = f'{defaults}\x1e[{{"payload":'
    # The first part reports an invalid option, and would word that differently for a single message.
    pieces = [opening, payloads[0], '},{"payload":', payloads[1]]
    size = len(payloads[0]) + len(payloads[1])
    for payload in payloads[2:]:
        if size >= PART_SIZE:
            pieces += ("}]\n", opening, payload)
            size = 0
        else:
            pieces += ('},{"payload":', payload)
        size += len(payload)
    return "".join([*pieces, "}]"])
