"""What happens to the cluster while the senders run."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any

import psycopg
from calls import key_on
from cluster import Cluster, Node
from harness import until
from psycopg.types.json import Jsonb


def configure(node: Node, name: str, value: str | None) -> None:
    node.rows(f"ALTER SYSTEM RESET {name}" if value is None else f"ALTER SYSTEM SET {name} = '{value}'")
    node.rows("SELECT pg_reload_conf()")
    until("the setting applies", lambda: value is None or node.value(f"SHOW {name}") == value)


def buy(conn: psycopg.Connection[Any], group: str, number: int) -> None:
    conn.execute("BEGIN")
    conn.execute("INSERT INTO purchase VALUES (%s, %s)", [group, number])
    payload = Jsonb({"group": group, "number": number})
    conn.execute("SELECT vtq.send('orders', %s, group_key => %s)", [payload, group])


def kill_between_phases(cluster: Cluster, victim: Node) -> None:
    """Kills a node when shard 1 has prepared a send that the coordinator has committed. Then sends to its group."""
    coordinator, node = cluster.coordinator, cluster.shards[1]
    group = key_on(cluster, 1, f"in doubt {victim.port}")
    configure(coordinator, "citus.recover_2pc_interval", "-1")
    with ThreadPoolExecutor() as pool:
        try:
            with coordinator.connect("shop_app") as conn:
                buy(conn, group, 1)
                # The coordinator waits for this standby after its own commit, and before the second phase.
                configure(coordinator, "synchronous_standby_names", "absent")
                is_waiting = "SELECT wait_event = 'SyncRep' FROM pg_stat_activity WHERE pid = %s"
                pid = conn.info.backend_pid
                commit = pool.submit(conn.execute, "COMMIT")
                until("the first phase is over", lambda: coordinator.value(is_waiting, pid))
                victim.kill()
                if victim is coordinator:
                    victim.start()
                configure(coordinator, "synchronous_standby_names", None)
                assert (commit.exception() is not None) == (victim is coordinator)
            if victim is not coordinator:
                victim.start()
            assert node.value("SELECT count(*) FROM pg_prepared_xacts") > 0

            with coordinator.connect("shop_app") as conn:
                global_pid = conn.execute("SELECT citus_backend_gpid()").fetchall()[0][0]
                following = pool.submit(lambda: (buy(conn, group, 2), conn.execute("COMMIT")))
                sleeps = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND application_name ~ %s"
                until("the next send waits", lambda: following.done() or node.value(sleeps, f"={global_pid}$"))
                assert not following.done(), f"it has overtaken the prepared send: {following.exception()}"
                configure(coordinator, "citus.recover_2pc_interval", None)
                following.result()
        except BaseException:
            # A blocked thread would keep the pool from closing.
            coordinator.run("pg_ctl", "stop", "--mode=immediate", check=False)
            raise
    assert coordinator.value("SELECT count(*) FROM purchase WHERE group_key = %s", group) == 2


def rebalance(cluster: Cluster) -> None:
    placed = "SELECT count(*) FROM citus_shards WHERE table_name = 'purchase'::regclass AND nodeport = %s"
    cluster.coordinator.rows("SELECT rebalance_table_shards()")
    assert cluster.coordinator.value(placed, cluster.nodes[-1].port) > 0


def migrate(cluster: Cluster) -> None:
    """Replaces all functions, as an upgrade does."""
    checksum = "SELECT checksum FROM vtq._migration WHERE version = 0"
    for node in cluster.shards:
        node.rows("UPDATE vtq._migration SET checksum = 'older' WHERE version = 0")
    cluster.vtq("migrate")
    assert "older" not in [node.value(checksum) for node in cluster.shards]
