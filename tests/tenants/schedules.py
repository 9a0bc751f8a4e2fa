"""Three workers with only the grant `work` send 10,000 schedules that are due together, across a restart."""

import sys
import time
from contextlib import ExitStack

import stage

COUNT = 10_000
GRACE = 15
HANDLER = """while read -r _; do echo '{"outcome": "done"}'; done"""
SETUP = f"""
CREATE ROLE worker LOGIN;
SELECT vtq.grant('orders', 'worker', 'work');
SELECT vtq.schedule_add('customer-' || n, '0 3 29 2 *', 'orders', to_jsonb(n), missed => 'skip', grace => '{GRACE} s')
FROM generate_series(1, {COUNT}) AS n;
"""
MAKE_DUE = "UPDATE vtq._schedule SET next_at = t, due_at = t FROM date_trunc('second', now()) AS t"
COUNTS = """
SELECT sum(sent_ct), sum(skipped_ct), (
    SELECT count(DISTINCT message) FROM (SELECT message FROM vtq.orders UNION ALL SELECT message FROM vtq.orders_archive) AS m
) FROM vtq._schedule
"""


def work_until(url: str, handled_ct: int) -> list[int]:
    """Returns the numbers of sent runs, skipped runs and distinct messages."""
    with ExitStack() as workers:
        for _ in range(3):
            command = [stage.VTQ, "start", "--database-url", url, "--queues", "orders", "--pipe", HANDLER]
            workers.enter_context(stage.beside(command))
        while int(stage.ask("SELECT sum(sent_ct + skipped_ct) FROM vtq._schedule")) < handled_ct:
            time.sleep(1)
    return [int(count) for count in stage.ask(COUNTS).split("|")]


def main() -> int:
    with stage.database() as server:
        url = server.url("drill").replace("user=postgres", "user=worker")
        stage.ask(SETUP + MAKE_DUE)
        work_until(url, COUNT // 2)
        burst = work_until(url, COUNT)
        stage.ask(f"{MAKE_DUE} WHERE message <= '500'")
        time.sleep(GRACE + 1)
        outage = work_until(url, COUNT + 500)
    print(f"sent, skipped and distinct: {burst} after the burst, and {outage} after an outage with 500 due")
    return int([burst, outage] != [[COUNT, 0, COUNT], [COUNT, 500, COUNT]])


if __name__ == "__main__":
    sys.exit(main())
