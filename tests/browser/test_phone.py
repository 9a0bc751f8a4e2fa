"""On a phone, the result of a tap is in view, and long names fit."""

from collections.abc import Callable, Iterator

import pytest
from conftest import PHONE, Site, picture, review, serve
from playwright.sync_api import Page, expect
from test_work import visit

Browse = Callable[..., Page]

# Each cause has one dead letter fewer than the one before it. The backlog makes the queue's page long.
SEED = """
SELECT vtq.create_queue('orders', '{"max_attempts": 1}'), vtq.create_queue('refunds');
SELECT vtq.send('orders', to_jsonb(chr(96 + zone))) FROM generate_series(1, 20) AS zone, generate_series(zone, 20);
SELECT vtq.fail('orders', msg_id, read_ct, jsonb_build_object(
    'class', 'GatewayTimeout', 'message', format('the bank in zone %s did not respond', message #>> '{}')
)) FROM vtq.read('orders', qty => 1000);
SELECT vtq.send('orders', jsonb_build_object('tenant', n % 10)) FROM generate_series(1, 100) AS n;
SELECT vtq.schedule_add('report-' || n, '0 6 1 1 *', 'orders', '1') FROM generate_series(10, 49) AS n;
"""
SIGNALS = [f"refund-approved-by-the-finance-department-of-{region}" for region in ("north-america", "western-europe")]


@pytest.fixture(scope="module")
def site(database: Callable[..., str]) -> Iterator[Site]:
    with serve(database("phone")) as served:
        served.ask(SEED)
        yield served


def test_last_cause_is_opened_purged_and_restored_in_view(site: Site, browse: Browse) -> None:
    page = visit(site, browse, "/q/orders/dead", **PHONE)

    page.get_by_role("link", name="zone t did not respond").tap()
    page.wait_for_url("**/dead?cause=*")
    expect(page.locator(".box > h2")).to_be_in_viewport(ratio=1)
    picture(page, "phone-cause", full_page=False)

    page.get_by_text("Purge instead").tap()
    page.fill("[name=number]", "1")
    page.get_by_role("button", name="Purge").tap()
    expect(page.locator("#notice")).to_contain_text("1 dead letter purged.")
    expect(page.locator("#notice button")).to_be_in_viewport(ratio=1)
    picture(page, "phone-purged", full_page=False)

    page.locator("#acts button").tap()
    expect(page.locator("#notice")).to_contain_text("1 restored.")
    expect(page.locator("#notice")).to_be_in_viewport(ratio=0.9)


def test_message_of_the_last_schedule_is_in_view(site: Site, browse: Browse) -> None:
    page = visit(site, browse, "/schedules", **PHONE)

    page.get_by_label("Run now: report-49").tap()

    expect(page.locator("#notice")).to_contain_text("report-49 sent the message")
    expect(page.locator("#notice a")).to_be_in_viewport(ratio=1)


def test_result_of_a_trial_stays_in_view_when_its_cause_leaves_the_list(site: Site, browse: Browse) -> None:
    cause = site.ask("SELECT cause FROM vtq.dlq_causes('orders') WHERE letter_ct = 1")
    page = visit(site, browse, f"/q/orders/dead?cause={cause}", **PHONE)
    page.get_by_role("button", name="Retry 1").tap()
    expect(page.locator("[data-turn]")).to_be_focused()

    site.ask("""
        SELECT vtq.redrive_step('orders');
        SELECT vtq.fail('orders', msg_id, read_ct, '{"class": "Unauthorized", "message": "the API key has expired"}')
        FROM vtq.read('orders', '1 h', 1000) WHERE message = '"t"'
    """)

    expect(page.locator("[data-turn]")).to_contain_text("The trial failed with a different error")
    expect(page.locator("[data-turn]")).to_be_in_viewport(ratio=0.9)
    review(page, "trial-failed")


def test_buttons_of_long_signal_names_differ_and_wrap(site: Site, browse: Browse) -> None:
    site.ask(f"""
        SELECT vtq.send('refunds', '1'); SELECT vtq.read('refunds');
        SELECT vtq.suspend('refunds', 1, 1, 'approval', 'any', among => ARRAY{SIGNALS})
    """)
    page = visit(site, browse, "/q/refunds/1", **PHONE)

    buttons = page.locator(".release button")
    assert sorted(buttons.all_inner_texts()) == [f"Send the signal “{signal}”" for signal in SIGNALS]
    assert buttons.evaluate_all("all => all.map(button => button.scrollWidth <= button.clientWidth)") == [True, True]
    review(page, "signals")


def test_lost_worker_and_blocked_group_fit(site: Site, browse: Browse) -> None:
    site.ask("""
        SELECT vtq.create_queue('ledger', '{"group_on_dead": "pause"}');
        SELECT vtq._worker_heartbeat('worker-7d9f8b6c5-x2kqp:7:ab', 'worker-7d9f8b6c5-x2kqp', 7, '1', '{ledger}', '0', 1);
        SELECT vtq.send('ledger', '1', group_key => repeat('account-4711', 9)) FROM generate_series(1, 3);
        SELECT vtq.dead_letter('ledger', msg_id, read_ct, 'permanent_failure') FROM vtq.read('ledger');
        SELECT vtq.send('ledger', '1'); SELECT vtq.read('ledger', '10 min', holder => worker_no) FROM vtq._worker;
        UPDATE vtq._worker SET heartbeat_at = now() - interval '3 min'
    """)
    page = visit(site, browse, "/q/ledger", **PHONE)

    expect(page.locator("h1")).to_contain_text("1 job held by a lost worker and 1 group blocked by a dead letter")
    review(page, "blocked")
