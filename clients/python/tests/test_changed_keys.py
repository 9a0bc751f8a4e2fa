"""JSON has only string keys. Those that no annotation restores are rejected in an argument, and reported in a result."""

from dataclasses import dataclass
from http import HTTPMethod
from typing import Any
from uuid import UUID

import pytest
from pydantic import BaseModel, Field
from typing_extensions import TypedDict

import vtq
from vtq import testing


@dataclass
class Upload:
    fields: dict | None = None


@dataclass
class Unresolvable:
    fields: "dict.missing"


class Account(BaseModel, extra="allow"):
    token: str = Field(default="", exclude=True)


def warnings(caplog):
    return [record.getMessage() for record in caplog.records if record.event == "keys_changed"]


def job_with(annotation):
    @vtq.App().job
    def consume(value: annotation): ...

    return consume


@pytest.mark.parametrize(
    ("annotation", "value", "problem"),
    [
        (dict, {7: "a"}, "value has a key of the type int"),
        (Any, [{"a": {7: "a"}}], "value.0.a has a key of the type int"),
        (Upload, Upload({7: "a"}), "value.fields has a key of the type int"),
        (dict, {UUID(int=1): 1}, "value has a key of the type UUID"),
        (dict[Any, int], {7: 1}, "value has a key of the type int"),
        (dict[int, Any], {1: {True: "a"}}, "value.1 has a key of the type bool"),
        (dict, {"a": Unresolvable({7: "a"})}, "value.a has the type Unresolvable"),
        (Account, Account(ada={7: "a"}), "value.ada has a key of the type int"),
    ],
)
def test_a_key_that_would_become_a_string_is_rejected(annotation, value, problem):
    with pytest.raises(vtq.PayloadError, match=f"job 'consume': payload.{problem}"):
        job_with(annotation).prepare(value)


def test_a_key_that_its_union_turns_into_a_string_is_reported_once(caplog):
    job = job_with(dict[UUID | str, int])

    job.prepare({UUID(int=1): 1})
    job.prepare({UUID(int=1): 1})

    (warning,) = warnings(caplog)
    assert "job 'consume', payload.value has a key of the type UUID" in warning


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (dict[int, str], {7: "a"}),
        (dict[UUID, Any], {UUID(int=1): [1, 2]}),
        (dict, {HTTPMethod.GET: HTTPMethod.PUT}),
        (Upload, Upload({"7": [1, 2]})),
    ],
)
def test_a_key_that_arrives_is_not_reported(caplog, annotation, value):
    job_with(annotation).prepare(value)

    assert warnings(caplog) == []


def test_a_key_in_a_schedule_is_rejected(db):
    with pytest.raises(vtq.PayloadError, match="has a key of the type int"):
        job_with(dict).schedule_add(db, vtq.Schedule("0 0 29 2 *", arguments={"value": {7: 1}}))


def test_a_publisher_leaves_the_keys_to_the_annotations_of_subscribers(db, caplog):
    vtq.publish(db, "topic", {"upload": Upload(), "counts": {7: 1}})

    assert warnings(caplog) == []


def test_a_result_is_reported_only_if_it_is_kept(app, db, caplog):
    app.job(kind="ignored")(lambda: {7: 1}).enqueue(db)
    app.job(kind="kept", keep_result=True)(lambda: {7: 1}).enqueue(db)

    assert testing.run_jobs(db, app).done == 2

    (warning,) = warnings(caplog)
    assert "job 'kept', result has a key" in warning


def test_the_warning_about_a_reduced_result_omits_keys_too(app, db, caplog):
    @app.job(keep_result=True)
    def accounts() -> dict[str, Account]:
        return {"ada@example.com": Account(token="secret")}

    accounts.enqueue(db)

    assert testing.run_jobs(db, app).done == 1
    assert "result.*.token would arrive with another value" in caplog.text
    assert "ada@example.com" not in caplog.text


def test_the_warning_names_a_field_that_a_typed_dict_lacks(app, db, caplog):
    class Report(TypedDict):
        rows: int

    @app.job(keep_result=True)
    def report() -> Report:
        return {"rows": 1, "pages": 2}

    report.enqueue(db)

    assert testing.run_jobs(db, app).done == 1
    assert "result.pages is not in the annotation" in caplog.text
