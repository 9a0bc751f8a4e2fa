"""A handler never runs with other arguments than were passed, and its result is not lost."""

import random
from typing import Annotated, Any

import pytest
from conftest import rows, send
from generated import random_type
from pydantic import Field

import vtq
from vtq import testing


def test_an_unknown_argument_defers_the_job_until_a_newer_worker_runs_it(url, db, caplog):
    old, new, ran = vtq.App(url), vtq.App(url), []
    old.job(kind="purge")(lambda account: ran.append("old"))
    new.job(kind="purge")(lambda account, dry_run=False: ran.append(dry_run)).enqueue(db, 7, dry_run=True)

    testing.drain(old)
    assert rows(db, "SELECT read_ct, refunded_ct FROM vtq.default") == [(1, 1)]
    assert [record.event for record in caplog.records] == ["unknown_arguments"]

    db.execute("SELECT vtq.run_now('default', 1)")
    assert testing.drain(new).done == 1
    assert ran == [True]


def test_an_argument_that_stays_unknown_is_dead_lettered(app, db):
    app.job(kind="purge")(lambda account: None)
    send(db, "purge", {"account": 7, "dry_run": True})
    db.execute("UPDATE vtq.default SET read_ct = 65, refunded_ct = 65")

    assert testing.drain(app).dead == 1
    assert rows(db, "SELECT outcome FROM vtq.default_attempts") == [("undecodable",)]


def test_keys_that_are_no_unknown_arguments_do_not_defer_a_job(app, db):
    @app.job(subscribe="order.*")
    def audit(order: Annotated[int, Field(serialization_alias="orderId")]): ...

    app.job(queue="rest", kind="rest")(lambda **others: None)
    app.migrate()
    audit.enqueue(db, 7)
    vtq.publish(db, "order.paid", {"order": 7, "cents": 1})
    db.execute("""SELECT vtq.send('default', '{"order": 7, "cents": 1}')""")
    db.execute("""SELECT vtq.send('rest', '{"cents": 1}', '{"vtq_kind": "rest"}')""")

    assert testing.drain(app).done == 4


def echo(app, kind, annotation, result):
    def handle(ctx: vtq.Context, value):
        return ctx.step("copy", lambda: value, returns=result)

    handle.__annotations__ |= {"value": annotation, "return": result}
    return app.job(kind=kind, keep_result=True)(handle)


@pytest.mark.parametrize("is_annotated", [True, False])
def test_random_values_survive_an_enqueue_a_step_and_a_result_or_are_rejected(app, db, is_annotated):
    sent, rejected = [], 0
    for seed in range(150):
        annotation, make = random_type(random.Random(seed), unions=False)
        annotation = annotation or type(None) if is_annotated else Any
        job, value = echo(app, f"job{seed}", annotation, annotation), make()
        try:
            sent.append((seed, job, job.enqueue(db, value), value))
        except vtq.PayloadError:
            rejected += 1

    assert testing.drain(app).done == len(sent)

    for seed, job, msg_id, value in sent:
        returned = job.result(db, msg_id, timeout=0)
        assert returned == value and (type(returned) is type(value) or not is_annotated), f"seed {seed}"
    assert rejected > 0 and len(sent) > 10


@pytest.mark.parametrize(
    ("annotations", "definition", "call", "arguments", "is_rejected"),
    [
        ({"return": int}, {}, {"keep_result": True}, (), True),
        ({}, {"keep_result": True}, {}, (), True),
        ({"return": int}, {"keep_result": True}, {}, (None,), False),
        ({"return": int}, {}, {}, (), False),
        ({"return": None}, {"keep_result": True}, {}, (), False),
        ({"return": "None"}, {}, {"keep_result": True}, (), False),
        ({}, {}, {"keep_result": True}, (), False),
    ],
)
def test_complete_needs_a_declared_result_that_is_wanted(
    app, db, annotations, definition, call, arguments, is_rejected
):
    def handle(ctx: vtq.Context):
        ctx.complete(db, *arguments)

    handle.__annotations__ |= annotations
    app.job(max_attempts=1, **definition)(handle).using(**call).enqueue(db)

    testing.drain(app)

    errors = rows(db, "SELECT error_class FROM vtq.default_attempts WHERE error_message LIKE '%declares a result%'")
    assert errors == [("TypeError",)] * is_rejected
    assert len(rows(db, "SELECT FROM vtq.default_dlq")) == is_rejected
