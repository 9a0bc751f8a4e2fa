"""The page shows what psql shows, and does what its buttons say."""

import contextlib
import itertools
import os
import re
import subprocess

import pytest
from playwright.sync_api import expect

from conftest import VTQ, check_accessibility, on_screen, picture, wait_until
from proxy import HOST

expect.set_options(timeout=30_000)

WIDTHS = [1440, 900, 390]
THEMES = ["light", "dark"]
# What was before midnight has its weekday.
WHEN = r"(?:[A-Z][a-z]{2} )?\d\d:\d\d"
# A crash in the demo can interrupt another message's last attempt. That dead letter keeps the error class, but has another cause.
EXHAUSTED_BY_503 = '{"error_class": "TrackerUnavailable", "reason": "attempts_exhausted"}'


def number(text):
    return int(re.sub(r"[^0-9]", "", text) or 0)


def with_token(site, path):
    return f"{site.address}{path}{'&' if '?' in path else '?'}{site.link.split('?')[1]}"


def wait_for_causes(page):
    """Where grouping takes over half a second, the page comes without them at first."""
    page.wait_for_selector(".causes")


def test_overview_shows_the_counts_of_the_database(demo, browse):
    page = browse(demo.link)

    assert "demo" in page.inner_text("h1")
    cells = [number(cell) for cell in page.locator("#queues tbody tr td.n").all_inner_texts()[:6]]
    shown = demo.ask("SELECT ready, in_flight, waiting, delayed, retrying, dead FROM vtq.metrics('demo', true)")
    assert cells == [int(part) for part in shown.split("|")]
    # The page refreshes itself, so the chart and the text are read in one step.
    minutes, bracket, lead = page.evaluate("""() => [
        document.querySelector(".chart").dataset.minutes,
        ["x1", "x2"].map((end) => parseFloat(document.querySelector(".chart .mark line").getAttribute(end))),
        document.querySelector(".lead").textContent,
    ]""")
    failed = demo.ask("SELECT sum(retried), sum(died) FROM vtq.failures()").split("|")
    drawn = [minute.split(",") for minute in minutes.split()]
    assert [sum(int(minute[part]) for minute in drawn) for part in (0, 1)] == [int(part) for part in failed]
    # The demo may cross into another minute. With only a few failures, that minute is not part of the outage.
    first, end = (round(percent * len(drawn) / 100) for percent in bracket)
    died = sum(int(minute[1]) for minute in drawn[first:end])
    assert re.search(rf"\b{died} messages (were )?dead-lettered", lead)


def test_queue_page_shows_its_workers_and_settings(demo, browse):
    page = browse(with_token(demo, "/q/demo"))

    assert page.inner_text(".node.dead dd") == demo.ask("SELECT dead FROM vtq.metrics('demo')")
    # The page caches its list for up to a minute.
    for _ in range(120):
        # Those that the demo has killed count as running until they have been silent for two minutes.
        running = sorted(demo.ask("SELECT worker_id FROM vtq.workers() WHERE heartbeat_age < '2 min'").splitlines())
        shown = sorted(page.locator("#workers tbody span.m").all_inner_texts())
        if shown == running:
            break
        page.wait_for_timeout(1000)
        page.reload()
    assert running
    assert shown == running
    assert page.inner_text("#settings dt:text-is('max_attempts') + dd") == "4"
    assert page.locator(".facts dt").count() >= 4


def test_causes_match_the_database(demo, browse):
    page = browse(with_token(demo, "/q/demo/dead"))
    wait_for_causes(page)

    causes = demo.ask(
        "SELECT letter_ct, coalesce(error_class || ': ' || error_message, 'The worker crashed') FROM vtq.dlq_causes('demo')"
    )
    shown = zip(page.locator(".ct").all_inner_texts(), page.locator(".cause h2").all_inner_texts())
    assert sorted(f"{ct}|{name}" for ct, name in shown) == sorted(causes.splitlines())


def test_message_page_shows_the_history_and_the_payload_on_request(demo, browse):
    letter = demo.ask(f"SELECT msg_id FROM vtq.dlq_find('demo', '{EXHAUSTED_BY_503}') LIMIT 1")
    page = browse(with_token(demo, f"/q/demo/{letter}"))

    assert re.fullmatch(rf"TrackerUnavailable: demo/{letter} was dead-lettered at {WHEN}, after four attempts\.", page.inner_text("h1"))
    tries = int(demo.ask(f"SELECT count(*) FROM vtq.attempts('demo', {letter})"))
    assert page.locator(".log li:has-text('Delivery')").count() == tries
    assert page.locator(".tick").count() == tries
    event = demo.ask(f"SELECT message ->> 'event' FROM vtq.show('demo', {letter})")
    assert f'"event": "{event}"' not in page.content()
    page.click("text=Show the payload")
    expect(page.locator("#contents pre").first).to_contain_text(f'"event": "{event}"')


def test_retry_tests_five_dead_letters_first(demo, browse):
    """The demo's tracker is back, and its worker goes on: what died of 503 is done, what was refused is refused again."""
    dead = int(demo.ask(f"SELECT vtq.dlq_count('demo', '{EXHAUSTED_BY_503}')"))
    page = browse(with_token(demo, "/q/demo/dead"))
    page.click("a:has-text('tracker returned 503')")
    page.click("button[value=try]:has-text('Retry')")
    page.wait_for_selector("h1:has-text('completed'), h3:has-text('completed')", timeout=30_000)
    assert int(demo.ask(f"SELECT vtq.dlq_count('demo', '{EXHAUSTED_BY_503}')")) == max(0, dead - 5)

    page.click("a:has-text('HTTP 422')")
    page.click("button[value=try]:has-text('Retry')")
    page.wait_for_selector("text=The test failed", timeout=30_000)
    assert page.locator(".five .no").count() == 1


def test_workers_and_schedules(shop, browse):
    page = browse(with_token(shop, "/workers"))
    running = shop.ask("SELECT worker_id FROM vtq.workers() ORDER BY started_at")
    assert sorted(page.locator("section.first tbody span.m").all_inner_texts()) == sorted(running.splitlines())

    page.click("text=Schedules")
    expect(page.locator("tbody tr td").first).to_have_text(shop.ask("SELECT name FROM vtq.schedule_list()"))


def test_recovery_from_an_outage(shop, browse):
    """As somebody does it who is woken, with a worker that works again."""
    # "It has recovered" goes by what was done in the last minute: no long test may come between `shop` and this one.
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
    with running_worker(shop):
        page.wait_for_selector("text=All five completed", timeout=30_000)
        picture(page, "dead-tried-1440-light")
        page.select_option("select", "200")
        page.click("button:has-text('Retry 1,238')")
        page.wait_for_selector("text=You can undo until the countdown ends.")
        page.keyboard.press("u")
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
        page.wait_for_selector("text=are back in the queue", timeout=30_000)
        for theme, width in itertools.product(reversed(THEMES), [390, 1440]):
            picture(on_screen(page, width, theme), f"dead-going-{width}-{theme}")
        page.click("button:has-text('Stop')")
        page.wait_for_selector("text=Stopped with")
        assert "stopped on request" in shop.vtq("dlq", "status", "webhooks").stdout
        for theme, width in itertools.product(reversed(THEMES), [390, 1440]):
            picture(on_screen(page, width, theme), f"dead-stopped-{width}-{theme}")
        assert shop.vtq("dlq", "continue", "webhooks", "--rate", "1000/s").returncode == 0
        page.wait_for_selector("h3:has-text('1,243 messages completed')", timeout=60_000)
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
def running_worker(site):
    handler = """while read -r _; do echo '{"outcome": "done"}'; done"""
    env = {**os.environ, "DATABASE_URL": site.url}
    worker = subprocess.Popen([VTQ, "-q", "start", "--queues", "webhooks: 20", "--pipe", handler], env=env)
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
