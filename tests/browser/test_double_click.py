"""A double click or a double tap acts once. The page's clock is stopped, so the machine's speed does not matter."""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import pytest
from conftest import PHONE, Site, serve, wait_until
from playwright.sync_api import Page, expect
from test_work import visit

Browse = Callable[..., Page]

SUBMIT_BUTTONS = "main form[method=post] button:not([type=button], [hidden])"
CHANGES = "SELECT count(*) FROM vtq._audit WHERE action NOT LIKE 'view%'"
COMPLETE_TRIAL = """
DO $$ BEGIN
    FOR n IN 1..6 LOOP
        PERFORM vtq.ack_one('causes', msg_id, read_ct) FROM vtq.read('causes');
        PERFORM vtq.redrive_step('causes');
    END LOOP;
    PERFORM vtq.redrive_step('causes');
END $$
"""
FAIL_TRIAL = """
SELECT vtq.redrive_start('causes', jsonb_build_object('cause', cause), 1), vtq.redrive_step('causes') FROM vtq.dlq_causes('causes');
SELECT vtq.fail('causes', msg_id, read_ct, '{"class": "GatewayTimeout", "message": "the bank did not respond within 30 s"}')
FROM vtq.read('causes');
SELECT vtq.redrive_step('causes')
"""


@dataclass
class Button:
    """A button, and what must happen before it can be clicked."""

    label: str
    # None stays on the result of the previous button.
    path: str | None
    sql: str | None = None
    prepare: Callable[[Page], object] = lambda page: None


def select(row: str) -> Callable[[Page], None]:
    def prepare(page: Page) -> None:
        page.check(f"[name=row][value='{row}']")
        page.select_option("select[name=to]", "other")

    return prepare


def confirm_purge(page: Page) -> None:
    page.click("text=Purge instead")
    page.fill("[name=number]", page.inner_text(".purge b"))


BUTTONS = [
    Button("Pause the queue", "/q/jobs"),
    Button("Resume the queue", None),
    Button("Resume", "/schedules", "SELECT vtq.schedule_pause('digest')"),
    Button("Run now", None),
    Button("Pause", None),
    Button("Run once", "/schedules?name=digest&confirm=run"),
    Button("End the sleep", "/q/jobs/1"),
    Button("Interrupt and run again", "/q/jobs/2"),
    Button("Send again", "/q/jobs/3"),
    Button("Send the signal “approved”", "/q/jobs/4"),
    Button("Run now", "/q/jobs/5"),
    Button("Cancel message", "/q/jobs/6"),
    Button("Undo", None),
    Button("Retry", "/q/dead/1"),
    Button("Purge", "/q/dead/2"),
    Button("Undo", None),
    Button("Retry and repeat 1 step", "/q/dead/3/restart"),
    Button("Retry 2 dead letters of this family", "/q/family/1"),
    Button("Retry", "/q/dead/letters", prepare=select("dead/4")),
    Button("Purge", None, prepare=select("dead/5")),
    Button("Undo", None),
    Button("Cancel", "/q/bulk/messages", prepare=select("bulk/1")),
    Button("Move", None, prepare=select("bulk/2")),
    Button("Retry now", None, prepare=select("bulk/3")),
    Button("Cancel 3 messages", "/q/bulk/bulk?do=remove"),
    Button("Retry 5", "/q/causes/dead"),
    Button("Retry 3", "/q/causes/dead", COMPLETE_TRIAL),
    Button("Undo", None),
    Button("Try again", "/q/causes/dead", FAIL_TRIAL),
    Button("Stop", None),
    Button("Purge", None, prepare=confirm_purge),
    Button("Cancel batch 2", "/batches/2", prepare=lambda page: page.click("#cancel summary")),
]


@pytest.fixture
def site(database: Callable[..., str], request: pytest.FixtureRequest) -> Iterator[Site]:
    with serve(database(request.node.name[:40], "buttons.sql")) as served:
        yield served


def stop_clock(page: Page) -> list[str]:
    """Stops the page's timers, and returns a list that collects the addresses of its submissions."""
    posts: list[str] = []
    page.on("request", lambda request: posts.append(request.url) if request.method == "POST" else None)
    page.clock.install(time=0)
    page.clock.pause_at(3600)
    return posts


def wait_for_result(page: Page) -> None:
    wait_until("the result of the action", lambda: page.evaluate("!asking"))


def open_complete_page(page: Page, address: str) -> None:
    """Reloads a page until it has buttons, because it does not refresh itself."""
    wait_until(address, lambda: page.goto(address) and page.locator(SUBMIT_BUTTONS).count() > 0)


def without_numbers(label: str) -> str:
    return re.sub(r"\d+", "N", label)


def test_double_click_on_every_button_makes_one_change(site: Site, browse: Browse) -> None:
    page = visit(site, browse, "/")
    posts, seen = stop_clock(page), set()

    for button in BUTTONS:
        if button.sql:
            site.ask(button.sql)
        if button.path:
            open_complete_page(page, site.address + button.path)
        button.prepare(page)
        buttons = page.locator(SUBMIT_BUTTONS)
        seen.update(map(without_numbers, buttons.all_text_contents()))
        changes = int(site.ask(CHANGES))
        posts.clear()

        buttons.filter(has_text=re.compile(f"^{button.label}$")).first.dblclick()
        wait_for_result(page)
        # A slower second click arrives after the result, and may hit any button of it.
        page.clock.run_for(250)
        if buttons.filter(visible=True).count() > 0:
            buttons.filter(visible=True).first.click(force=True)
            buttons.filter(visible=True).first.press("Enter")
        wait_for_result(page)

        assert (len(posts), int(site.ask(CHANGES)) - changes) == (1, 1), f"{button.label}: {posts}"
        assert page.locator("#failure").count() == 0, button.label
        page.clock.run_for(250)

    assert seen == {without_numbers(button.label) for button in BUTTONS}
    assert site.ask("SELECT count(*) FROM vtq.schedule_runs('digest')") == "2"


def test_second_tap_does_not_hit_the_button_that_replaces_the_first(site: Site, browse: Browse) -> None:
    page = visit(site, browse, "/", **PHONE)
    posts = stop_clock(page)
    page.goto(f"{site.address}/q/jobs/1")
    box = page.get_by_role("button", name="End the sleep").bounding_box()
    assert box

    page.touchscreen.tap(box["x"] + box["width"] / 2, box["y"] + box["height"] / 2)
    expect(page.locator("h1")).to_have_text("jobs/1 is ready.")
    page.clock.run_for(250)
    page.get_by_role("button", name="Cancel message").tap(force=True)
    wait_for_result(page)

    assert (len(posts), site.ask("SELECT count(*) FROM vtq.jobs WHERE msg_id = 1")) == (1, "1")
    page.clock.run_for(250)
    page.get_by_role("button", name="Cancel message").tap()
    expect(page.locator("#notice")).to_contain_text("1 message cancelled.")


def test_tap_after_a_link_does_not_confirm_its_question(site: Site, browse: Browse) -> None:
    page = visit(site, browse, "/q/dead/3", **PHONE)
    posts = stop_clock(page)

    page.get_by_role("link", name="Retry from the start").tap()
    page.wait_for_url("**/restart")
    page.clock.run_for(250)
    page.get_by_role("button", name="Retry and repeat 1 step").tap(force=True)
    wait_for_result(page)

    assert (posts, site.ask("SELECT count(*) FROM vtq.dead_dlq")) == ([], "8")
