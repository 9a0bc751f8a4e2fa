"""Two incidents with a real worker, each found from the overview and resolved in the web UI. Also how a live page refreshes."""

import contextlib
import os
import re
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from conftest import VTQ, Site, review, serve, wait_until
from playwright.sync_api import Page, Route, expect
from test_work import visit

Browse = Callable[..., Page]

# Its first delivery hangs, and writes the ID of its process. It is on its last attempt, in a batch, and has an exclusive key.
REPORTS = """
SELECT vtq.create_queue('reports', '{"max_attempts": 1, "visibility_timeout": "6 s"}'), vtq.batch_create('monthly reports');
SELECT vtq.send('reports', jsonb_build_object('month', n), '{"vtq_kind": "build_report", "vtq_batch_id": 1}', exclusive_key => 'ledger')
FROM generate_series(1, 3) AS n;
SELECT vtq.batch_seal(1);
"""
# Only the payload names the tenant.
FLOOD = """
SELECT vtq.create_queue('mails'), vtq.create_queue('mails_slow');
SELECT count(*) FROM vtq.send_batch(
    'mails',
    ARRAY(
        SELECT jsonb_build_object('version', 2, 'to', 'user' || n || '@example.com', 'account',
            jsonb_build_object('tenant', CASE WHEN n % 100 = 0 THEN 'shop-' || n ELSE 'globex' END, 'api_key', 'S3CRET'))
        FROM generate_series(1, 3000) AS n
    ),
    headers => ARRAY(SELECT jsonb_build_object('vtq_kind', CASE WHEN n % 4 = 0 THEN 'receipt' ELSE 'digest' END) FROM generate_series(1, 3000) AS n)
);
"""


@pytest.fixture(scope="module")
def site(database: Callable[..., str]) -> Iterator[Site]:
    with serve(database("incidents")) as served:
        yield served


@contextlib.contextmanager
def worker(site: Site, queues: str, handler: str) -> Iterator[None]:
    command = [VTQ, "-q", "start", "--queues", queues, "--exec", handler]
    with subprocess.Popen(command, env={**os.environ, "DATABASE_URL": site.url}) as process:
        try:
            yield
        finally:
            process.terminate()


def test_hung_job_is_found_and_interrupted(site: Site, browse: Browse, tmp_path: Path) -> None:
    site.ask(REPORTS)
    pid = tmp_path / "pid"
    # Any other run fails while the hung process exists.
    handler = f"if [ -e {pid} ]; then ! kill -0 $(cat {pid}); else echo $$ > {pid}; exec sleep 600; fi"
    with worker(site, "reports: 4", handler):
        wait_until("the hung job", lambda: site.ask("SELECT state FROM vtq.running('reports')") == "running")
        site.ask("""
            UPDATE vtq.reports SET last_read_at = last_read_at - interval '12 min';
            UPDATE vtq._batch SET created_at = created_at - interval '12 min';
            UPDATE vtq._batch_count SET counted_at = counted_at - interval '12 min'
        """)
        worker_name = site.ask("SELECT host || ':' || pid FROM vtq.workers()")
        page = visit(site, browse, "/")

        row = page.locator("#running tbody tr")
        expect(row).to_contain_text(re.compile(f"reports/1.*build_report.*12 min.*{worker_name}"))
        expect(page.locator("#findings li", has_text="batch 1")).to_contain_text("no progress for 12 min")
        review(page, "hung-overview")
        row.get_by_role("link").click()
        expect(page.locator("h1")).to_contain_text("reports/1 has been running for 12 min")
        review(page, "hung-job")
        page.get_by_role("button", name="Interrupt and run again").click()

        expect(page.locator("h1")).to_have_text("reports/1 has completed.")
        expect(page.locator(".lead")).to_contain_text(f"on worker {worker_name}")
        review(page, "completed-job")
        wait_until("the batch", lambda: site.ask("SELECT state FROM vtq.batch_status(1)") == "succeeded")
    assert site.ask("SELECT count(*) FROM vtq._audit WHERE action = 'interrupt'") == "1"


def test_flooding_tenant_is_found_and_moved_away(site: Site, browse: Browse, tmp_path: Path) -> None:
    site.ask(FLOOD)
    # The first job lasts until the others are moved, so the counts do not depend on the test's speed.
    moved = tmp_path / "moved"
    with worker(site, "mails: 1", f"until [ -e {moved} ]; do sleep 0.5; done"):
        wait_until("the first job", lambda: site.ask("SELECT state FROM vtq.running('mails')") == "running")
        page = visit(site, browse, "/")

        page.locator("#queues").get_by_role("link", name="mails", exact=True).click()
        first_value = page.locator("#backlog tr", has_text="Payload").first
        expect(first_value).to_contain_text(re.compile(r"account\.tenant.*globex.*9\d%"))
        review(page, "flood-queue")
        first_value.get_by_role("link").click()
        expect(page.locator("#total h2")).to_have_text(re.compile(r"^2,9\d\d messages$"))
        assert "S3CRET" not in page.content()
        review(page, "flood-list")
        page.get_by_label("All matches").check()
        page.select_option("select[name=to]", "mails_slow")
        page.get_by_role("button", name="Move", exact=True).click()
        expect(page.locator("h1")).to_contain_text(re.compile(r"Move 2,9\d\d messages"))
        page.locator("#confirm button").click()

        expect(page.locator("#notice")).to_contain_text("messages moved.")
        moved.touch()
        wait_until("the other tenants", lambda: site.ask("SELECT vtq.count('mails')") == "0")
    assert site.ask("SELECT DISTINCT message #>> '{account,tenant}' FROM vtq.mails_slow") == "globex"


def test_refresh_keeps_the_focus_on_the_same_operation(site: Site, browse: Browse) -> None:
    cancel = """SELECT vtq.cancel_all('undone', '{{"msg_id": {}}}')""".format
    site.ask(f"SELECT vtq.create_queue('undone'); SELECT vtq.send_batch('undone', '{{1,2}}'); {cancel(1)}")
    page = visit(site, browse, "/q/undone")
    buttons = page.get_by_role("button", name="Undo", exact=True)
    buttons.focus()

    site.ask(cancel(2))
    expect(buttons).to_have_count(2)
    page.keyboard.press("Enter")

    expect(buttons).to_have_count(1)
    assert site.ask("SELECT msg_id FROM vtq.undone") == "1"


def test_live_page_recovers_from_a_404(site: Site, browse: Browse) -> None:
    site.ask("SELECT vtq.create_queue('again'); SELECT vtq.send('again', '1')")
    page = visit(site, browse, "/q/again/1", expected_status=404)

    def not_found(route: Route) -> None:
        route.fulfill(status=404, body="the proxy has no such route")

    page.route("**/q/again/1", not_found)
    expect(page.locator("#clock")).to_contain_text("no response")
    page.unroute("**/q/again/1")
    site.ask("SELECT vtq.drop_queue('again')")
    expect(page.locator("h1")).to_have_text("Queue not found.")
    site.ask("SELECT vtq.create_queue('again'); SELECT vtq.send('again', '1')")

    expect(page.locator("h1")).to_have_text("again/1 is ready.")


def test_stack_trace_fits_every_screen(site: Site, browse: Browse) -> None:
    site.ask("""
        SELECT vtq.create_queue('invoices'); SELECT vtq.send('invoices', '1', unique_key => 'invoice-7');
        SELECT vtq.fail('invoices', msg_id, read_ct, jsonb_build_object('class', 'KeyError', 'message', 'no rate for CHF', 'detail',
            E'Traceback (most recent call last):\\n' || repeat(E'  File "/srv/app/billing/rates.py", line 41, in look_up_rate\\n    return RATES[currency]\\n', 3)
        ), '1 h') FROM vtq.read('invoices')
    """)
    page = visit(site, browse, "/q/invoices/1")

    expect(page.locator(".trace pre")).to_be_visible()
    review(page, "stack-trace")
