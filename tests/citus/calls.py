"""Checks of single calls, on a cluster without load. They use the queue `calls`."""

import json
import re
from typing import Any

import psycopg
import pytest
from cluster import ROOT, Cluster
from harness import until
from load import worker
from psycopg.types.json import Jsonb


def key_on(cluster: Cluster, shard: int, prefix: str) -> str:
    keys = "SELECT k FROM generate_series(1, 200) AS n, concat(%s::text, ' ', n) AS k WHERE vtq.shard_of(k) = %s"
    return str(cluster.coordinator.value(keys, prefix, shard))


def enqueue(cluster: Cluster, *messages: dict[str, Any], **defaults: Any) -> list[tuple[int, str]]:
    arguments = Jsonb(messages), Jsonb({"queue": "calls", "payload": {}} | defaults)
    return cluster.coordinator.rows("SELECT msg_id, outcome FROM vtq.enqueue(%s, %s)", *arguments, role="shop_app")


def count(cluster: Cluster) -> int:
    return sum(node.value("SELECT count(*) FROM vtq.calls") for node in cluster.shards)


def findings(cluster: Cluster) -> set[tuple[str, str]]:
    """Returns the code and the object of each finding."""
    report = json.loads(cluster.vtq("doctor", "--json", codes=(0, 1)))
    return {(finding["code"], finding["object"]) for finding in report}


def citus_findings(cluster: Cluster) -> set[tuple[str, str]]:
    found = findings(cluster)
    return {(code, "".join(re.findall(r"127.0.0.1:(\d+)", name))) for code, name in found if code.startswith("citus")}


def the_manual_sends_for_the_rows_of_a_distributed_table(cluster: Cluster) -> None:
    page = (ROOT / "docs/manual/citus.md").read_text()
    blocks = re.findall(r"^DO \$\$.*?^END \$\$;", page, re.MULTILINE | re.DOTALL)
    assert len(blocks) == 2
    # Each size of the cluster gets new keys, because a join pins the earlier ones.
    first = 100 * len(cluster.shards)
    cluster.coordinator.rows(f"TRUNCATE customer; INSERT INTO customer SELECT generate_series({first}, {first + 29})")
    for block in blocks:
        before = [node.value("SELECT count(*) FROM vtq.emails") for node in cluster.shards]
        cluster.coordinator.rows(f"BEGIN; {block} ROLLBACK; {block}")
        added = [node.value("SELECT count(*) FROM vtq.emails") - old for node, old in zip(cluster.shards, before)]
        assert sum(added) == 30 and all(added), added


def one_call_sends_to_all_shards(cluster: Cluster) -> None:
    a, b, c = (key_on(cluster, shard, "mixed") for shard in range(3))
    messages = [{"unique_key": c}, {}, {"group_key": b}, {"unique_key": a}, {"exclusive_key": c}, {"unique_key": c}]
    sent = enqueue(cluster, *messages, unique_for="1h")
    assert [msg_id >> 45 for msg_id, _ in sent] == [2, 0, 1, 0, 2, 2]
    assert [outcome for _, outcome in sent] == ["sent"] * 5 + ["skipped"]
    assert sent[0][0] == sent[5][0]
    assert enqueue(cluster, {"unique_key": c}, on_conflict="replace") == [(sent[0][0], "replaced")]

    before = count(cluster)
    with pytest.raises(psycopg.Error, match=f'message 2: unique_key "{c}" of queue "calls" is taken') as raised:
        cluster.coordinator.rows(
            "SELECT vtq.send_batch('calls', '{1,2}', unique_keys => %s, on_conflict => 'error')",
            [key_on(cluster, 1, "free"), c],
        )
    assert (raised.value.sqlstate, count(cluster)) == ("VT007", before)


def a_forwarded_message_is_stored_like_a_local_one(cluster: Cluster) -> None:
    options = {
        "payload": [None, 1.5, "é\"'\\"], "kind": "mail", "headers": {"trace": "7"}, "max_attempts": 9, "timeout": 7,
        "delay": "25h", "expires_at": "2090-01-02T00:00:00Z", "retry_until": "2089-01-02T00:00:00+02", "priority": 0,
        "unique_for": "1h", "on_conflict": "replace", "max_wait": "50h", "keep_result": "3h", "queue": "calls",
    }  # fmt: skip
    stored = """
        SELECT to_jsonb(m) - '{msg_id,unique_key,enqueued_at,ready_at,vt,debounce_until}'::text[],
            m.ready_at - m.enqueued_at, m.debounce_until - m.enqueued_at, r.keep
        FROM vtq.calls AS m JOIN vtq._result AS r USING (msg_id) WHERE m.unique_key = %s
    """
    rows = []
    with cluster.coordinator.connect("shop_app") as conn:
        conn.execute("SET datestyle = 'SQL, DMY'; SET intervalstyle = sql_standard; SET timezone = 'Asia/Tokyo'")
        for shard in range(2):
            key = key_on(cluster, shard, "options")
            conn.execute("SELECT vtq.enqueue(%s)", [Jsonb(options | {"unique_key": key})])
            rows += cluster.shards[shard].rows(stored, key)
    assert len(rows) == 2
    assert rows[0] == rows[1]


def a_savepoint_discards_a_forwarded_message(cluster: Cluster) -> None:
    before, key = count(cluster), key_on(cluster, 1, "savepoint")
    with cluster.coordinator.connect("shop_app") as conn:
        # At this level, a send always notifies unless the front end prevents it.
        conn.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        with conn.transaction():
            for is_discarded in (True, False, True):
                with conn.transaction(force_rollback=is_discarded):
                    conn.execute("SELECT vtq.send('calls', '1', group_key => %s)", [key])
    assert count(cluster) == before + 1


def a_send_to_one_node_commits_in_two_phases(cluster: Cluster) -> None:
    """Otherwise a crash could separate the job from a write to a table that is only on the coordinator."""
    with cluster.coordinator.connect() as conn:
        notices = []
        conn.add_notice_handler(lambda notice: notices.append(notice.message_primary))
        conn.execute("SET citus.log_remote_commands = on")
        conn.execute("SELECT vtq.send('calls', '1', group_key => %s)", [key_on(cluster, 1, "alone")])
    assert sum("PREPARE TRANSACTION" in notice for notice in notices) == 1


def a_forwarded_send_obeys_lock_timeout(cluster: Cluster) -> None:
    send, key = "SELECT vtq.send('calls', '1', unique_key => %s)", key_on(cluster, 1, "held")
    with cluster.coordinator.connect() as holder, cluster.coordinator.connect() as conn, holder.transaction():
        holder.execute(send, [key])
        conn.execute("SET lock_timeout = '100ms'; SET statement_timeout = '1min'")
        with pytest.raises(psycopg.errors.LockNotAvailable):
            conn.execute(send, [key])


def a_published_group_is_forwarded(cluster: Cluster) -> None:
    cluster.vtq("topic", "subscribe", "calls", "news")
    publish = "SELECT msg_id >> 45 FROM vtq.publish('news', '1', group_key => %s)"
    assert [cluster.coordinator.value(publish, key) for key in (None, key_on(cluster, 2, "news"))] == [0, 2]


def key_beside(cluster: Cluster, customer: int) -> str:
    """Returns a key of the node that has the customer's row."""
    port = cluster.coordinator.value(
        "SELECT nodeport FROM citus_shards WHERE shardid = get_shard_id_for_distribution_column('customer', %s::int)",
        customer,
    )
    return key_on(cluster, [node.port for node in cluster.shards].index(port), "beside")


def a_pushed_down_send_with_a_key_is_rejected(cluster: Cluster) -> None:
    before, customer = count(cluster), cluster.coordinator.value("SELECT min(id) FROM customer")
    key = key_beside(cluster, customer)
    for statement in (
        "SELECT vtq.send('calls', '1', group_key => id::text) FROM customer",
        f"SELECT vtq.send('calls', '1', unique_key => '{key}') FROM customer WHERE id = {customer}",
        "INSERT INTO customer SELECT vtq.send('calls', '1', exclusive_key => id::text) % 10 FROM customer",
    ):
        with pytest.raises(psycopg.errors.FeatureNotSupported, match='cannot send to queue "calls" in a query'):
            cluster.coordinator.rows(statement)
    assert count(cluster) == before


def a_trigger_and_a_delegated_function_send_on_their_node(cluster: Cluster) -> None:
    before, key = count(cluster), key_beside(cluster, 7)
    send = f"PERFORM vtq.send('calls', '1', group_key => '{key}')"
    statements = (
        f"CREATE FUNCTION on_delete() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {send}; RETURN NULL; END $$",
        "SET citus.enable_unsafe_triggers = on",
        "CREATE TRIGGER leaving AFTER DELETE ON customer FOR EACH ROW EXECUTE FUNCTION on_delete()",
        f"""CREATE FUNCTION greet(id integer, note text) RETURNS boolean LANGUAGE plpgsql
            AS $$ BEGIN {send}; RETURN citus_is_coordinator(); END $$""",
        "SELECT create_distributed_function('greet(integer, text)', 'id', colocate_with => 'customer')",
        "INSERT INTO customer VALUES (7)",
        "DELETE FROM customer WHERE id = 7",
        "DROP TRIGGER leaving ON customer",
    )
    with cluster.coordinator.connect() as conn:
        for statement in statements:
            conn.execute(statement.encode())
    assert cluster.coordinator.value("SELECT greet(7, 'it''s FROM ann')") is False
    assert count(cluster) == before + 2
    cluster.coordinator.rows("DROP FUNCTION greet")


def what_cannot_work_is_rejected(cluster: Cluster) -> None:
    key = key_on(cluster, 2, "rejected")
    [(msg_id, _)] = enqueue(cluster, {"group_key": key})
    member = json.dumps({"queue": "calls", "payload": 1, "group_key": key})
    elsewhere = f"message calls/{msg_id} is on shard 2"
    for shard, statement, message in [
        (0, f"vtq.enqueue('{member}', jsonb_build_object('batch_id', vtq.batch_create()))", "must stay on shard 0"),
        (0, f"vtq.results('calls', '{{1,{msg_id}}}')", elsewhere),
        (0, f"vtq.watch_results('calls', '{{{msg_id}}}', '1 s')", elsewhere),
        (0, f"vtq.signal('calls', {msg_id}, 'go')", elsewhere),
        (0, f"vtq.signal_by_key('calls', '{key}', 'go')", "belongs to shard 2, and this is shard 0"),
        (0, f"vtq.cancel('calls', {msg_id})", elsewhere),
        (1, f"vtq.enqueue('{member}')", "belongs to shard 2, and this is shard 1"),
    ]:
        with pytest.raises(psycopg.Error, match=message) as raised:
            cluster.shards[shard].rows(f"SELECT * FROM {statement}")
        assert raised.value.sqlstate == "VT008"

    cluster.vtq("grant", "shop_worker", "--to", "send-unique", "--queue", "calls", "--shard", "0")
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        cluster.coordinator.rows(f"SELECT vtq.enqueue('{member}')", role="shop_worker")


def doctor_names_what_is_wrong(cluster: Cluster) -> None:
    coordinator, node = cluster.coordinator, cluster.shards[2]
    node.rows("SET citus.enable_ddl_propagation = off; DROP FUNCTION vtq_citus.receive")
    assert citus_findings(cluster) == {("citus.no_front_end", str(node.port))}
    cluster.install_front_end()
    assert citus_findings(cluster) == set()

    coordinator.rows(f"""
        SELECT citus_move_shard_placement(shardid, nodename, nodeport, nodename, {node.port - 1}, 'block_writes')
        FROM citus_shards WHERE table_name = 'vtq_citus.route'::regclass AND nodeport = {node.port} LIMIT 1
    """)
    enqueue(cluster, {"group_key": key_on(cluster, 1, "moved")}, {"group_key": key_on(cluster, 2, "moved")})
    coordinator.rows(f"SELECT citus_drain_node('127.0.0.1', {node.port}, 'block_writes')")
    assert citus_findings(cluster) == {("citus.no_front_end", str(node.port))}
    with pytest.raises(psycopg.Error, match="cannot forward to shard 2: its node lacks"):
        enqueue(cluster, {"group_key": key_on(cluster, 2, "drained")})
    coordinator.rows(f"SELECT citus_set_node_property('127.0.0.1', {node.port}, 'shouldhaveshards', true)")
    cluster.install_front_end()
    enqueue(cluster, {"group_key": key_on(cluster, 2, "drained")})

    with worker(cluster, "--queues", "orders"):
        until("doctor warns", lambda: citus_findings(cluster) == {("citus.worker_listens", "")})
    assert citus_findings(cluster) == set()
