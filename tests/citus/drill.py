"""Runs vtq on Citus, first on the coordinator and then with every node as a shard. See tests/citus/run."""

import argparse
import contextlib
import os
from collections.abc import Callable
from typing import Any

import calls
import faults
import measure
from cluster import Cluster, Node, cluster
from load import Senders, judge, worker

QUEUES = ("orders", "once", "calls", "emails", "pickup")
WORK = ("--queues", "orders: 8", "--no-listen")


def do(step: Callable[..., object], *arguments: Any) -> None:
    print(step.__name__.replace("_", " "))
    step(*arguments)


def grant(cluster: Cluster, *shard: str) -> None:
    for queue in QUEUES:
        cluster.vtq("grant", "shop_app", "--to", "send-unique", "--queue", queue, *shard)
    for queue in ("orders", "pickup"):
        cluster.vtq("grant", "shop_worker", "--to", "work", "--queue", queue, *shard)


def install_on_the_coordinator(cluster: Cluster) -> None:
    """Begins as a user who has not read the manual: Citus copies vtq's functions to the other nodes."""
    coordinator = cluster.coordinator
    coordinator.rows("""
        CREATE TABLE purchase (group_key text, number integer, PRIMARY KEY (group_key, number));
        SELECT create_distributed_table('purchase', 'group_key', shard_count => 6);
        CREATE TABLE customer (id integer PRIMARY KEY);
        SELECT create_distributed_table('customer', 'id', colocate_with => 'none', shard_count => 2);
        GRANT INSERT ON purchase TO shop_app;
        ALTER ROLE shop_owner RESET citus.enable_ddl_propagation;
    """)
    cluster.vtq("migrate")
    for queue in QUEUES:
        cluster.vtq("queue", "create", queue, "--vt", "10s", "--max-attempts", "50")
    coordinator.rows("SELECT vtq.send('once', '{}', unique_key => 'customer ' || n) FROM generate_series(0, 19) AS n")
    do(calls.the_manual_sends_for_the_rows_of_a_distributed_table, cluster)
    assert calls.citus_findings(cluster) == set()

    coordinator.rows("ALTER ROLE shop_owner SET citus.enable_ddl_propagation = off")
    grant(cluster)
    for node in cluster.nodes[1:]:
        node.rows("DROP SCHEMA vtq CASCADE", role="shop_owner")
    do(calls.the_manual_sends_for_the_rows_of_a_distributed_table, cluster)


def prepare(cluster: Cluster, nodes: list[Node]) -> None:
    cluster.shards += nodes
    cluster.vtq("migrate")
    cluster.vtq("shards", "prepare")
    for node in nodes:
        grant(cluster, "--shard", str(cluster.shards.index(node)))


def make_every_node_a_shard(cluster: Cluster) -> None:
    prepare(cluster, cluster.nodes[1:])
    cluster.vtq("shards", "join")
    lacking = {("citus.no_front_end", str(node.port)) for node in cluster.nodes}
    assert calls.citus_findings(cluster) == lacking | {("citus.copied", str(cluster.coordinator.port))}
    # The owner must be able to repeat a superuser's installation, as later steps do.
    cluster.install_front_end("postgres")
    assert calls.citus_findings(cluster) == set()


def disturb_under_load(cluster: Cluster) -> None:
    with contextlib.ExitStack() as workers:
        workers.enter_context(worker(cluster, *WORK))
        with contextlib.closing(Senders(cluster)) as senders:
            senders.advance()
            print("kill a node")
            cluster.nodes[2].kill()
            cluster.nodes[2].start()
            for victim in (cluster.nodes[1], cluster.coordinator):
                senders.advance()
                do(faults.kill_between_phases, cluster, victim)
            senders.advance()

            print("add a node")
            prepare(cluster, [cluster.add_node()])
            cluster.install_front_end()
            senders.advance()
            workers.close()
            workers.enter_context(worker(cluster, *WORK))
            # The second join moves the pinned keys that have become unused.
            for _ in range(2):
                print(cluster.vtq("shards", "join").strip() or "join")
                senders.advance()
            for step in (faults.rebalance, faults.migrate):
                do(step, cluster)
                senders.advance()
        do(judge, cluster)


def doctor_is_silent(cluster: Cluster) -> None:
    for queue in ("once", "calls", "emails"):
        cluster.vtq("queue", "drop", queue, "--yes")
    with worker(cluster, "--queues", "orders,pickup", "--no-listen"):
        assert calls.findings(cluster) == set(), cluster.vtq("doctor", codes=(0, 1))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, default=15600, help="the first of four; default: %(default)s")
    parser.add_argument("--rounds", type=int, default=1000, help="of the measurements; default: %(default)s")
    arguments = parser.parse_args()
    with cluster(arguments.port) as citus:
        versions = "SELECT split_part(citus_version(), ' on ', 1), current_setting('server_version')"
        print(*citus.coordinator.rows(versions)[0], f"{os.cpu_count()} cores", sep=", ")
        for step in (
            install_on_the_coordinator,
            make_every_node_a_shard,
            calls.the_manual_sends_for_the_rows_of_a_distributed_table,
            calls.one_call_sends_to_all_shards,
            calls.a_forwarded_message_is_stored_like_a_local_one,
            calls.a_savepoint_discards_a_forwarded_message,
            calls.a_send_to_one_node_commits_in_two_phases,
            calls.a_forwarded_send_obeys_lock_timeout,
            calls.a_published_group_is_forwarded,
            calls.a_pushed_down_send_with_a_key_is_rejected,
            calls.a_trigger_and_a_delegated_function_send_on_their_node,
            calls.what_cannot_work_is_rejected,
            calls.doctor_names_what_is_wrong,
            disturb_under_load,
        ):
            do(step, citus)
        print(f"measure, at a load of {os.getloadavg()[0]:.1f}")
        measure.cost(citus, arguments.rounds)
        measure.pickup(citus, "busy", max(2, arguments.rounds // 5), pause=0)
        measure.pickup(citus, "idle", max(2, arguments.rounds // 25), pause=3)
        do(doctor_is_silent, citus)


if __name__ == "__main__":
    main()
