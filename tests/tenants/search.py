"""How long the first page of a search takes in a queue with a million queued messages and a million dead letters.

It then loads the pages that show what is running and what is waiting, each from a new server with empty caches.
Most searches match nothing, or only the oldest rows, which is the worst case for a list that starts with the newest. The drill
exits with 1 if the median of any search or page is a second or more. See stage.py for what it needs.
"""

import argparse
import json
import re
import statistics
import sys
import time
import urllib.parse
import urllib.request

from stage import ask, database, serving, vtq

# A thousand dead letters with ten causes are copied. The oldest 1 % have their own cause, kind and keys.
DEAD_LETTERS = """
SELECT vtq.send_batch('orders', ARRAY(SELECT jsonb_build_object('order', n, 'customer', n) FROM generate_series(1, 1000) AS n));
SELECT vtq.dead_letter('orders', r.msg_id, r.read_ct, 'permanent_failure',
    jsonb_build_object('class', 'Refused' || chr(65 + r.msg_id::integer % 10), 'message', 'no order ' || r.msg_id))
FROM vtq.read('orders', '1 h', 1000) AS r;
INSERT INTO vtq.orders_dlq (
    msg_id, dead_lettered_at, enqueued_at, read_ct, refunded_ct, priority, unique_key, group_key, exclusive_key, headers, message
)
SELECT msg_id + n * 1000, dead_lettered_at - age, enqueued_at - age, read_ct, refunded_ct, priority,
    'order-' || msg_id + n * 1000, CASE WHEN is_old THEN 'old' END, CASE WHEN NOT is_old THEN 'customer-' || msg_id END,
    CASE WHEN is_old THEN jsonb_set(headers, '{{vtq_dead_letter,cause}}', '"0000aaaa"') ELSE headers END
        || jsonb_build_object('vtq_kind', CASE WHEN is_old THEN 'refund' ELSE 'charge' END), message
FROM generate_series(1, {thousands} - 1) AS n,
    LATERAL (SELECT interval '1 day' * (1 - n / {thousands}.0) AS age, n <= {thousands} / 100 AS is_old) AS a,
    vtq.orders_dlq
ORDER BY 1;
SELECT setval('vtq._orders_seq', {thousands} * 1000);
"""
# The oldest messages are in flight, retrying, suspended (10 %), or in one large group.
# The others are ready, delayed, or in small groups.
MESSAGES = """
CREATE FUNCTION pg_temp.send(qty integer, kind text, delay interval DEFAULT NULL, group_key text DEFAULT NULL) RETURNS void
LANGUAGE sql AS $$
    SELECT FROM vtq.send_batch(
        'orders',
        ARRAY(SELECT jsonb_build_object('order', n, 'customer', n, 'tenant', greatest(n, 800)) FROM generate_series(1, qty) AS n),
        headers => array_fill(jsonb_build_object('vtq_kind', kind), ARRAY[qty]), delay => delay,
        group_keys => CASE WHEN group_key IS NOT NULL THEN ARRAY(SELECT format(group_key, n) FROM generate_series(1, qty) AS n) END
    )
$$;
SELECT pg_temp.send(10, 'refund');
SELECT vtq.fail('orders', r.msg_id, r.read_ct, 'no answer', '1 day') FROM vtq.read('orders', qty => 5) AS r;
SELECT count(*) FROM vtq.read('orders', '1 h', 5);
SELECT $$
    SELECT pg_temp.send(1000, 'approve');
    SELECT vtq.suspend('orders', r.msg_id, r.read_ct, 'approved') FROM vtq.read('orders', qty => 1000) AS r
$$ FROM generate_series(1, {thousands} / 10) \\gexec
SELECT pg_temp.send(6000, 'charge', group_key => 'old');
SELECT pg_temp.send(1000, 'charge', CASE WHEN t % 10 < 3 THEN interval '1 day' END, CASE WHEN t % 10 = 9 THEN 'customer-%s' END)
FROM generate_series(7 + {thousands} / 10, {thousands}) AS t;
VACUUM ANALYZE;
"""
STATES = ["ready", "in_flight", "delayed", "retrying", "waiting", "exhausted", "expired", "superseded"]
KINDS = [{"headers": {"vtq_kind": kind}} for kind in ("charge", "refund", "none")]
KEYS = [{"unique_key": "order-1007"}, {"group_key": "old"}, {"group_key": "none"}, {"exclusive_key": "none"}]
SEARCHES = {
    "find": [*({"state": state} for state in STATES), *KINDS, *KEYS, {"state": "ready", **KINDS[2]}, {"error_class": "None"}],
    "dlq_find": [{}, {"cause": "0000aaaa"}, {"cause": "00000000"}, *KINDS, *KEYS, {"reason": "expired"}, {"error_class": "None"}],
}
# The queries of the overview and of the queue's page, and then whole pages with a text that each must contain.
QUERIES = ["running('orders')", """backlog('orders', '{"state": ["ready", "waiting"]}')""", "_stalled_batches('{orders}', now())"]
QUERIES += ["wait_counts('orders')", "health('orders')"]
PAGES = {
    "/": "orders",
    "/q/orders/messages?wait_reason=suspended&step=approved": 'id="total"',
    "/q/orders/messages?wait_reason=key": 'id="total"',
    "/search?value=999999999": "999999999",
    "/q/orders": "What the backlog consists of",
    "/workers": "Running, longest first",
    "/q/orders/messages": "What they consist of",
    "/q/orders/messages?state=ready,waiting&message=" + urllib.parse.quote('{"tenant":800}'): 'id="total"',
    "/q/orders/messages?message=" + urllib.parse.quote('{"customer":7}'): 'id="total"',
    "/q/orders/messages?state=in_flight": "5 messages",
    "/q/orders/letters": 'id="total"',
    "/q/orders/{running}": "has been running for",
}
RUNS = 3
MAX_LOADS = 5


def measure(call):
    """Returns the number of rows, and the median duration in seconds. Each run has a new session."""
    sql = f"\\timing on\nSELECT count(*) FROM vtq.{call};"
    runs = [re.match(r"(\d+)\nTime: ([\d.]+) ms", ask(sql)) for _ in range(RUNS)]
    return int(runs[0][1]), statistics.median(float(run[2]) / 1000 for run in runs)


def load(path, text, token):
    """Loads a page until it has the text, as a live page does. Returns the medians of the slowest load and of the number of loads."""
    runs = []
    for _ in range(RUNS):
        with serving() as address:
            request = urllib.request.Request(address + path, headers={"Authorization": f"Bearer {token}"})
            page, loads = "", []
            while text not in page and len(loads) < MAX_LOADS:
                began = time.monotonic()
                page = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request).read().decode()
                loads.append(time.monotonic() - began)
            runs.append(loads)
    return statistics.median(map(max, runs)), statistics.median(map(len, runs))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--thousands", type=int, default=1000, help="how many of each, in thousands, from 100 (default: 1000)")
    args = parser.parse_args()
    slowest, is_complete = 0, True
    with database() as server:
        ask((DEAD_LETTERS + MESSAGES).format(thousands=args.thousands))
        print(ask("SELECT format('%s dead letters, %s queued messages', vtq.dlq_count('orders'), vtq.count('orders'))"))
        print(f"{'':72}rows  seconds  server CPU")
        calls = [f"{function}('orders', '{json.dumps(search)}')" for function, searches in SEARCHES.items() for search in searches]
        ask("SELECT vtq.fan_out('orders', array_fill('1'::jsonb, '{5000}'))")
        for call in calls + QUERIES:
            before = server.cpu()
            rows, seconds = measure(call)
            slowest = max(slowest, seconds)
            print(f"{call:72}{rows:4}{seconds:9.3f}{(server.cpu() - before) / RUNS:12.2f}")
        token = vtq("token", "create", "drill", "--scope", "read").strip()
        running = ask("SELECT msg_id FROM vtq.running('orders', 1)")
        for path, text in PAGES.items():
            seconds, loads = load(path.format(running=running), text, token)
            slowest = max(slowest, seconds)
            is_complete &= loads < MAX_LOADS
            print(f"{urllib.parse.unquote(path):76}{seconds:9.3f}  loads until complete: {loads}")
    print(f"slowest: {slowest:.3f} s")
    sys.exit(slowest >= 1 or not is_complete)


if __name__ == "__main__":
    main()
