"""Senders and workers that run during the faults, and the verdict on what they did."""

import contextlib
import json
import subprocess
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path

from cluster import ROOT, VTQ, Cluster
from harness import until

HERE = Path(__file__).parent


@contextlib.contextmanager
def worker(cluster: Cluster, *words: str) -> Iterator[None]:
    """Runs a worker on all shards. Its handler appends each payload to the file `runs`."""
    handler = f"""printf '%s\\n' "$(cat)" >>{cluster.folder}/runs"""
    command = [VTQ, "start", "--exec", handler, *words]
    with (cluster.folder / "worker.log").open("a") as log:
        process = subprocess.Popen(command, env=cluster.environment("shop_worker"), stdout=log, stderr=log)
    try:
        yield
        assert process.poll() is None, (cluster.folder / "worker.log").read_text()
    finally:
        process.terminate()
        process.wait()


class Senders:
    """One process for SQL and one for each package. They know only the coordinator."""

    def __init__(self, cluster: Cluster) -> None:
        self.folder = cluster.folder
        commands = {
            "sql": [sys.executable, str(HERE / "sender.py"), "sql"],
            "python": [sys.executable, str(HERE / "sender.py"), "python"],
            "typescript": [
                str(ROOT / "clients/typescript/scripts/node"),
                *("--input-type=module", "--eval", (HERE / "sender.mjs").read_text()),
            ],
        }
        env = cluster.environment("shop_app")
        env.pop("VTQ_SHARD_URLS")
        self.processes = {}
        self.reported: Counter[str] = Counter()
        for name, command in commands.items():
            with (self.folder / name).open("w") as log:
                self.processes[name] = subprocess.Popen(command, env=env, stdin=subprocess.PIPE, stdout=log)

    def outcomes(self, name: str) -> Counter[str]:
        return Counter((self.folder / name).read_text().splitlines())

    def advance(self, commits: int = 30) -> None:
        """Waits until each sender has committed this many more transactions, and prints their new errors."""
        goals = {name: self.outcomes(name)["committed"] + commits for name in self.processes}

        def is_reached() -> bool:
            assert all(process.poll() is None for process in self.processes.values()), "a sender has ended"
            return all(self.outcomes(name)["committed"] >= goal for name, goal in goals.items())

        until("all senders commit", is_reached)
        outcomes = sum(map(self.outcomes, self.processes), Counter[str]())
        for outcome, count in (outcomes - self.reported).items():
            if outcome not in ("committed", "rolled back"):
                print(f"  {count} failed: {outcome}")
        self.reported = outcomes

    def close(self) -> None:
        for name, process in self.processes.items():
            try:
                process.communicate(timeout=60)
            finally:
                process.kill()
            outcomes = self.outcomes(name)
            print(f"  {name}: {outcomes['committed']} committed, {outcomes['rolled back']} rolled back")


def judge(cluster: Cluster) -> None:
    """Waits until the queue is empty, and then compares the rows, the jobs and the handler's runs."""
    for node in cluster.shards:
        busy = "SELECT EXISTS (TABLE pg_prepared_xacts) OR EXISTS (TABLE vtq.orders)"
        until("the jobs are done", lambda node=node, busy=busy: not node.value(busy))
    rows = sorted(cluster.coordinator.rows("SELECT group_key, number FROM purchase"))
    done = "SELECT archived_at, message ->> 'group', (message -> 'number')::integer FROM vtq.orders_archive"
    by_shard = [node.rows(done) for node in cluster.shards]
    jobs = [job[1:] for job in sorted(job for shard in by_shard for job in shard)]
    assert sorted(jobs) == rows, f"jobs and rows differ: {set(jobs) ^ set(rows) or 'a job is duplicated'}"
    assert all(by_shard), "a shard has had no job"
    assert not [row for row in rows if row[1] % 3 == 0], "a transaction that rolled back has left a row"

    # A crash may repeat runs, so the first run of each job counts.
    payloads = map(json.loads, (cluster.folder / "runs").read_text().splitlines())
    runs = list(dict.fromkeys((payload["group"], payload["number"]) for payload in payloads))
    assert sorted(runs) == rows, f"runs and rows differ: {set(runs) ^ set(rows)}"
    for history in (runs, jobs):
        groups = defaultdict(list)
        for group, number in history:
            groups[group].append(number)
        assert not {group: numbers for group, numbers in groups.items() if numbers != sorted(numbers)}, groups

    # The queue `once` has no worker, so each unique key stays taken.
    keys = Counter(key for node in cluster.shards for (key,) in node.rows("SELECT unique_key FROM vtq.once"))
    assert set(keys.values()) == {1}, f"keys are on two shards: {keys.most_common(5)}"
    print(f"  {len(rows)} rows match their jobs, which the shards ran in order: {list(map(len, by_shard))}")
    print(f"  each of {len(keys)} unique keys is on one shard")
