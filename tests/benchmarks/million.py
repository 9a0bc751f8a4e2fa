"""What looking costs in a queue with a million dead letters and a million live messages.

It prints how long commands and pages take, and how much of a core the server spends on a scraper and an open page. See stage.py
for what it needs.
"""

import argparse
import statistics
import time
import urllib.request

from stage import AUTHORIZATION, ask, database, serving, vtq

# A thousand messages die of ten causes, and are copied with their attempts: the deaths are spread over the last day.
FILL = """
SELECT vtq.send_batch('orders', ARRAY(SELECT jsonb_build_object('order', n, 'customer', n) FROM generate_series(1, 1000) AS n));
SELECT vtq.dead_letter('orders', r.msg_id, r.read_ct, 'permanent_failure',
    jsonb_build_object('class', 'Refused' || chr(65 + r.msg_id::integer % 10), 'message', 'no order ' || r.msg_id))
FROM vtq.read('orders', '1 h', 1000) AS r;
CREATE TEMPORARY VIEW copies AS
SELECT n * 1000 AS shift, interval '1 day' * (1 - n / {thousands}.0) AS age FROM generate_series(1, {thousands} - 1) AS n;
INSERT INTO vtq.orders_dlq (msg_id, dead_lettered_at, enqueued_at, read_ct, refunded_ct, priority, headers, message)
SELECT msg_id + shift, dead_lettered_at - age, enqueued_at - age, read_ct, refunded_ct, priority,
    jsonb_set(headers, ARRAY['vtq_dead_letter', 'error_message'], to_jsonb('no order ' || msg_id + shift)), message
FROM copies, vtq.orders_dlq ORDER BY 1;
INSERT INTO vtq.orders_attempts (msg_id, read_ct, attempt, started_at, ended_at, outcome, error_class, error_message)
SELECT msg_id + shift, read_ct, attempt, started_at - age, ended_at - age, outcome, error_class, error_message
FROM copies, vtq.orders_attempts ORDER BY 1;
SELECT setval('vtq._orders_seq', {thousands} * 1000);
SELECT count(*) FROM generate_series(1, {thousands}) AS t, vtq.send_batch('orders', ARRAY(
    SELECT jsonb_build_object('order', t * 1000 + n, 'customer', n) FROM generate_series(1, 1000) AS n
));
SELECT vtq.fail('orders', r.msg_id, r.read_ct, 'no answer', '1 day') FROM vtq.read('orders', qty => 5) AS r;
-- A week of statistics for twelve kinds, of which the first is failing now.
UPDATE vtq.orders SET headers = jsonb_build_object('vtq_kind', 'kind 1') WHERE read_ct > 0;
INSERT INTO vtq._kind_figure
SELECT 'orders', p.minutes, t, 'kind ' || k, 100 * (k > 1)::integer, 100 * (k = 1)::integer, 0, h.counts, 0, h.counts, 0
FROM (VALUES (1, interval '1 min', interval '2 h'), (60, '1 h', '8 days'), (0, '40000 days', '0')) AS p (minutes, step, kept),
    generate_series(date_bin(p.step, now() - p.kept, 'epoch'), now(), p.step) AS t, generate_series(1, 12) AS k,
    (SELECT array_fill(1::bigint, ARRAY[100]) AS counts) AS h;
INSERT INTO vtq._figure
SELECT 'orders', p.minutes, t, 1100, 100, 0, h.counts, 0, h.counts, 0
FROM (VALUES (1, interval '1 min', interval '1 day'), (60, '1 h', '8 days'), (0, '40000 days', '0')) AS p (minutes, step, kept),
    generate_series(date_bin(p.step, now() - p.kept, 'epoch'), now(), p.step) AS t,
    (SELECT array_fill(12::bigint, ARRAY[100]) AS counts) AS h;
INSERT INTO vtq._backlog SELECT queue, minutes, began_at, 1000 FROM vtq._figure WHERE minutes > 0 AND began_at < now() - interval '1 min';
-- This lease shows a consumer. Without one, health would end at "no worker".
SELECT count(*) FROM vtq.read('orders', '12 h');
VACUUM ANALYZE;
CHECKPOINT;
"""
COMMANDS = [
    "queues",
    "doctor",
    "queue show orders",
    "messages orders",
    "messages orders --state retrying",
    'messages orders --message {"order":1007}',
    "messages orders --count",
    "dlq list orders",
    "dlq list orders --class RefusedC",
    "dlq list orders --class None",
    "dlq list orders --count",
    "dlq causes orders",
]
PAGES = ["/", "/q/orders", "/q/orders/messages", "/q/orders/dead", "/q/orders/letters", "/q/orders/7", "/metrics"]
# These pages come without a section whose query is slow, so each is requested until it has this text.
SECTIONS = {f"/q/orders?period={period}": "Mean run time" for period in ["hour", "day", "week"]}
SECTIONS |= {"/q/orders/messages?kind=kind%201": "", "/q/orders/letters?kind=kind%201": ""}


def measure(server, name, look):
    before, times = server.cpu(), []
    for _ in range(5):
        began = time.monotonic()
        look()
        times.append(time.monotonic() - began)
    print(f"{name:48}{times[0]:7.2f}{statistics.median(times):8.2f}{(server.cpu() - before) / 5:12.2f}")


def share(server, get, page, seconds):
    """The share of a core for a scrape every 15 s and a page that asks every 2 s, as its script does."""
    before, began = server.cpu(), time.monotonic()
    for second in range(seconds):
        if second % 15 == 0:
            get("/metrics")
        if second % 2 == 0:
            get(page)
        time.sleep(max(0, began + second + 1 - time.monotonic()))
    return (server.cpu() - before) / (time.monotonic() - began)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--thousands", type=int, default=1000, help="how many of each, in thousands (default: 1000)")
    parser.add_argument("--seconds", type=int, default=300, help="how long each page stays open (default: 300)")
    parser.add_argument("pages", nargs="*", default=["/", "/q/orders", "/q/orders/dead"], help="the pages to keep open, in turn")
    args = parser.parse_args()
    with database() as server, serving() as address:
        ask(FILL.format(thousands=args.thousands))
        print(ask("SELECT format('%s dead, %s live', vtq.dlq_count('orders'), vtq.count('orders'))"))
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))

        def get(page):
            while SECTIONS.get(page, "") not in direct.open(urllib.request.Request(address + page, headers=AUTHORIZATION)).read().decode():
                pass

        print(ask("SELECT format('%s: %s', state, detail) FROM vtq.health('orders')"))
        print(f"{'seconds':48}  first  median  server CPU")
        measure(server, "a sample of the backlog", lambda: ask("BEGIN; SELECT vtq._sample_backlog('orders'); ROLLBACK"))
        for command in COMMANDS:
            measure(server, f"vtq {command}", lambda: vtq(*command.split()))
        for page in [*PAGES[:1], *SECTIONS, *PAGES[1:]]:
            measure(server, page, lambda: get(page))
        for page in args.pages:
            print(f"the scraper and {page}: {share(server, get, page, args.seconds):.1%} of a core")


main()
