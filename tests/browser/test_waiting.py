"""Five incidents in which jobs wait. From the overview, each cause is named within two clicks."""

from collections.abc import Callable, Iterator

import pytest
from conftest import Site, review, serve
from playwright.sync_api import Page, expect
from test_work import visit

Browse = Callable[..., Page]


@pytest.fixture(scope="module")
def site(database: Callable[..., str]) -> Iterator[Site]:
    with serve(database("waiting", "waiting.sql")) as served:
        yield served


def test_starved_tenant_and_blocked_schedule_are_named_on_the_overview(site: Site, browse: Browse) -> None:
    page = visit(site, browse, "/")

    expect(page.locator("h1")).to_contain_text("mail has been falling behind")
    expect(page.locator("#findings li", has_text="1 per 1 h (key_rate)")).to_contain_text("Key: acme")
    expect(page.locator("#findings li", has_text="schedule inventory")).to_contain_text("33 runs in a row, because sync/1")
    review(page, "waiting-overview")
    page.click("text=View waiting jobs")
    expect(page.locator("#waiting tr", has_text="behind its key")).to_contain_text("298")
    review(page, "waiting-tenant")
    page.click("text=View keys in use")
    expect(page.locator("#keys")).to_contain_text("acme")
    review(page, "waiting-keys")


def test_approval_is_counted_listed_and_answered(site: Site, browse: Browse) -> None:
    page = visit(site, browse, "/")

    page.click("#queues a:text-is('orders')")
    expect(page.locator("#waiting tr", has_text="manager-ok")).to_contain_text("122")
    review(page, "waiting-queue")
    page.click("#waiting a:has-text('manager-ok')")
    expect(page.locator("#total h2")).to_have_text("122 messages")
    review(page, "waiting-list")
    page.click("text=orders/122")
    review(page, "waiting-approval")
    page.fill("[name=value]", '{"by": "ann"}')
    page.click("button:has-text('Send the signal')")

    expect(page.locator("h1")).to_have_text("orders/122 is ready.")
    assert site.ask("SELECT value FROM vtq.steps('orders', 122)") == '{"by": "ann"}'


def test_order_is_found_and_its_dead_grandchild_is_retried(site: Site, browse: Browse) -> None:
    page = visit(site, browse, "/")

    page.fill("#j", "4711")
    page.press("#j", "Enter")
    expect(page.locator("tbody tr")).to_contain_text(["dead-lettered"])
    review(page, "waiting-search")
    page.click("tbody a")
    expect(page.locator(".lead")).to_contain_text("It is blocked by labels/1, which is dead-lettered.")
    expect(page.locator("#family li")).to_have_count(4)
    expect(page.locator("#family li", has_text="labels/1")).to_contain_text("PrinterOffline")
    review(page, "waiting-family")
    page.click("button:text-is('Retry 3 dead letters of this family')")

    expect(page.locator("h1")).to_have_text("fulfil/1 is ready.")
    assert site.ask("SELECT sum(dead) FROM vtq.metrics_all(true)") == "0"
