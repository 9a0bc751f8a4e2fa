"""A unique key belongs to its kind, unless its scope is the queue."""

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


def test_each_kind_runs_and_gets_its_own_result(app, jobs, sender):
    ids = [job.enqueue(sender) for job in jobs * 2]
    testing.drain(app)

    assert [msg_id.outcome for msg_id in ids] == ["sent", "sent", "skipped", "skipped"]
    assert [job.result(sender, msg_id, timeout=120) for job, msg_id in zip(jobs, ids[2:], strict=True)] == [
        "welcome",
        "invoice",
    ]


def test_each_kind_gets_its_own_signals(jobs, db):
    for job in jobs:
        job.enqueue(db)

    assert [job.signal_by_key(db, "ann", "paid") for job in jobs * 2] == ["stored"] * 2 + ["duplicate"] * 2


def test_a_job_that_another_kind_has_replaced_does_not_get_its_result(app, jobs, sender):
    welcome, invoice = (job.using(unique_scope="queue", on_conflict="replace") for job in jobs)
    first = welcome.enqueue(sender)

    assert invoice.enqueue(sender).outcome == "replaced"
    testing.drain(app)

    with pytest.raises(vtq.ResultError, match="has the kind 'invoice', not 'welcome'"):
        welcome.result(sender, first, timeout=0)
