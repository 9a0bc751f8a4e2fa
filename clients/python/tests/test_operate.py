"""Looking up and cancelling jobs, and listing, retrying and purging dead letters."""

import asyncio
import pickle
from datetime import UTC, datetime
from decimal import Decimal

import asyncpg
import pytest
from conftest import rows, send

import vtq
from vtq import testing


class Declined(Exception):
    code = "card_declined"


@pytest.fixture
def charge(app):
    @app.job(max_attempts=2)
    def charge(total: Decimal):
        if total < 0:
            raise vtq.PermanentError("negative", code="invalid_total")
        if total == 0:
            raise Declined("no funds")

    return charge


@pytest.fixture
def other(app):
    return app.job(kind="other", max_attempts=1)(lambda: 1 / 0)


def test_lookup_follows_a_job_through_its_states(app, db, charge, other):
    total = Decimal("1.00000000000000000001")
    done, failing = charge.using(headers={"a": 1}).enqueue(db, total), charge.enqueue(db, Decimal(0))
    error = vtq.ErrorInfo("Declined", "card_declined", "no funds")

    info = charge.lookup(db, done)
    assert (info.msg_id, info.state, info.attempts, info.error, info.reason) == (done, "ready", 0, None, None)
    assert (info.payload, info.headers["a"], info.enqueued_at.tzinfo is None) == ({"total": total}, 1, False)
    testing.drain(app)
    assert charge.lookup(db, done).state == "done"
    assert (charge.lookup(db, failing).state, charge.lookup(db, failing).error) == ("retrying", error)
    testing.run_jobs(db, app, skip_delays=True)
    info = charge.lookup(db, failing)
    assert (info.state, info.attempts, info.error, info.reason) == ("dead", 2, error, "attempts_exhausted")
    assert [other.lookup(db, done), other.lookup(db, failing), charge.lookup(db, 99)] == [None] * 3


def test_a_unique_key_names_the_job_to_look_up_or_reschedule(app, db, charge, other):
    first = charge.using(unique_key="k").enqueue(db, Decimal(1))

    assert charge.reschedule(db, unique_key="k", delay="2h") and not other.reschedule(db, unique_key="k", delay=0)
    assert (charge.lookup(db, unique_key="k").state, other.lookup(db, unique_key="k")) == ("delayed", None)
    assert charge.reschedule(db, unique_key="k", visible_at=datetime(2020, 1, 1, tzinfo=UTC))
    testing.run_jobs(db, app)
    second = other.using(unique_key="k").enqueue(db)
    testing.run_jobs(db, app)

    found = [job.lookup(db, unique_key="k") for job in (charge, other)]
    assert [(info.msg_id, info.state) for info in found] == [(first, "done"), (second, "dead")]
    assert not charge.reschedule(db, unique_key="k", delay=0)


def test_cancel_removes_only_a_job_of_its_kind(db, charge, other):
    plain, keyed = charge.enqueue(db, Decimal(1)), charge.using(unique_key="k").enqueue(db, Decimal(1))

    assert not other.cancel(db, plain) and not other.cancel(db, unique_key="k")
    assert charge.cancel(db, unique_key="k") and charge.lookup(db, keyed) is None
    assert [charge.cancel(db, plain), charge.cancel(db, plain)] == [True, False]


def test_cancel_keeps_a_copy_on_request(db, charge):
    for keep in (False, True):
        msg_id = charge.enqueue(db, Decimal(1))

        assert charge.cancel(db, msg_id, keep=keep) and charge.lookup(db, msg_id) is None

        db.execute("SELECT vtq.restore(%s, %s)", [charge.queue, msg_id])
        assert (charge.lookup(db, msg_id) is not None) == keep
    with pytest.raises(TypeError, match="keep must be True or False, not 'yes'"):
        charge.cancel(db, 1, keep="yes")


def test_dead_letters_are_paged_retried_and_purged(app, db, charge, other):
    ids = [*vtq.enqueue_batch(db, [charge.prepare(Decimal(-1))] * 4), send(db, "charge", {"total": "undecodable"})]
    other.enqueue(db)
    testing.run_jobs(db, app)

    page = charge.dead_letters(db, limit=2)
    assert [info.msg_id for info in page] == [ids[4], ids[3]]
    assert (page[0].reason, page[0].payload) == ("undecodable", {"total": "undecodable"})
    assert page[1].error == vtq.ErrorInfo("PermanentError", "invalid_total", "negative")
    assert [info.msg_id for info in charge.dead_letters(db, before=ids[3])] == ids[2::-1]
    assert charge.retry_dead_letters(db, []) == charge.purge_dead_letters(db, []) == 0
    assert charge.purge_dead_letters(db, (info.msg_id for info in page)) == 2
    assert [info.msg_id for info in charge.dead_letters(db, before=page[-1])] == ids[2::-1]
    with pytest.raises(ValueError, match="before is 4, which is not a dead letter"):
        charge.dead_letters(db, before=ids[3])
    assert [charge.retry_dead_letters(db, ids[:1]), charge.retry_dead_letters(db)] == [1, 2]
    assert len(testing.enqueued(db, charge)) == 3 and len(other.dead_letters(db)) == 1


def test_dead_letters_are_purged_by_age_and_retried_up_to_a_limit(app, db, charge, other):
    other.enqueue(db)
    ids = vtq.enqueue_batch(db, [charge.prepare(Decimal(-1))] * 5)
    testing.run_jobs(db, app)
    db.execute("UPDATE vtq.default_dlq SET dead_lettered_at = now() - (7 - msg_id) * interval '1 day'")

    assert charge.purge_dead_letters(db, older_than="84h") == 2
    assert [charge.retry_dead_letters(db, [], limit=2), charge.retry_dead_letters(db, limit=2)] == [0, 2]
    assert [info.msg_id for info in charge.dead_letters(db)] == ids[4:]
    assert len(other.dead_letters(db)) == 1


@pytest.mark.parametrize("method", ["retry_dead_letters", "purge_dead_letters"])
def test_all_dead_letters_means_more_than_one_page(app, db, other, method):
    other.enqueue(db)
    testing.run_jobs(db, app)
    db.execute("""
        INSERT INTO vtq.default_dlq
        SELECT (jsonb_populate_record(d, jsonb_build_object('msg_id', n))).* FROM vtq.default_dlq AS d, generate_series(2, 10001) AS n
    """)

    assert getattr(other, method)(db) == 10_001
    assert rows(db, "SELECT count(*) FROM vtq.default_dlq") == [(0,)]


def test_each_method_has_an_asynchronous_variant(app, url, other):
    async def main():
        async with asyncpg.create_pool(url, min_size=1) as pool:
            first, second = await vtq.aenqueue_batch(pool, [other.prepare()] * 2)
            await testing.arun_jobs(pool, app)
            assert await other.adead_letters(pool, limit=1) == [await other.alookup(pool, second)]
            assert await other.aretry_dead_letters(pool, [first]) == await other.apurge_dead_letters(pool) == 1
            assert await other.acancel(pool, first)

    asyncio.run(main())


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda job, db: job.cancel(db), "either a msg_id or a unique_key"),
        (lambda job, db: job.cancel(db, 1, unique_key="k"), "either a msg_id or a unique_key"),
        (lambda job, db: job.lookup(db), "lookup needs either a msg_id or a unique_key"),
        (lambda job, db: job.reschedule(db, 1, unique_key="k", delay=0), "reschedule needs either a msg_id or"),
        (lambda job, db: job.lookup(db, unique_key=7), "unique_key must have the type str, not 7"),
        (lambda job, db: job.lookup(db, "7"), "msg_id must have the type int, not '7'"),
        (lambda job, db: job.lookup(db, 2**63), "msg_id must be from 1 to"),
        (lambda job, db: job.dead_letters(db, limit=0), "limit must be from 1 to 10000, not 0"),
        (lambda job, db: job.retry_dead_letters(db, limit=0), "limit must be from 1 to 10000, not 0"),
        (lambda job, db: job.purge_dead_letters(db, older_than=-1), "older_than must be finite and not negative"),
        (lambda job, db: job.purge_dead_letters(db, 7), "msg_ids must be a list of message IDs, not 7"),
        (lambda job, db: vtq.PermanentError("no", code=7), "code must have the type str, not 7"),
    ],
)
def test_an_invalid_argument_is_rejected(other, db, call, message):
    with pytest.raises((TypeError, ValueError), match=message):
        call(other, db)


def test_a_code_survives_pickling():
    assert pickle.loads(pickle.dumps(vtq.RetryAfter(1, code="busy"))).code == "busy"


def test_cancel_all_selects_jobs_of_its_kind_by_their_payload(charge, db):
    total = Decimal("0.12345678901234567890123")
    vtq.enqueue_batch(db, [charge.prepare(total)] * 1001)
    kept = [charge.enqueue(db, Decimal(2)), send(db, "other", {"total": 2})]

    assert charge.cancel_all(db, {"total": total}) == 1001
    assert charge.cancel_all(db, {"total": total}) == 0
    assert charge.cancel_all(db, {"total": 2}, keep=True) == 1
    db.execute("SELECT vtq.restore('default', %s)", [int(kept[0])])
    for empty in (None, {}, [], {"total": {}}, {"total": 2, "tags": []}):
        with pytest.raises(ValueError, match="would match any value"):
            charge.cancel_all(db, empty)
    for impossible in (2, {"totl": 2}):
        with pytest.raises(ValueError, match="among its arguments: total"):
            charge.cancel_all(db, impossible)
    assert rows(db, 'SELECT array_agg(msg_id ORDER BY msg_id) FROM vtq."default"') == [(kept,)]


def test_cancel_all_waits_for_a_locked_job(charge, db, url):
    vtq.enqueue_batch(db, [charge.prepare(Decimal(1))] * 3)
    is_blocking = "SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))"

    async def cancel():
        async with asyncpg.create_pool(url, min_size=1) as pool:
            with db.transaction():
                db.execute('SELECT FROM vtq."default" LIMIT 1 FOR UPDATE')
                cancelling = asyncio.create_task(charge.acancel_all(pool, {"total": 1}))
                while not cancelling.done() and not db.execute(is_blocking).rowcount:
                    await asyncio.sleep(0.01)
            return await cancelling

    assert asyncio.run(cancel()) == 3
