"""The page shows what psql shows, and does what its buttons say."""

import contextlib
import itertools
import os
import re
import subprocess

import pytest
from playwright.sync_api import expect

from conftest import VTQ, check_accessibility, on_screen, picture, press_undo_key, serve, wait_until
from proxy import HOST

WIDTHS = [1440, 900, 390]
THEMES = ["light", "dark"]
# What was before midnight has its weekday.
WHEN = r"(?:[A-Z][a-z]{2} )?\d\d:\d\d"
EXHAUSTED_BY_503 = '{"error_class": "TrackerUnavailable"}'
# The tracker is available again, but still rejects stars.
HANDLER = """
while read -r message; do
    case $message in
        *'"star"'*) echo '{"outcome": "permanent", "error": {"class": "TrackerRejected", "message": "HTTP 422"}}' ;;
        *) echo '{"outcome": "done"}' ;;
    esac
done
"""


@pytest.fixture(scope="module")
def tracker(database):
    with serve(database("tracker", "tracker.sql")) as site:
        yield site


def number(text):
    return int(re.sub(r"[^0-9]", "", text) or 0)


def with_token(site, path):
    return f"{site.address}{path}{'&' if '?' in path else '?'}{site.link.split('?')[1]}"


def wait_for_causes(page):
    """Where grouping takes over half a second, the page comes without them at first."""
    page.wait_for_selector(".causes")


def test_overview_shows_the_counts_of_the_database(tracker, browse):
    page = browse(tracker.link)

    assert "hooks" in page.inner_text("h1")
    cells = [number(cell) for cell in page.locator("#queues tbody tr td.n").all_inner_texts()[:6]]
    shown = tracker.ask("SELECT ready, in_flight, waiting, delayed, retrying, dead FROM vtq.metrics('hooks', true)")
    assert cells == [int(part) for part in shown.split("|")]
    assert cells == [0, 3, 0, 4, 2, 9]
    failed = tracker.ask("SELECT sum(retried), sum(died) FROM vtq.failures()").split("|")
    assert re.search(rf"\b{failed[1]} messages were dead-lettered", page.text_content(".lead"))
    drawn = [minute.split(",") for minute in page.get_attribute(".chart", "data-minutes").split()]
    assert [sum(int(minute[part]) for minute in drawn) for part in (0, 1)] == [int(part) for part in failed] == [23, 9]


def test_queue_page_shows_its_workers_and_settings(tracker, browse):
    page = browse(with_token(tracker, "/q/hooks"))

    assert page.inner_text(".node.dead dd") == tracker.ask("SELECT dead FROM vtq.metrics('hooks')")
    assert sorted(page.locator("#workers tbody span.m").all_inner_texts()) == ["web-1:1:a", "web-2:1:a"]
    assert page.inner_text("#settings dt:text-is('max_attempts') + dd") == "4"
    assert page.locator(".facts dt").count() >= 4


def test_causes_match_the_database(tracker, browse):
    page = browse(with_token(tracker, "/q/hooks/dead"))
    wait_for_causes(page)

    causes = tracker.ask(
        "SELECT letter_ct, coalesce(error_class || ': ' || error_message, 'The worker crashed') FROM vtq.dlq_causes('hooks')"
    )
    shown = zip(page.locator(".ct").all_inner_texts(), page.locator(".cause h2").all_inner_texts())
    assert sorted(f"{ct}|{name}" for ct, name in shown) == sorted(causes.splitlines())


def test_message_page_shows_the_history_and_the_payload_on_request(tracker, browse):
    letter = tracker.ask(f"SELECT msg_id FROM vtq.dlq_find('hooks', '{EXHAUSTED_BY_503}') LIMIT 1")
    page = browse(with_token(tracker, f"/q/hooks/{letter}"))

    assert re.fullmatch(rf"TrackerUnavailable: hooks/{letter} was dead-lettered at {WHEN}, after four attempts\.", page.inner_text("h1"))
    tries = int(tracker.ask(f"SELECT count(*) FROM vtq.attempts('hooks', {letter})"))
    assert page.locator(".log li:has-text('Delivery')").count() == tries
    assert page.locator(".tick").count() == tries
    event = tracker.ask(f"SELECT message ->> 'event' FROM vtq.show('hooks', {letter})")
    assert f'"event": "{event}"' not in page.content()
    page.click("text=Show the payload")
    expect(page.locator("#contents pre").first).to_contain_text(f'"event": "{event}"')


def test_retry_tests_five_dead_letters_first(database, browse):
    with serve(database("trial", "tracker.sql")) as site, running_worker(site, "hooks"), browse(with_token(site, "/q/hooks/dead")) as page:
        page.click("a:has-text('tracker returned 503')")
        page.click("button[value=try]:has-text('Retry 5')")
        page.wait_for_selector("text=All five completed")
        assert site.ask(f"SELECT vtq.dlq_count('hooks', '{EXHAUSTED_BY_503}')") == "2"
        page.click("button:has-text('Retry 2')")
        page.wait_for_selector("h2:text-is('Finished: 7 completed')")

        page.click("a:has-text('HTTP 422')")
        page.click("button[value=try]:has-text('Retry')")
        page.wait_for_selector("text=The trial failed")
        assert page.locator(".five .no").count() == 1


def test_kept_demo_completes_the_dead_letters_that_its_page_retries(demo, browse):
    page = browse(with_token(demo, "/q/demo/dead"))

    page.click("a:has-text('tracker returned 503')")
    page.click("button[value=try]:has-text('Retry')")

    page.wait_for_selector("h1:has-text('completed'), h3:has-text('completed')")
    assert demo.ask(f"SELECT vtq.dlq_count('demo', '{EXHAUSTED_BY_503}')") == "0"


def test_workers_and_schedules(shop, browse):
    page = browse(with_token(shop, "/workers"))
    running = shop.ask("SELECT worker_id FROM vtq.workers() ORDER BY started_at")
    assert sorted(page.locator("section.first tbody span.m").all_inner_texts()) == sorted(running.splitlines())

    page.click("text=Schedules")
    expect(page.locator("tbody tr td").first).to_have_text(shop.ask("SELECT name FROM vtq.schedule_list()"))


def test_recovery_from_an_outage(shop, browse):
    """As somebody does it who is woken, with a worker that works again."""
    page = browse(shop.link)
    assert re.fullmatch(rf"TrackerUnavailable: webhooks failed from {WHEN} to {WHEN}\. It has recovered\.", page.inner_text("h1"))
    letter = shop.ask("SELECT msg_id FROM vtq.dlq_find('webhooks', '{\"error_class\": \"TrackerUnavailable\"}') LIMIT 1")
    paths = {"now": "/", "queue": "/q/webhooks", "dead": "/q/webhooks/dead", "message": f"/q/webhooks/{letter}"}
    for name, path in paths.items():
        with browse(with_token(shop, path)) as shown:
            for theme, width in itertools.product(THEMES, WIDTHS):
                picture(on_screen(shown, width, theme), f"{name}-{width}-{theme}")

    page.click(".act >> text=Review and retry")
    wait_for_causes(page)
    assert page.inner_text("h1") == "1,284 dead letters with three causes."
    # Nobody works yet: the trial waits, and says so.
    page.click("button:has-text('Retry 5')")
    page.wait_for_selector("text=Waiting for a worker")
    with running_worker(shop, "webhooks"):
        page.wait_for_selector("text=All five completed")
        picture(page, "dead-tried-1440-light")
        page.select_option("select", "200")
        page.click("button:has-text('Retry 1,238')")
        page.wait_for_selector("text=You can undo until the countdown ends.")
        press_undo_key(page)
        page.wait_for_selector("text=Retry the remaining 1,238?")
        page.select_option("select", "10")
        expect(page.locator(".paces .cmd:visible")).to_have_text(re.compile("^vtq dlq continue webhooks --rate 10/s "))
        page.click("button:has-text('Retry 1,238')")
        wait_until("the first messages of the rest", lambda: retried(shop) > 5)
        # The replica that received the click is unknown, so each is killed in turn.
        for replica in shop.replicas:
            replica.restart()
            before = retried(shop)
            wait_until("the retry to continue", lambda: retried(shop) > before)
        page.reload()
        page.wait_for_selector("text=are back in the queue")
        for theme, width in itertools.product(reversed(THEMES), [390, 1440]):
            picture(on_screen(page, width, theme), f"dead-going-{width}-{theme}")
        page.click("button:has-text('Stop')")
        page.wait_for_selector("text=Stopped with")
        assert "stopped on request" in shop.vtq("dlq", "status", "webhooks").stdout
        for theme, width in itertools.product(reversed(THEMES), [390, 1440]):
            picture(on_screen(page, width, theme), f"dead-stopped-{width}-{theme}")
        assert shop.vtq("dlq", "continue", "webhooks", "--rate", "1000/s").returncode == 0
        page.wait_for_selector("h2:text-is('Finished: 1243 completed')")
        picture(page, "dead-done-1440-light")
    assert shop.ask("SELECT dead FROM vtq.metrics('webhooks', true)") == "41"


def retried(site):
    return int(site.ask("SELECT sent_ct FROM vtq.redrive_status('webhooks')"))


def test_rejected_action_shows_its_reason(shop, browse):
    page = browse(with_token(shop, "/q/orders").replace(HOST, "unlisted.test"), width=390, expected_status=403)

    page.click("text=Pause the queue")

    expect(page.get_by_role("alert")).to_contain_text("Origin http://unlisted.test")
    expect(page.locator("button:has-text('Pause the queue')")).to_be_enabled()
    assert shop.ask("SELECT paused_until FROM vtq.metrics('orders')") == ""
    picture(page, "rejected-390-light")


@contextlib.contextmanager
def running_worker(site, queue):
    env = {**os.environ, "DATABASE_URL": site.url}
    worker = subprocess.Popen([VTQ, "-q", "start", "--queues", f"{queue}: 20", "--pipe", HANDLER], env=env)
    try:
        yield
    finally:
        worker.terminate()
        worker.wait(60)


def test_links_and_forms_work_without_javascript(shop, browse):
    page = browse(shop.link, script=False)
    page.fill("#j", "orders")
    page.press("#j", "Enter")
    page.wait_for_url("**/q/orders")
    page.click("text=Pause the queue")
    expect(page.locator("h1")).to_have_text(re.compile("^orders is paused"))
    page.click("text=Resume the queue")
    page.wait_for_selector("text=Pause the queue")
    assert page.inner_text("h1").startswith("orders ")
    assert shop.ask("SELECT paused_until FROM vtq.metrics('orders')") == ""


def test_late_response_does_not_overwrite_the_result_of_an_action(shop, browse):
    page = browse(with_token(shop, "/q/orders"))
    before, held = page.content(), []
    page.route("**/q/orders?late", lambda route: held.append(route))
    page.evaluate("() => { window.late = look('/q/orders?late') }")

    page.click("text=Pause the queue")
    page.wait_for_selector("h1:has-text('is paused')")
    held[0].fulfill(body=before, content_type="text/html")

    assert page.evaluate("late.then(() => document.querySelector('h1').innerText)").startswith("orders is paused")
    page.click("text=Resume the queue")
    page.wait_for_selector("text=Pause the queue")


def test_keyboard_navigation(shop, browse):
    page = browse(shop.link)
    page.keyboard.press("j")
    page.keyboard.press("j")
    row = page.evaluate("document.activeElement.textContent")
    page.keyboard.press("Enter")
    page.wait_for_url(f"**/q/{row}")
    page.keyboard.press("/")
    page.keyboard.type("mailers")
    page.keyboard.press("Enter")
    page.wait_for_url("**/q/mailers")
    page.keyboard.press("h")
    page.wait_for_url(f"{shop.address}/")


def test_times_are_in_the_viewers_time_zone(shop, browse):
    page = browse(shop.link, zone="Asia/Tokyo")
    page.wait_for_selector("#clock:has-text('JST')")


@pytest.mark.parametrize(
    "path",
    ["/", "/q/webhooks", "/q/webhooks/dead", "/q/webhooks/letters", "/search", "/workers", "/schedules", "/batches", "/q/typo"],
)
def test_page_is_accessible(shop, browse, path):
    page = browse(with_token(shop, path), expected_status=404 if "typo" in path else None)
    for width, theme in [(390, "dark"), (1440, "light")]:
        check_accessibility(on_screen(page, width, theme))
    assert page.locator("h1").count() == 1
    for width in (*WIDTHS, 320):
        on_screen(page, width)
        assert page.evaluate("document.documentElement.scrollWidth") <= width, f"{path} scrolls sideways at {width}"
