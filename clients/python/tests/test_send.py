import math
from datetime import UTC, datetime, timedelta

import psycopg
import pytest
from conftest import rows

import vtq
from vtq import testing

FUTURE = datetime(2100, 1, 1, tzinfo=UTC)


@pytest.fixture(params=["single", "batch"])
def send(request, db):
    if request.param == "single":
        return lambda job, *args: job.enqueue(db, *args)
    return lambda job, *args: vtq.enqueue_batch(db, [job.prepare(*args)])[0]


def test_options_reach_the_message(app, db, send):
    db.execute("""SELECT vtq.set_queue('default', '{"priorities": [10, 0]}')""")
    job = app.job(kind="k", max_attempts=3, backoff={"base": timedelta(minutes=1)}, headers={"a": 1})(lambda: None)
    day = timedelta(days=1)

    send(job.using(visible_at=FUTURE, expires_at=FUTURE + 2 * day, retry_until=FUTURE + day))
    send(job.using(delay=day, priority=10, timeout=30, max_attempts=7, headers={"b": 2}))
    send(job.using(exclusive_key="e"))
    send(job.using(group_key="g"))

    first, second, *_ = (row for (row,) in rows(db, 'SELECT to_jsonb(m) FROM vtq."default" AS m ORDER BY msg_id'))
    times = [datetime.fromisoformat(first[column]) for column in ("vt", "retry_until", "expires_at")]
    assert times == [FUTURE, FUTURE + day, FUTURE + 2 * day]
    assert (first["max_attempts"], first["headers"]) == (3, {"a": 1, "vtq_kind": "k"})
    assert (second["priority"], second["max_attempts"]) == (10, 7)
    assert second["headers"] == {"a": 1, "b": 2, "vtq_kind": "k"}
    assert second["policy"]["backoff"]["base"] == 60
    assert "timeout" in second["policy"] and "timeout" not in first["policy"]
    assert rows(db, "SELECT vt > now() + '23 h' FROM vtq.find('default') WHERE msg_id = 2") == [(True,)]
    keys = "SELECT group_key, exclusive_key FROM vtq.find('default') WHERE msg_id > 2 ORDER BY msg_id"
    assert rows(db, keys) == [(None, "e"), ("g", None)]


def test_an_infinite_timeout_overrides_the_queue(app, db):
    app.job(timeout=math.inf)(lambda: None).enqueue(db)

    assert rows(db, "SELECT timeout FROM vtq.read('default')") == [(None,)]


def test_the_id_reports_the_outcome_of_a_unique_send(app, db, send):
    job = app.job(lambda n: None).using(unique_key="k")
    debounced = job.using(on_conflict="replace", unique_until="started", delay=60, max_wait=120)

    ids = [send(debounced, 1), send(job.using(unique_for=60), 2), send(debounced, 3)]

    assert ids == [1, 1, 1]
    assert [msg_id.outcome for msg_id in ids] == ["sent", "skipped", "replaced"]
    assert testing.enqueued(db, job) == [{"n": 3}]
    with pytest.raises(psycopg.Error) as raised:
        send(job.using(on_conflict="error"), 4)
    assert raised.value.sqlstate == "VT007"


@pytest.mark.parametrize("payload", [None, [[1], [2, 3]], "text", {"a": [None]}])
def test_a_positional_only_parameter_is_the_payload(app, db, send, payload):
    send(app.job(lambda payload, /: None), payload)

    assert rows(db, "SELECT message FROM vtq.find('default')") == [(payload,)]


def test_a_batch_mixes_jobs_and_options_in_input_order(app, db):
    db.execute("SELECT vtq.create_queue('other')")
    a, b = app.job(kind="a")(lambda n: None), app.job(kind="b", queue="other")(lambda n: None)
    keyed = [a.using(unique_key=key).prepare(n) for n, key in enumerate("xyx")]

    ids = vtq.enqueue_batch(db, [*keyed, b.prepare(3), a.using(delay=60).prepare(4), a.prepare(5)])

    assert [msg_id.outcome for msg_id in ids] == ["sent", "sent", "skipped", "sent", "sent", "sent"]
    shown = [rows(db, "SELECT message FROM vtq.show('default', %s)", int(ids[n]))[0][0]["n"] for n in (0, 1, 2, 4, 5)]
    assert shown == [0, 1, 0, 4, 5]
    assert testing.enqueued(db, b) == [{"n": 3}]
    assert vtq.enqueue_batch(db, []) == []


def test_a_batch_is_atomic_in_autocommit_mode(app, db):
    good, bad = app.job(lambda: None), app.job(queue="missing")(lambda: None)

    with pytest.raises(psycopg.Error, match="missing"):
        vtq.enqueue_batch(db, [good.prepare(), bad.prepare()])

    assert testing.enqueued(db, good) == []


def test_enqueued_lists_a_large_batch(app, db):
    job = app.job(lambda n: None)

    vtq.enqueue_batch(db, map(job.prepare, range(2100)))

    assert testing.enqueued(db, job) == [{"n": n} for n in range(2100)]
    with pytest.raises(AssertionError, match="was not enqueued with {'n': -1}"):
        testing.assert_enqueued(db, job, n=-1)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"dealy": 1}, "unknown option 'dealy'"),
        ({"delay": True}, "delay must be a number of seconds, a timedelta or text such as '5m', not True"),
        ({"delay": -1}, "delay must be finite and not negative"),
        ({"visible_at": FUTURE.replace(tzinfo=None)}, "visible_at must be a datetime with a time zone"),
        ({"unique_key": 7}, "unique_key must have the type str, not 7"),
    ],
)
def test_an_invalid_option_is_rejected(options, message):
    with pytest.raises((TypeError, ValueError), match=message):
        vtq.App().job(lambda: None).using(**options)


def large_messages(app, **options):
    def large(n: int, text: str): ...

    job = app.job(large).using(**options)
    return [job.prepare(n, "Zoë\n\x1e" + "x" * size) for n, size in enumerate([1_100_000, 1, 600_000, 600_000, 1])]


def test_a_send_in_parts_returns_its_ids_in_order(app, db):
    ids = vtq.enqueue_batch(db, large_messages(app, max_attempts=3))

    stored = (
        """SELECT msg_id, message -> 'n', left(message ->> 'text', 6), max_attempts FROM vtq."default" ORDER BY 1"""
    )
    assert rows(db, stored) == [(msg_id, n, "Zoë\n\x1ex", 3) for n, msg_id in enumerate(ids)]
    assert [msg_id.outcome for msg_id in ids] == ["sent"] * 5


def test_a_send_in_parts_stores_nothing_if_its_last_message_fails(app, db):
    db.execute("""ALTER TABLE vtq."default" ADD CHECK (message ->> 'n' <> '4')""")

    with pytest.raises(psycopg.errors.CheckViolation):
        vtq.enqueue_batch(db, large_messages(app))

    assert rows(db, 'SELECT FROM vtq."default"') == []


def test_a_send_in_parts_names_an_invalid_option_as_a_small_send_does(app, db):
    with pytest.raises(psycopg.errors.InvalidParameterValue, match='key "max_attempts" of message 1 is'):
        vtq.enqueue_batch(db, large_messages(app, max_attempts=2**40))
