"""What an outage costs: 100 messages a second go to a queue with default settings, while every run of its two workers fails.

It prints the queue each minute, and at the end what became of all messages. See stage.py for what it needs.
"""

import argparse
import tempfile
import time
from pathlib import Path

from stage import VTQ, ask, beside, database

SEND = "SELECT count(*) FROM vtq.send_batch('orders', ARRAY(SELECT jsonb_build_object('order', n) FROM generate_series(1, 100) AS n))"
HANDLER = """while read -r _; do
    if [ -e '%s' ]; then echo '{"outcome": "retry", "error": {"class": "BankAway"}}'; else echo '{"outcome": "done"}'; fi
done"""


def count(table):
    return int(ask(f"SELECT count(*) FROM vtq.{table}"))


def census():
    return f"{count('orders_archive')} done, {count('orders')} live, {count('orders_dlq')} dead, {count('orders_attempts')} runs without success"


def send_for(seconds):
    """Sends a batch each second, and returns how many messages that were."""
    began, sent = time.monotonic(), 0
    for second in range(1, seconds + 1):
        sent += int(ask(SEND))
        time.sleep(max(0, began + second - time.monotonic()))
        if second % 60 == 0:
            print(f"minute {second // 60}: {census()}")
    return sent


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=600, help="how long the outage lasts (default: 600)")
    seconds = parser.parse_args().seconds
    with tempfile.TemporaryDirectory() as folder, database():
        away = Path(folder, "away")
        worker = [VTQ, "start", "--queues", "orders", "--pipe", HANDLER % away]
        with beside(worker), beside(worker):
            sent = send_for(10)
            away.touch()
            sent += send_for(seconds)
            away.unlink()
            back = time.monotonic()
            sent += send_for(10)
            # No retry waits longer than five minutes, so what is left after ten will not be done.
            while count("orders") and time.monotonic() - back < 600:
                time.sleep(1)
            print(f"{time.monotonic() - back:.0f} s after an outage of {seconds} s: {sent} sent, {census()}")


main()
