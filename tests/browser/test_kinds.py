"""An incident in which one job kind of twelve fails every time, staged with a real worker."""

import os
import shlex
import subprocess
import sys

import pytest
from conftest import VTQ, on_screen, review, serve_replicas, wait_until
from playwright.sync_api import expect

KINDS = "{charge,export,import_csv,invoice,receipt,refund,reindex,reminder,resize,sync_crm,webhook,welcome}"
HANDLER = """
import json, sys
for line in sys.stdin:
    error = {"class": "CrmError", "message": "the API token has expired"}
    is_broken = json.loads(line)["headers"]["vtq_kind"] == "sync_crm"
    print(json.dumps({"outcome": "retry", "error": error} if is_broken else {"outcome": "done"}), flush=True)
"""
# Every second job has only one attempt, so that the failing kind has both dead letters and retries.
SEND = f"""
SELECT vtq.create_queue('default', '{{"backoff": {{"kind": "fixed", "base": 3600, "max": 3600}}}}');
SELECT vtq.send('default', to_jsonb(n), jsonb_build_object('vtq_kind', kind), max_attempts => 1 + n % 2)
FROM generate_series(1, 20) AS n, unnest('{KINDS}'::text[]) AS kind ORDER BY n;
SELECT vtq.send('default', '0', '{{"vtq_kind": "reminder"}}', delay => '1 day');
"""


@pytest.fixture(scope="module")
def incident(database):
    url = database("kinds")
    env = {**os.environ, "DATABASE_URL": url}
    command = [VTQ, "start", "--queues", "default: 2", "--pipe", shlex.join([sys.executable, "-c", HANDLER])]
    with serve_replicas(url) as site:
        site.ask(SEND)
        site.vtq("maintain")
        with subprocess.Popen(command, env=env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as worker:
            try:
                attempts = "SELECT sum(done_ct + failed_ct + dead_ct) FROM vtq.kind_figures('default')"
                wait_until("the worker's counts", lambda: site.ask(attempts) == "240")
                yield site
            finally:
                worker.terminate()


def apply_to_all_matches(page, button, question):
    page.check("[name=scope][value=all]")
    page.click(f"button:text-is('{button}')")
    expect(page.locator("h1")).to_have_text(question)
    page.click("#confirm button")
    page.wait_for_selector("#undo")


def test_queue_page_ranks_the_kinds_and_charts_each_period(incident, browse):
    page = browse(incident.link)
    page.click("h1 a")
    names = page.locator("#kinds tbody a.m")
    expect(names).to_have_count(12)
    expect(page.locator("#kinds tbody tr").first).to_contain_text("sync_crm failing")
    assert on_screen(page, 800).evaluate("document.documentElement.scrollWidth") <= 800
    assert on_screen(page, 1440).evaluate("document.documentElement.scrollHeight") <= 2700
    review(page, "kinds-queue")

    page.click("#kinds th >> text=Completed")
    expect(names.last).to_have_text("sync_crm")
    for period, step in [("day", "30 min"), ("week", "3 h")]:
        page.click(f"#history >> text=Last {period}")
        expect(page.locator("#throughput-chart b")).to_have_text(f"Throughput per {step}")
        expect(page.locator("#history .trend")).to_have_count(4)
        expect(names.last).to_have_text("sync_crm")
    page.click("#kinds tr:has-text('sync_crm') >> text=Dead letters")
    expect(page.locator("[name=row]")).to_have_count(10)


def test_failing_kind_is_named_on_the_overview_and_resolved(incident, browse):
    page = browse(incident.link)
    expect(page.locator("h1")).to_contain_text("CrmError: Jobs of kind “sync_crm” in default have been failing")
    expect(page.locator(".lead")).to_contain_text("the API token has expired")
    assert "Pause" not in page.inner_text("main")
    review(page, "kinds-overview")

    page.click("text=View jobs of this kind")
    apply_to_all_matches(page, "Cancel", "Cancel 10 messages?")
    page.click("nav >> text=Overview")
    page.click("text=View its dead letters")
    apply_to_all_matches(page, "Purge", "Purge 10 dead letters?")
    page.click("nav >> text=Overview")

    expect(page.locator("h1")).to_have_text("No queue needs attention.")
    assert incident.ask("SELECT headers ->> 'vtq_kind' FROM vtq.default") == "reminder"
