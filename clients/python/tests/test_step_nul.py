"""NUL in the value of a step."""

from collections import defaultdict
from dataclasses import dataclass
from typing import NamedTuple

import pytest
from pydantic import BaseModel, RootModel

import vtq
from vtq import testing


class Page(BaseModel, extra="allow", frozen=True):
    lines: list[str]


@dataclass(frozen=True, slots=True)
class Document:
    page: Page


class Pair(NamedTuple):
    text: str
    number: int


@pytest.mark.parametrize(
    ("returns", "build"),
    [
        (None, lambda text: {"a": [text, r"\u0000", 1]}),
        (Document, lambda text: Document(Page(lines=[text], note=text))),
        (RootModel[str], RootModel[str]),
        (Pair, lambda text: Pair(text, 1)),
        (set[str], lambda text: {text}),
        (dict[str, str], lambda text: defaultdict(str, a=text)),
    ],
)
def test_a_step_with_attempts_replaces_nul_in_a_copy(returns, build):
    value = build("a\0b")

    assert testing.context().step("read", lambda: value, returns=returns, attempts=1) == build("a\ufffdb")
    assert value == build("a\0b")


@pytest.mark.parametrize(
    ("value", "options"),
    [
        ("\0", {}),
        ({"\0": "\0"}, {"attempts": 1}),
        (b"\0", {"attempts": 1, "returns": bytes}),
        (("\0", iter("ab")), {"attempts": 1, "returns": tuple[str, list[str]]}),
    ],
)
def test_any_other_nul_is_invalid(value, options):
    with pytest.raises(vtq.InvalidStep):
        testing.context().step("read", lambda: value, **options)
