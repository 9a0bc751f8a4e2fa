"""What the application hears: its logger, its hooks and Sentry."""

import asyncio
import json
import logging
import pickle
import time

import pytest
from conftest import finish, rows, send, wait_until

import vtq
from vtq import testing


def test_hooks_report_each_recorded_outcome(app, db):
    heard = []
    app.on_ready(lambda: heard.append("ready"))
    app.on_error(lambda failure: heard.append((failure.outcome, failure.context.attempt, repr(failure.error))))

    @app.on_dead_letter
    async def dead(failure):
        heard.append(("app", rows(db, "SELECT reason FROM vtq.dlq_list('default')")))

    @app.job(max_attempts=2, backoff=vtq.Backoff(kind="fixed", base=3600))
    def charge(cents: int):
        raise LookupError("no card")

    charge.on_dead_letter(lambda failure: heard.append(("job", failure.arguments)))
    charge.enqueue(db, 5)

    testing.drain(app)
    db.execute("SELECT vtq.run_now('default', 1)")
    testing.drain(app)

    assert heard.count("ready") == 2
    assert [event for event in heard if event != "ready"] == [
        ("retry", 1, "LookupError('no card')"),
        ("dead", 2, "LookupError('no card')"),
        ("job", {"cents": 5}),
        ("app", [("attempts_exhausted",)]),
    ]


def test_every_cause_of_a_dead_letter_reaches_the_hooks_and_the_logger(app, db, caplog):
    heard = {}
    app.on_dead_letter(lambda failure: heard.update({failure.context.kind: failure.error}))

    @app.job(timeout=0.1, max_attempts=1)
    async def cancelled():
        await asyncio.sleep(600)

    @app.job(timeout=0.1, max_attempts=1)
    def late(ctx: vtq.Context):
        wait_until(lambda: ctx.cancelled)

    @app.job
    def refused():
        raise vtq.PermanentError("no such account")

    @app.job
    def undecodable(number: int): ...

    @app.job
    def expired(): ...

    @app.job
    def deferred():
        raise vtq.Defer(3600)

    vtq.enqueue_batch(db, [job.prepare() for job in (cancelled, late, refused, deferred)])
    send(db, "undecodable")
    db.execute(
        """SELECT vtq.send('default', '{}', '{"vtq_kind": "expired"}', expires_at => now() + interval '0.1 s')"""
    )
    time.sleep(0.1)

    testing.drain(app)

    assert {kind: type(error) for kind, error in heard.items()} == {
        "cancelled": TimeoutError,
        "late": TimeoutError,
        "refused": vtq.PermanentError,
        "undecodable": vtq.PayloadError,
        "expired": vtq.AttemptError,
    }
    assert heard["expired"].error_class == "expired"
    records = [record for record in caplog.records if record.event == "dead_lettered"]
    assert {record.kind: record.exc_info[1] for record in records} == heard
    assert {record.levelname for record in records} == {"ERROR"}


def test_a_failing_hook_does_not_affect_the_others(app, db, caplog):
    heard = []
    app.on_error(lambda _: 1 / 0)
    app.on_error(heard.append)
    app.job(kind="job", max_attempts=1)(lambda: [].pop()).enqueue(db)

    assert testing.drain(app).dead == 1

    assert [type(failure.error) for failure in heard] == [IndexError]
    assert [record.exc_info[0] for record in caplog.records if record.event == "hook_failed"] == [ZeroDivisionError]
    assert [record.queue for record in caplog.records if record.event == "hook_failed"] == ["default"]


def test_the_engine_logs_through_the_logger_with_fields(app, db, caplog, capfd):
    app.job(kind="job", max_attempts=1)(lambda: [].pop()).enqueue(db)

    with caplog.at_level(logging.INFO, "vtq"):
        app.run(once=True)

    records = {record.event: record for record in caplog.records}
    assert {record.name for record in caplog.records} == {"vtq"}
    assert "started" in records and records["stopped"].dead == 1
    assert (records["dead_lettered"].queue, records["dead_lettered"].msg_id) == ("default", 1)
    assert capfd.readouterr().err == ""


@pytest.mark.parametrize(
    ("error", "summary"),
    [
        (vtq.PermanentError("no"), vtq.Summary(dead=1)),
        (vtq.Defer(3600), vtq.Summary(released=1)),
        (vtq.RetryAfter(3600), vtq.Summary(retried=1)),
    ],
)
def test_an_error_from_another_process_keeps_its_meaning(app, db, error, summary):
    @app.job
    def job():
        raise pickle.loads(pickle.dumps(error))

    job.enqueue(db)

    assert testing.drain(app) == summary
    assert not rows(db, "SELECT 1 FROM vtq.default WHERE vt < now() + interval '50 min'")


WITH_SENTRY = """
import asyncio, json, logging, os, time
import sentry_sdk, vtq

class Transport(sentry_sdk.transport.Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            error, user = event["exception"]["values"][-1]["type"], event.get("user", {}).get("id")
            os.write(1, json.dumps([event["tags"]["vtq.kind"], error, user]).encode() + b"\\n")

logging.basicConfig()
sentry_sdk.init("http://key@localhost/1", transport=Transport, auto_enabling_integrations=False)
app = vtq.App()

@app.job
def succeed():
    sentry_sdk.set_user({"id": "other"})

@app.job
def anonymous():
    raise LookupError

@app.job
def in_thread():
    sentry_sdk.set_user({"id": "ann"})
    raise KeyError

@app.job
async def timed_out():
    sentry_sdk.set_user({"id": "joe"})
    await asyncio.sleep(600)

@app.job
def stuck():
    sentry_sdk.set_user({"id": "kim"})
    time.sleep(600)

@app.job
def suspended(ctx: vtq.Context):
    ctx.wait("approved")

@app.job
def crash():
    os._exit(1)
"""


def test_sentry_gets_one_event_per_failure_with_the_scope_of_its_job(url, db, python, tmp_path):
    (tmp_path / "jobs.py").write_text(WITH_SENTRY)
    for kind in ("crash", "succeed", "suspended", "anonymous", "in_thread", "timed_out", "stuck"):
        send(db, kind, max_attempts=1, timeout=0.5 if kind in ("timed_out", "stuck") else None)

    flags = ("--once", "--concurrency", "1", "--grace", "1s")
    output = finish(python(url, "-m", "vtq", "start", "jobs", *flags, cwd=tmp_path))

    assert sorted(json.loads(line) for line in output.splitlines() if line.startswith('["')) == [
        ["anonymous", "LookupError", None],
        ["crash", "AttemptError", None],
        ["in_thread", "KeyError", "ann"],
        ["stuck", "TimeoutError", "kim"],
        ["timed_out", "TimeoutError", "joe"],
    ]
