"""A duration can be text, with the grammar of the database and of the other libraries."""

import json
import random
from pathlib import Path

import pytest
from conftest import rows

import vtq
from vtq import testing

CASES = json.loads((Path(__file__).parents[3] / "tests/durations/cases.json").read_text())
NUMBERS = ["1", "30", "05", "1.5", ".5", "0"]
PIECES = [*NUMBERS, *NUMBERS, *"  :smMhHdyPTW-+,.é\n", ":00:00", "min", "Hours", "mon", "ms", "PT", "2d", "3M", "e3"]
SEED = 76


def seconds(text):
    try:
        return vtq.Defer(text).delay
    except TypeError:
        return None


def test_each_form_has_its_length():
    assert {text: seconds(text) for text in CASES["valid"]} == pytest.approx(CASES["valid"], rel=1e-12)


@pytest.mark.parametrize(("group", "rule"), [("invalid", "write a duration such as"), ("ambiguous", "could mean")])
def test_an_error_names_the_option_the_text_and_the_rule(group, rule):
    for text in CASES[group]:
        with pytest.raises(TypeError, match=rule) as raised:
            vtq.Defer(text)
        assert f"delay cannot be {text!r}" in str(raised.value)


def test_random_text_means_what_it_means_to_the_database(db):
    generator = random.Random(SEED)
    texts = ["".join(generator.choices(PIECES, k=generator.randint(1, 6))) for _ in range(5000)]

    expected = dict(rows(db, "SELECT t, vtq._length(t)::float8 FROM unnest(%s::text[]) AS t", texts))

    for text, length in expected.items():
        assert seconds(text) == (length and pytest.approx(length, rel=1e-12)), f"seed {SEED}: {text!r}"
    assert sum(length is not None for length in expected.values()) > 200


def test_queues_sends_steps_and_workers_take_text(url, db):
    app = vtq.App(url, queues={"default": {"timeout": "1h30m", "backoff": {"base": "1 min", "max": "PT1H"}}})

    @app.job(timeout="15 min", keep_result="2 days", backoff={"kind": "list", "delays": ["90 s", 100]})
    def job(ctx: vtq.Context) -> int:
        ctx.sleep("pause", "00:05:00")
        return ctx.step("try", lambda: 7, attempts=2, backoff={"base": "5s"})

    app.migrate(timeout="5m")
    msg_id = job.using(delay="1h").enqueue(db)

    ((policy,),) = rows(db, 'SELECT policy FROM vtq."default"')
    assert (policy["timeout"], policy["backoff"]["delays"]) == (900, [90, 100])
    assert app.run(once=True, grace="5 s") == vtq.Summary()
    testing.run_jobs(db, app, skip_delays=True)
    assert job.result(db, msg_id, timeout="1 min") == 7


def test_a_declared_schedule_takes_text(url, db):
    app = vtq.App(url)

    @app.job(schedule=vtq.Schedule("@yearly", grace="5m", expires_in="1h"))
    def job(): ...

    app.migrate()

    assert rows(db, "SELECT grace::text, expires_in::text FROM vtq._schedule") == [("00:05:00", "01:00:00")]
