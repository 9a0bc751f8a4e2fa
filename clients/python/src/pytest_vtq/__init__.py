"""vtq's fixtures for pytest. They need two fixtures of your own: `vtq_app` and `vtq_connection`.

pytest loads this module in every run. It is outside the package `vtq`, so that loading it imports nothing else.
"""

import sys
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from vtq import App, Summary


@pytest.fixture
def vtq_run_jobs(request: pytest.FixtureRequest) -> Callable[..., "Summary"]:
    """`vtq.testing.run_jobs` for the fixtures `vtq_connection` and `vtq_app`.

    In a Django project without `vtq_app`, it is `vtq.django.testing.run_jobs`. The test then needs the mark `django_db`.
    """
    try:
        app = request.getfixturevalue("vtq_app")
    except pytest.FixtureLookupError as error:
        if error.argname != "vtq_app" or "vtq.django" not in sys.modules:
            raise
        from vtq.django import testing

        return testing.run_jobs

    from vtq.testing import run_jobs

    return partial(run_jobs, request.getfixturevalue("vtq_connection"), app)


@pytest.fixture
def vtq_arun_jobs(vtq_connection: object, vtq_app: "App") -> Callable[..., Awaitable["Summary"]]:
    """`vtq.testing.arun_jobs` for the fixtures `vtq_connection` and `vtq_app`."""
    from vtq.testing import arun_jobs

    return partial(arun_jobs, vtq_connection, vtq_app)
