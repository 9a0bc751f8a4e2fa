"""Searching, bulk operations, schedules, secrets and batches, as an operator uses them."""

import os
import subprocess

import pytest
from conftest import VTQ, press_undo_key, review, serve_replicas
from playwright.sync_api import expect

CONTENTS = " UNION ALL ".join(
    f"SELECT '{table}', message, count(*) FROM vtq.{table} GROUP BY message"
    for table in ["orders", "orders_dlq", "mailers", "mailers_dlq", "quarantine"]
)


@pytest.fixture(scope="module")
def work(database):
    with serve_replicas(database("work", "work.sql")) as site:
        yield site


def visit(site, browse, path, **options):
    return browse(f"{site.address}{path}{'&' if '?' in path else '?'}{site.link.split('?')[1]}", **options)


def contents(site):
    return site.ask(f"{CONTENTS} ORDER BY 1, 2")


def test_queue_list_is_filtered_and_sorted(work, browse):
    page = visit(work, browse, "/")
    names = page.locator("#queues tbody a")
    review(page, "overview")

    page.click("th >> text=Delayed")
    expect(names.first).to_have_text("mailers")
    page.select_option("[name=show]", "dead")
    page.fill("[name=name]", "or")
    page.press("[name=name]", "Enter")
    expect(names).to_have_text(["orders"])


def test_selected_dead_letters_are_retried_and_restored(work, browse):
    before = contents(work)
    page = visit(work, browse, "/")
    page.click("nav >> text=Search")
    page.select_option("[name=state]", "dead")
    page.click("button:text-is('Search')")
    expect(page.locator("tbody tr")).to_have_count(13)

    page.check("[value='orders/1']")
    page.check("[value='mailers/5']")
    page.click("button:text-is('Retry')")

    expect(page.locator("#notice")).to_contain_text("2 dead letters retried.")
    assert work.ask("SELECT sum(dead) FROM vtq.metrics_all(true)") == "11"
    assert page.locator("[name=row]:checked").count() == 0
    page.check("[value='orders/2']")
    review(page, "search")
    page.click("button:text-is('Undo')")
    expect(page.locator("#notice")).to_contain_text("2 dead letters restored.")
    assert contents(work) == before


def test_one_page_is_selected_and_moved(work, browse):
    page = visit(work, browse, "/q/mailers/messages")
    page.click("text=Select this page")
    page.select_option("select[name=to]", "quarantine")
    page.click("button:text-is('Move')")

    expect(page.locator("tbody tr")).to_have_count(10)
    assert work.ask("SELECT count(*) FROM vtq.quarantine") == "50"
    press_undo_key(page)
    expect(page.locator("#notice")).to_contain_text("50 messages restored.")


@pytest.mark.parametrize(
    ("path", "button"),
    [
        ("/q/mailers/messages", "Cancel"),
        ("/search?state=delayed,retrying&message={%22customer%22:2}", "Move"),
        ("/search?state=dead", "Purge"),
        ("/search?state=dead&error=%3Cann@&header=vtq_kind:%20receipt&newer_than=1%20h", "Retry"),
    ],
)
def test_command_for_all_matches_does_what_the_button_does(work, browse, path, button):
    before = contents(work)
    page = visit(work, browse, path, script=False)
    page.check("[name=scope][value=all]")
    page.select_option("select[name=to]", "quarantine")
    page.click(f"button:text-is('{button}')")
    page.wait_for_selector("#confirm")
    command = page.inner_text(".term .cmd")
    page.click("#confirm button")
    page.wait_for_selector("#undo")
    by_button = contents(work)
    page.click("#undo button")
    page.wait_for_selector("#notice:has-text('restored')")
    assert by_button != before == contents(work)

    began = work.ask("SELECT (extract(epoch FROM now()) * 1e6)::bigint")
    env = {**os.environ, "DATABASE_URL": work.url}
    subprocess.run(["bash", "-ec", f'vtq() {{ "$0" "$@"; }}; {command}', VTQ], env=env, check=True)

    assert contents(work) == by_button
    work.ask(f"SELECT vtq.undo(q, a.act) FROM unnest('{{orders,mailers}}'::text[]) AS q, vtq.acts(q) AS a WHERE a.act > {began}")
    assert contents(work) == before


@pytest.mark.parametrize("path", ["/q/mailers/messages", "/search?state=delayed"])
def test_all_matches_uses_a_filter_that_is_typed_without_a_search(work, browse, path):
    page = visit(work, browse, path)
    page.click("text=More filters")
    page.fill("[name=message]", '{"customer": 2}')
    page.check("[name=scope][value=all]")

    page.click("button:text-is('Cancel')")

    expect(page.locator("#confirm button")).to_be_visible()
    assert page.inner_text("h1") == "Cancel 9 messages?"
    assert '{"customer": 2}' in page.inner_text(".facts")


def test_confirmation_says_if_no_filter_applies(work, browse):
    page = visit(work, browse, "/q/mailers/messages", script=False)
    page.click("text=More filters")
    page.fill("[name=message]", '{"customer": 2}')
    page.check("[name=scope][value=all]")

    page.click("button:text-is('Cancel')")

    assert "None, so every message matches" in page.inner_text("main:has(#confirm) .facts")


def test_back_button_leaves_the_confirmation(work, browse):
    page = visit(work, browse, "/search?state=retrying,delayed&min_attempts=1")
    review(page, "messages")
    page.check("[name=scope][value=all]")
    page.click("button:text-is('Cancel')")
    expect(page.locator("h1")).to_have_text("Cancel 3 messages?")
    review(page, "confirm")

    page.go_back()

    expect(page.locator("[name=row]")).to_have_count(3)


def test_secret_is_masked_until_it_is_revealed(work, browse):
    page = visit(work, browse, "/q/orders/3")
    page.click("text=Show the payload")
    expect(page.locator("pre").first).to_contain_text('"password": "[masked]"')
    assert "hunter2" not in page.content()
    review(page, "payload")

    page.click("text=Reveal them")

    expect(page.locator("pre").first).to_contain_text("hunter2")


def test_schedule_is_paused_run_and_resumed(work, browse):
    state = "SELECT state FROM vtq.schedule_list() WHERE name = 'digest'"
    page = visit(work, browse, "/schedules")

    page.get_by_label("Pause: digest").click()
    expect(page.get_by_label("Resume: digest")).to_be_enabled()
    assert work.ask(state) == "paused"
    review(page, "schedules")
    page.get_by_label("Run now: digest").click()
    expect(page.locator("h1")).to_have_text("digest is paused. Run it once anyway?")
    assert work.ask("SELECT count(*) FROM vtq.schedule_runs('digest')") == "0"
    page.get_by_label("Run once: digest").click()
    message = page.inner_text("#notice a")
    assert work.ask(f"SELECT message FROM vtq.show('mailers', {message.split('/')[1]})") == '"digest"'
    review(page, "schedule")
    page.get_by_label("Resume: digest").click()
    expect(page.get_by_label("Pause: digest")).to_be_enabled()
    assert work.ask(state) != "paused"


def test_batch_shows_its_progress_and_leads_to_its_dead_letters(work, browse):
    work.ask("""SELECT vtq.create_queue('thumbnails', '{"max_attempts": 1}')""")
    work.ask("""SELECT vtq.fan_out('thumbnails', ARRAY(SELECT to_jsonb(n) FROM generate_series(1, 40) AS n), name => 'album 7',
        on_success => '{"queue": "reports", "message": {"album": 7}}')""")
    ack = "SELECT vtq.ack('thumbnails', array_agg(msg_id), array_agg(read_ct)) FROM vtq.read('thumbnails', qty => 12)"
    work.ask(ack)
    work.ask("""SELECT vtq.fail('thumbnails', msg_id, read_ct, '"not an image"') FROM vtq.read('thumbnails', qty => 3)""")
    page = visit(work, browse, "/batches")
    review(page, "batches")

    page.click("tbody a")
    expect(page.locator("h1")).to_contain_text("12 of 40 messages succeeded")
    work.ask(ack)
    expect(page.locator("h1")).to_contain_text("24 of 40 messages succeeded")
    review(page, "batch")
    page.click("text=View 3 dead letters")

    expect(page.locator("tbody tr")).to_have_count(3)
    page.go_back()
    page.click("#cancel summary")
    review(page, "batch-cancel")
    page.click("#cancel button")
    expect(page.locator("#notice")).to_have_text("13 messages removed.")


def test_running_job_shows_its_progress_and_then_its_result(work, browse):
    work.ask("SELECT vtq.create_queue('videos')")
    work.ask("SELECT vtq.request_result('videos', vtq.send('videos', '7'))")
    work.ask("SELECT vtq.report_progress('videos', msg_id, read_ct, 40, 'Encoding 720p') FROM vtq.read('videos', '1 h')")
    page = visit(work, browse, "/q/videos/1")
    expect(page.locator("#progress")).to_contain_text("40% Encoding 720p")
    review(page, "progress")

    work.ask("""SELECT vtq.ack_with_result('videos', 1, 1, '{"file": "7.mp4"}')""")
    page.click("text=Show the result")

    expect(page.locator("pre").first).to_contain_text("7.mp4")


def test_waiting_job_shows_its_steps_and_is_retried_from_the_start(work, browse):
    work.ask("SELECT vtq.create_queue('fulfil'), vtq.send('fulfil', '7')")
    work.ask("""SELECT vtq.read('fulfil'); SELECT vtq.step_save('fulfil', 1, 1, 'charge', '{"id": "pay-7"}');
        SELECT vtq.step_start('fulfil', 1, 1, 'labels', '[{"queue": "reports", "payload": 1}]');
        SELECT vtq.step_save('fulfil', 1, 1, repeat('long', 50)); SELECT vtq.suspend('fulfil', 1, 1, 'approved', timeout => '2 days')""")
    page = visit(work, browse, "/q/fulfil/1")
    expect(page.locator("h1")).to_have_text("fulfil/1 is waiting for a signal.")
    expect(page.locator("#steps a")).to_contain_text("batch")
    review(page, "steps")

    work.ask("""SELECT vtq.run_now('fulfil', 1); SELECT vtq.read('fulfil');
        SELECT vtq.step_give_up('fulfil', 1, 2, 'approved', '{"class": "StepTimeout", "message": "it timed out"}')""")
    expect(page.locator("h1")).to_contain_text("dead-lettered")
    review(page, "steps-dead")
    page.select_option("[name=step]", "approved")
    page.click("button >> text=Retry from this step")
    expect(page.locator("#repeated tbody tr")).to_have_count(1)
    page.click("text=Back to the job")
    page.click("a >> text=Retry from the start")
    expect(page.locator("#repeated")).to_contain_text("charge")
    review(page, "steps-repeated")
    page.click("button >> text=Retry and repeat 4 steps")

    expect(page.locator("h1")).to_have_text("fulfil/1 is ready.")
    expect(page.locator("#steps")).to_have_count(0)
