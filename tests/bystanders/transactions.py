"""Leaves each operation of a sender or an operator uncommitted, and checks that only its own jobs wait.

VTQ is the program (default: target/debug/vtq).
"""

import argparse
import fcntl
import json
import sys
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import product
from pathlib import Path

import psycopg
import stage
from harness import (
    Unfinished,
    copy_of,
    judge_all,
    kill,
    log_directory,
    matches,
    sleep,
    spawn,
    starting,
    until,
)

# The wait only has to tell a stall from a busy machine.
WAIT_LIMIT = 25
HANDLER = """while read -r job; do case $job in *held*) flock --shared hold true ;; esac; echo '{"outcome": "done"}'; done"""
# The options of the jobs that an operation affects. Where a unique key needs it, {n} is a job's number.
JOBS = {
    "plain": {},
    "unique": {"unique_key": "target-{n}", "unique_for": 60},
    "group": {"group_key": "target"},
    "exclusive": {"exclusive_key": "target"},
    "result": {"keep_result": True},
    "member": {"batch_id": 1},
}
# Message 1 is completed, 2 is dead, 3 is running, 4 is delayed, and 5 was cancelled. 6 is running, or next in its key.
OPERATIONS = {
    "send": "SELECT pg_temp.send(7, '{}')",
    "send-same-key": "SELECT pg_temp.send(3, '{}'), pg_temp.send(4, '{}')",
    "send-bulk": "SELECT vtq.send_batch('orders', '{1,2}', group_keys => '{target,target}')",
    "replace": """SELECT pg_temp.send(n, jsonb_build_object('unique_key', 'target-' || n, 'on_conflict', 'replace')) FROM generate_series(3, 6) AS n""",
    "request-result": "SELECT vtq.request_result('orders', n) FROM unnest('{3,4,6}'::bigint[]) AS n",
    "fan-out": """SELECT vtq.fan_out('orders', '{1,2}', on_end => '{"queue": "orders", "payload": 0}')""",
    "batch-seal": "SELECT vtq.batch_seal(1)",
    "batch-cancel": "SELECT vtq.batch_cancel(1)",
    "publish": "SELECT vtq.publish('order', '1', group_key => 'target')",
    "subscribe": "SELECT vtq.subscribe('orders', 'other')",
    "signal": "SELECT vtq.signal('orders', n, 'go') FROM generate_series(2, 6) AS n",
    "cancel-running": "SELECT vtq.cancel('orders', 3)",
    "cancel-next": "SELECT vtq.cancel('orders', 6)",
    "replace-next": """SELECT pg_temp.send(6, '{"unique_key": "target-6", "on_conflict": "replace"}')""",
    "cancel-delayed": "SELECT vtq.cancel('orders', 4)",
    "cancel-all": "SELECT vtq.cancel_all('orders', '{}')",
    "run-now": "SELECT vtq.run_now('orders', 4)",
    "reschedule": "SELECT vtq.reschedule('orders', 4, '2 hours'), vtq.reschedule('orders', 6, '2 hours')",
    "interrupt": "SELECT vtq.interrupt('orders', 3)",
    "move": "SELECT vtq.move_all('orders', 'others', '{}')",
    "restore": "SELECT vtq.restore('orders', 5)",
    "redrive": "SELECT vtq.redrive_all('orders')",
    "dlq-purge": "SELECT vtq.dlq_purge_all('orders', '{}')",
    "resend": "SELECT vtq.resend('orders', '{1}')",
    "archive-purge": "SELECT vtq.archive_purge('orders', '{}')",
    "schedule": "SELECT vtq.schedule_add('daily', '@daily', 'orders', '1'), vtq.schedule_run('daily')",
    "pause": "SELECT vtq.pause('orders')",
    "set-queue": """SELECT vtq.set_queue('orders', '{"max_attempts": 3, "exclusive_limit": 2}')""",
    "create-queue": "SELECT vtq.create_queue('new')",
    "sweep": "SELECT vtq.sweep('orders')",
    "maintain": "SELECT vtq.maintain('orders')",
}
SEND = """
CREATE FUNCTION pg_temp.send(n integer, options jsonb) RETURNS bigint LANGUAGE sql AS $$
    SELECT msg_id FROM vtq.enqueue('{{"queue": "orders", "payload": 0}}' || replace('{}', '{{n}}', n::text)::jsonb || options)
$$
"""
PREPARE = """
SELECT vtq.batch_create('target');
SELECT pg_temp.send(1, '{}'); SELECT vtq.ack_one('orders', msg_id, read_ct) FROM vtq.read('orders');
SELECT pg_temp.send(2, '{}'); SELECT vtq.dead_letter('orders', msg_id, read_ct) FROM vtq.read('orders');
SELECT pg_temp.send(3, '{"payload": "held"}'), pg_temp.send(4, '{"delay": 3600}'), pg_temp.send(5, '{"delay": 3600}');
SELECT vtq.cancel_with_undo('orders', 5), pg_temp.send(6, '{"payload": "held", "unique_key": "target-6"}');
"""
OTHERS = [{}, {"unique_key": "other", "unique_for": 60}, {"keep_result": True}] + [{"group_key": "other"}, {"exclusive_key": "other"}] * 3
FOLLOW_UP = """SELECT vtq.fan_out('orders', array_fill('"other"'::jsonb, '{2}'), on_end => '{"queue": "orders", "payload": "other"}')"""


@dataclass(frozen=True)
class Run:
    server: stage.Server
    directory: Path

    def play(self, operation: str, jobs: str, url: str, stack: ExitStack) -> None:
        db, operator = (stack.enter_context(psycopg.connect(url, autocommit=True)) for _ in range(2))
        db.execute(f"SET lock_timeout = '{WAIT_LIMIT}s'")
        operator.execute(SEND.format(json.dumps(JOBS[jobs])))
        operator.execute(PREPARE)
        directory = self.directory / f"{operation}.{jobs}"
        directory.mkdir()
        hold = stack.enter_context((directory / "hold").open("w"))
        fcntl.flock(hold, fcntl.LOCK_EX)
        with starting:
            command = [stage.VTQ, "start", "--database-url", url, "--queues", "orders", "--pipe", HANDLER]
            stack.callback(kill, spawn(command, directory / "log"))
            until("a running job", lambda: db.execute("SELECT FROM vtq.orders WHERE msg_id = 3 AND read_ct = 1").rowcount)

        with operator.transaction(force_rollback=True):
            operator.execute(OPERATIONS[operation])
            fcntl.flock(hold, fcntl.LOCK_UN)
            # The worker must first try to record the outcome of the job that was held.
            sleep(0.5)
            for options in OTHERS:
                db.execute("SELECT vtq.enqueue(%s::jsonb)", [json.dumps({"queue": "orders", "payload": "other"} | options)])
            db.execute(FOLLOW_UP)
            done = """SELECT FROM vtq.orders_archive WHERE message = '"other"'"""
            until("the other jobs", lambda: db.execute(done).rowcount == len(OTHERS) + 3, WAIT_LIMIT)
        until("the held jobs to end", lambda: db.execute("SELECT FROM vtq.orders_archive WHERE msg_id IN (3, 6)").rowcount == 2, WAIT_LIMIT)

    def judge(self, case: tuple[str, str]) -> tuple[str, bool]:
        row = "{:16}{:11}".format(*case)
        try:
            with copy_of("drill", self.server.url("postgres")) as database, ExitStack() as stack:
                self.play(*case, self.server.url(database), stack)
        except (Unfinished, psycopg.Error) as error:
            return f"{row}FAILED: {error}", False
        return f"{row}ok", True


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/bystanders/run transactions", description=__doc__)
    parser.add_argument("--operation", nargs="+", default=["*"], metavar="GLOB", help=", ".join(OPERATIONS))
    patterns = parser.parse_args(sys.argv[2:]).operation
    cases = [case for case in product(OPERATIONS, JOBS) if matches(case[0], patterns)]
    with log_directory("transactions") as directory, stage.database() as server:
        stage.ask("SELECT vtq.create_queue('others'), vtq.subscribe('orders', 'order'), vtq.maintain('orders')")
        judge_all(Run(server, directory).judge, cases, parallel=6)


if __name__ == "__main__":
    main()
