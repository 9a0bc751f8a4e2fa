"""A paced retry through two servers behind nginx, which sends each request to the other one."""

from collections.abc import Callable

from conftest import review, serve_replicas
from playwright.sync_api import Page, expect
from test_page import running_worker
from test_work import visit

# The worker completes pushes, and rejects the two stars at the end.
DEAD_LETTERS = """
SELECT vtq.create_queue('hooks', '{"max_attempts": 1}');
SELECT vtq.send('hooks', jsonb_build_object('event', CASE WHEN n > 58 THEN 'star' ELSE 'push' END)) FROM generate_series(1, 60) AS n;
SELECT vtq.fail('hooks', msg_id, read_ct, '{"class": "TrackerUnavailable", "message": "tracker returned 503"}')
FROM vtq.read('hooks', qty => 60)
"""


def test_page_and_command_agree_on_each_state_of_a_retry(database: Callable[..., str], browse: Callable[..., Page]) -> None:
    with serve_replicas(database("replicas")) as site:
        site.ask(DEAD_LETTERS)
        page = visit(site, browse, "/q/hooks/dead")

        def reach(state: str) -> None:
            expect(page.locator("#retry")).to_have_text(state.capitalize())
            assert f"  {state}  " in site.vtq("dlq", "status", "hooks").stdout
            # Each server renders one of two consecutive pages.
            for _ in site.replicas:
                page.reload()
                expect(page.locator("#retry")).to_have_text(state.capitalize())

        page.get_by_role("button", name="Retry 5").click()
        reach("trial running")
        with running_worker(site, "hooks"):
            reach("trial succeeded")
        with page.expect_response(lambda response: response.request.method == "POST"):
            page.get_by_role("button", name="Retry 55").click()
        site.ask("UPDATE vtq._paced_redrive SET starts_at = now() + interval '1 h'")
        reach("waiting to start")
        site.ask("UPDATE vtq._paced_redrive SET starts_at = now()")
        reach("running")
        with running_worker(site, "hooks"):
            reach("finished: 58 completed, 2 failed again")

        expect(page.locator(".box.alone")).to_contain_text("is a dead letter again with a different error")
        expect(page.locator(".cause h2")).to_have_text(["TrackerRejected: HTTP 422"])
        review(page, "retry-partly-failed")
        page.close()
