"""An application may be deployed before its migration, so it must still enqueue on the previous release's schema."""

import psycopg
from conftest import rows
from dumps import restore

import vtq


def test_senders_work_before_the_migration(empty_url):
    restore(empty_url, "format_13.sql.gz")
    app = vtq.App(empty_url)

    @app.job(queue="previous", max_attempts=1)
    def order(n: int, text: str = ""): ...

    with psycopg.connect(empty_url, autocommit=True) as db:
        db.execute("SELECT vtq.create_queue('previous')")
        awaited = order.using(keep_result=True).enqueue(db, 0)
        unique = [order.using(unique_key="once").enqueue(db, 1).outcome for _ in range(2)]
        small = vtq.enqueue_batch(db, [order.prepare(2)] * 3)
        large = vtq.enqueue_batch(db, [order.prepare(3, "x" * 600_000)] * 3)
        db.execute("""
            SELECT vtq.fail('previous', msg_id, read_ct, '{"class": "CartError", "code": "sold_out"}')
            FROM vtq.read('previous', qty => 1)
        """)

        assert rows(db, f"SELECT state FROM vtq.results('previous', '{{{awaited}}}')") == [("dead",)]
        assert unique == ["sent", "skipped"]
        assert order.cancel(db, unique_key="once")
        assert order.cancel_all(db, {"n": 2}) == len(small)
        assert rows(db, "SELECT msg_id FROM vtq.previous ORDER BY 1") == [(msg_id,) for msg_id in large]
