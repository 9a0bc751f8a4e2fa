"""The cost and the pickup latency of forwarded sends. Local and forwarded sends take turns."""

import random
import statistics
import time
from collections import defaultdict

from calls import key_on
from cluster import Cluster
from harness import until
from load import worker

SEND = "SELECT msg_id FROM vtq.enqueue(jsonb_build_object('queue', %s::text, 'payload', 1, 'exclusive_key', %s::text))"
PLACES = {0: "local", 1: "forwarded"}


def show(title: str, seconds: list[float]) -> None:
    median, high = statistics.median(seconds), statistics.quantiles(seconds, n=20)[-1]
    print(f"  {title}: median {1000 * median:.2f} ms, 95th percentile {1000 * high:.2f} ms")


def cost(cluster: Cluster, rounds: int) -> None:
    keys = {shard: key_on(cluster, shard, "cost") for shard in PLACES}
    cases = [(shard, has_row) for has_row in (False, True) for shard in PLACES]
    times = defaultdict(list)
    with cluster.coordinator.connect("shop_app") as conn:
        for number in range(rounds):
            for shard, has_row in random.sample(cases, len(cases)):
                began = time.perf_counter()
                with conn.transaction():
                    if has_row:
                        conn.execute("INSERT INTO purchase VALUES (%s, %s)", [f"cost {number}", shard])
                    conn.execute(SEND, ["calls", keys[shard]])
                times[shard, has_row].append(time.perf_counter() - began)
    for shard, has_row in cases:
        show(f"transaction with a {PLACES[shard]} send{' and a row' * has_row}", times[shard, has_row])


def pickup(cluster: Cluster, state: str, rounds: int, pause: float) -> None:
    """Measures from the start of the send until the read. A worker polls less often after a pause of some seconds."""
    keys = {shard: key_on(cluster, shard, "pickup") for shard in PLACES}
    sent_at = {}
    with worker(cluster, "--queues", "pickup", "--no-listen"), cluster.coordinator.connect("shop_app") as conn:
        is_idle = "SELECT count(*) FROM vtq._worker WHERE 'pickup' = ANY (queues) AND wake_up IS NOT NULL"
        until("the worker runs", lambda: all(node.value(is_idle) for node in cluster.shards))
        for _ in range(rounds):
            time.sleep(pause + random.uniform(0.1, 1.1 if pause else 0.2))
            for shard in random.sample(list(PLACES), len(PLACES)):
                began = time.time()
                sent_at[conn.execute(SEND, ["pickup", keys[shard]]).fetchall()[0][0]] = began
        queued = "SELECT count(*) FROM vtq.pickup"
        until("the jobs are done", lambda: not any(node.value(queued) for node in cluster.shards))
    read_at = "SELECT msg_id, extract(epoch FROM last_read_at)::float FROM vtq.pickup_archive WHERE msg_id = ANY (%s)"
    for shard, place in PLACES.items():
        rows = cluster.shards[shard].rows(read_at, list(sent_at))
        show(f"pickup of a {place} job, {state} worker", [at - sent_at[msg_id] for msg_id, at in rows])
