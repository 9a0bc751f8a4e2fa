"""Measures what steps cost other messages, and how soon a signal resumes a job. The cases take turns.

VTQ and VTQ_PREVIOUS must be release builds, with and without steps. See stage.py for the other requirements.
"""

import argparse
import json
import os
import statistics
import subprocess
import time

from stage import VTQ, ask, beside, database

HANDLER = """exec python3 -SIuc 'for _ in open(0): print("{\\"outcome\\": \\"done\\"}")'"""
WAITING = 100_000
SUSPEND = """
SELECT count(*) FROM vtq.send_batch('orders', array_fill('1'::jsonb, '{1000}'));
SELECT count(vtq.suspend('orders', msg_id, read_ct, 'go')) FROM vtq.read('orders', qty => 1000);
"""
READ = """
SELECT count(*) FROM vtq.send_batch('orders', array_fill('1'::jsonb, '{100}'));
SELECT vtq.ack('orders', array_agg(msg_id), array_agg(read_ct)) FROM vtq.read('orders', qty => 100);
"""
# Sends and signals alternate. Each message is suspended on its signal, which the handler ignores.
WAKE = """
INSERT INTO woken SELECT 'send', clock_timestamp(), vtq.send('orders', '1');
\\sleep 20 ms
INSERT INTO woken SELECT 'signal', clock_timestamp(), id FROM nextval('ids') AS id WHERE vtq.signal('orders', id, 'go') = 'stored';
\\sleep 20 ms
"""


def pgbench(url, script, transactions):
    command = ["pgbench", "--no-vacuum", "--protocol=prepared", "--file=-", f"--transactions={transactions}", url]
    output = subprocess.run(command, input=script, check=True, capture_output=True, text=True).stdout
    return float(output.split("tps = ")[1].split()[0])


def drain(program, url):
    command = [program, "--json", "bench", "--database-url", url, "--producers", "0", "--backlog", "150000"]
    return json.loads(subprocess.run(command, check=True, capture_output=True).stdout)["handled_per_second"]


def compare(title, rounds, first, second):
    ratios = []
    for number in range(rounds):
        rates = {case: case() for case in ((first, second) if number % 2 else (second, first))}
        ratios.append(rates[first] / rates[second])
    print(f"{title}: {statistics.median(ratios):.3f} ({min(ratios):.2f}..{max(ratios):.2f}), {rounds} rounds")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=15, help="default: 15")
    rounds, previous = parser.parse_args().rounds, os.environ["VTQ_PREVIOUS"]
    with database() as server:
        server.new_database("previous", previous)
        server.new_database("waiting")
        new, old, waiting = map(server.url, ["drill", "previous", "waiting"])
        compare("Draining plain messages, relative to the previous build", rounds, lambda: drain(VTQ, new), lambda: drain(previous, old))

        ask(SUSPEND * (WAITING // 1000) + "VACUUM ANALYZE;")
        title = f"Sending, reading and acknowledging behind {WAITING} waiting jobs, relative to none"
        compare(title, rounds, lambda: pgbench(waiting, READ, 300), lambda: pgbench(new, READ, 300))

        ask("CREATE TABLE woken (cause text, at timestamptz, msg_id bigint); CREATE SEQUENCE ids")
        with beside([VTQ, "start", "--queues", "orders", "--pipe", HANDLER]):
            time.sleep(3)
            pgbench(waiting, WAKE, 500)
        print("Milliseconds until the read: cause|count|median|95th percentile")
        print(ask("""
            SELECT cause, count(*), round(percentile_disc(0.5) WITHIN GROUP (ORDER BY ms), 2), round(percentile_disc(0.95) WITHIN GROUP (ORDER BY ms), 2)
            FROM (SELECT cause, 1000 * extract(epoch FROM last_read_at - at) AS ms FROM woken JOIN vtq.orders_archive USING (msg_id)) AS w
            GROUP BY cause ORDER BY cause
        """))


main()
