"""A unique key applies to a whole queue, so two kinds can meet on it."""

import os

import pytest

import vtq
from vtq import testing


@pytest.fixture
def jobs(app):
    return [app.job(kind=kind, unique_key="ann", keep_result=True)(lambda k=kind: k) for kind in ("welcome", "invoice")]


@pytest.fixture
def sender(db):
    """The connection has only the grant that the manual requires for keys and results."""
    role = f"sender_{os.getpid()}"
    db.execute(f"CREATE ROLE {role}; SELECT vtq.grant('default', '{role}', 'send_unique'); SET ROLE {role}")
    yield db
    db.execute(f"RESET ROLE; DROP OWNED BY {role}; DROP ROLE {role}")


@pytest.mark.parametrize("on_ack", ["archive", "delete"])
def test_a_skipped_job_warns_and_does_not_get_the_other_result(app, jobs, sender, caplog, on_ack):
    welcome, invoice = jobs
    vtq.App(app._database_url, queues={"default": {"on_ack": on_ack}}).migrate()
    caplog.clear()
    first, _ = welcome.enqueue(sender), welcome.enqueue(sender)
    assert caplog.text == ""

    second = invoice.enqueue(sender)
    testing.drain(app)

    assert "job invoice (default/" in caplog.text and "the kind welcome, so invoice will not run" in caplog.text
    assert welcome.result(sender, first, timeout=120) == "welcome"
    with pytest.raises(vtq.ResultError, match="has the kind 'welcome', not 'invoice'"):
        invoice.result(sender, second, timeout=120)


def test_a_replaced_job_is_reported_and_does_not_get_the_other_result(app, jobs, sender, caplog):
    welcome, invoice = jobs
    first = welcome.enqueue(sender)

    assert invoice.using(on_conflict="replace").enqueue(sender).outcome == "replaced"
    testing.drain(app)

    assert "the kind welcome, so welcome will not run" in caplog.text
    with pytest.raises(vtq.ResultError, match="has the kind 'invoice', not 'welcome'"):
        welcome.result(sender, int(first), timeout=0)


def test_a_superseded_job_is_reported(jobs, db, caplog):
    welcome, invoice = jobs
    welcome.enqueue(db)
    db.execute("""SELECT vtq.fail('default', msg_id, read_ct, '{}', '1 hour') FROM vtq.read('default')""")

    assert invoice.using(on_conflict="replace").enqueue(db).outcome == "superseded"
    assert "the kind welcome, so welcome will not run" in caplog.text


def test_two_kinds_in_one_batch_are_reported(jobs, db, caplog):
    welcome, invoice = jobs

    vtq.enqueue_batch(db, [invoice.using(unique_key=None).prepare(), welcome.prepare(), invoice.prepare()])

    assert [(record.event, record.kind) for record in caplog.records] == [("unique_key_shared", "invoice")]
