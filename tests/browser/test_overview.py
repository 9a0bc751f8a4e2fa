"""The overview of a busy system and of an incident. `overview-busy.png` is the README's picture."""

import contextlib
from collections.abc import Callable, Iterator
from urllib.parse import urljoin

import pytest
from conftest import Site, on_screen, picture, review, serve
from playwright.sync_api import Page, expect

Browse = Callable[..., Page]

# A queue is failing, another has lost its worker, and nothing runs a schedule.
THREE_PROBLEMS = """
SELECT vtq.create_queue('payments');
UPDATE vtq._worker SET queues = queues || '{payments}' WHERE host = 'orders';
SELECT vtq.send('payments', to_jsonb(n), max_attempts => 1 + n % 3) FROM generate_series(1, 900) AS n;
SELECT vtq.fail('payments', msg_id, read_ct, '{"class": "GatewayUnavailable", "message": "the bank returned 503"}', '1 h')
FROM vtq.read('payments', qty => 900);
UPDATE vtq.payments_attempts SET ended_at = ended_at - msg_id % 4 * interval '1 min';
DELETE FROM vtq._worker WHERE host = 'reports';
SELECT vtq.send('reports', '1');
SELECT vtq.schedule_add('digest', '0 6 * * *', 'mailers', '1');
UPDATE vtq._schedule SET added_at = now() - interval '1 day', due_at = now() - interval '1 h';
"""
LONG_SCHEDULES = """
SELECT vtq.create_queue(repeat('q', 40));
SELECT vtq.schedule_add('billing.send_monthly_invoices', '30 2 1 * *', 'mailers', '1', timezone => 'America/Los_Angeles');
SELECT vtq.schedule_add(repeat('x', 100), '0,5,10,15,20,25,30,35 8-18 * * 1-5', repeat('q', 40), '1');
UPDATE vtq._schedule SET next_at = now() - interval '19 min', last_tick_at = now() - interval '1 day', skipped_ct = 14;
SELECT vtq.schedule_pause(repeat('x', 100), 'the accounting system is being migrated until the end of the quarter');
"""
MORE_PROBLEMS = "SELECT vtq.create_queue('tenant_' || n), vtq.send('tenant_' || n, '1') FROM generate_series(1, 9) AS n"


@pytest.fixture(scope="module")
def busy(database: Callable[..., str]) -> Site:
    """The database that each test copies."""
    return Site("", database("busy", "busy.sql"))


@contextlib.contextmanager
def overview(busy: Site, browse: Browse, database: str, change: str) -> Iterator[Page]:
    """Opens the overview of a changed copy on a laptop."""
    busy.ask(f"CREATE DATABASE {database} TEMPLATE busy")
    url = f"{busy.url.rsplit('/', 1)[0]}/{database}"
    Site("", url).ask(change)
    with serve(url) as site, browse(site.link) as page:
        page.set_viewport_size({"width": 1280, "height": 800})
        yield page


def test_busy_system_shows_its_completed_jobs(busy: Site, browse: Browse) -> None:
    with overview(busy, browse, "store", "") as page:
        picture(page, "overview-busy", full_page=False)

        expect(page.locator("h1")).to_have_text("No queue needs attention.")
        since, minutes, total = page.locator(".chart").evaluate(
            "chart => [chart.dataset.from, chart.dataset.minutes, document.querySelector('#totals dd').innerText]"
        )
        done = int(busy.ask(f"SELECT sum(done_ct) FROM vtq._figure WHERE minutes = 1 AND began_at >= to_timestamp({since})"))
        assert total == f"{done:,}"
        assert sum(int(minute.split(",")[2]) for minute in minutes.split()) == done
        page.click("th >> text=Completed")
        expect(page.locator("#queues tbody a").first).to_have_text("mailers")
        for width in (320, 768):
            assert on_screen(page, width).evaluate("document.documentElement.scrollWidth") <= width


def test_first_queues_are_visible_below_three_problems(busy: Site, browse: Browse) -> None:
    with overview(busy, browse, "three_problems", THREE_PROBLEMS) as page:
        picture(page, "overview-incident", full_page=False)

        for problem in ("payments", "reports", "digest"):
            expect(page.locator("h1, #findings li", has_text=problem).first).to_be_in_viewport(ratio=1)
        expect(page.locator("#queues tbody tr").nth(2)).to_be_in_viewport(ratio=1)
        assert page.locator("#findings li").evaluate_all("lines => lines.every(line => line.offsetHeight < 45)")
        review(page, "overview-incident")

        schedule = page.locator("#findings li", has_text="digest")
        expect(schedule.locator(".cmd")).to_be_hidden()
        expect(page.locator(".lead")).to_be_hidden()
        schedule.locator("summary").click()
        page.click("#advice summary")
        page.evaluate("look()")
        expect(schedule.locator(".cmd")).to_be_visible()
        expect(page.locator(".lead")).to_be_visible()
        picture(page, "overview-unfolded", full_page=False)


def test_chart_labels_do_not_collide_on_a_phone(busy: Site, browse: Browse) -> None:
    # Times before midnight have their weekday, and are the longest labels.
    gaps = """axes => axes.flatMap(axis => {
        const labels = [...axis.children]
        labels.forEach(label => label.textContent = label.textContent.replace(/.*:.*/, 'Wed 23:50'))
        const boxes = labels.map(label => label.getBoundingClientRect()).filter(box => box.width)
        return boxes.slice(1).map((box, index) => box.left - boxes[index].right)
    })"""
    with overview(busy, browse, "labels", "") as page:
        for name, address in [("overview", page.url), ("queue", urljoin(page.url, "/q/mailers"))]:
            on_screen(page, 360).goto(address)
            page.wait_for_selector(".times")
            assert min(page.locator(".times").evaluate_all(gaps)) > 2
            picture(page, f"labels-{name}")


def test_names_of_schedules_stay_on_one_line(busy: Site, browse: Browse) -> None:
    with overview(busy, browse, "long_names", LONG_SCHEDULES) as page:
        page.goto(urljoin(page.url, "/schedules"))

        for name in ("billing.send_monthly_invoices", "mailers"):
            assert page.locator(f"td a:text-is('{name}')").first.evaluate("link => link.offsetHeight") < 30
        for width in (320, 768, 1100, 1280):
            picture(on_screen(page, width), f"schedules-long-{width}")
            assert page.evaluate("document.documentElement.scrollWidth") <= width


def test_further_problems_are_folded(busy: Site, browse: Browse) -> None:
    with overview(busy, browse, "many_problems", THREE_PROBLEMS + MORE_PROBLEMS) as page:
        expect(page.locator("#queues tbody tr").first).to_be_in_viewport(ratio=1)

        page.click("#more-findings > summary")

        expect(page.locator("#findings li", has_text="tenant_9")).to_be_visible()
