"""A job continues its sender's Sentry trace. The SDK changes global state, so it runs in other processes."""

import json

from conftest import finish, rows, send

JOBS = """
import json, os
import sentry_sdk, vtq

class Transport(sentry_sdk.transport.Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            line = [event["tags"]["vtq.kind"], event["tags"]["vtq.outcome"], event["contexts"]["trace"]["trace_id"]]
            os.write(1, json.dumps(line).encode() + b"\\n")

sentry_sdk.init("http://key@localhost/1", transport=Transport, auto_enabling_integrations=False)
app = vtq.App()

@app.job
def fail(n: int = 0):
    raise vtq.PermanentError("no")

@app.job
async def coroutine():
    raise vtq.PermanentError("no")

@app.job
def poll():
    raise vtq.RetryAfter(3600)
"""
SENDER = """
import psycopg
from opentelemetry import baggage, context
from jobs import *

context.attach(baggage.set_baggage("tenant", "ann"))
with psycopg.connect(os.environ["DATABASE_URL"]) as conn:
    for job, digit in ((fail, "a"), (coroutine, "b")):
        sentry_sdk.continue_trace({"sentry-trace": f"{digit * 32}-{digit * 16}", "baggage": "sentry-release=1"})
        job.enqueue(conn)
"""


def events(python, url, directory):
    (directory / "jobs.py").write_text(JOBS)
    output = finish(python(url, "-m", "vtq", "start", "jobs", "--once", cwd=directory))
    return sorted(json.loads(line) for line in output.splitlines() if line.startswith('["'))


def test_a_job_continues_the_trace_of_its_sender(url, db, python, tmp_path):
    (tmp_path / "jobs.py").write_text(JOBS)
    finish(python(url, "-c", SENDER, cwd=tmp_path))

    ((baggage,), _) = rows(db, "SELECT headers ->> 'baggage' FROM vtq.default")
    assert {"tenant=ann", "sentry-release=1"} <= set(baggage.split(","))
    assert events(python, url, tmp_path) == [["coroutine", "dead", "b" * 32], ["fail", "dead", "a" * 32]]


def test_a_job_without_a_valid_trace_starts_its_own(url, db, python, tmp_path):
    for payload in ({}, {}, {"n": "undecodable"}, {"n": "undecodable"}):
        send(db, "fail", payload)
    for invalid in (7, "sentry-sample_rate=x,;"):
        headers = {"vtq_kind": "fail", "sentry-trace": invalid, "baggage": invalid}
        db.execute("SELECT vtq.send('default', '{}', %s::jsonb)", [json.dumps(headers)])

    assert len({trace for _, outcome, trace in events(python, url, tmp_path) if outcome == "dead"}) == 6


def test_a_requested_retry_is_an_event_only_on_the_last_attempt(url, db, python, tmp_path):
    send(db, "poll", max_attempts=2)
    send(db, "poll", max_attempts=1)

    assert [outcome for _, outcome, _ in events(python, url, tmp_path)] == ["dead"]
