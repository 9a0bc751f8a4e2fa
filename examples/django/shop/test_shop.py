from collections.abc import Callable
from datetime import timedelta

import pytest
from django.test import Client
from django.utils import timezone
from vtq import Summary

from .models import Order
from .tasks import charge, remove_unpaid_orders

pytestmark = pytest.mark.django_db
RunJobs = Callable[..., Summary]


def test_an_order_is_charged(client: Client, vtq_run_jobs: RunJobs) -> None:
    client.post("/orders", {"card": "4242"})

    assert vtq_run_jobs().done == 1
    assert Order.objects.get().is_paid


def test_a_rejected_request_enqueues_nothing(client: Client, vtq_run_jobs: RunJobs) -> None:
    assert client.post("/orders").status_code == 400

    assert vtq_run_jobs() == Summary()


def test_a_charge_fails_after_three_attempts(client: Client, vtq_run_jobs: RunJobs) -> None:
    response = client.post("/orders", {"card": "unreachable"})

    assert vtq_run_jobs(skip_delays=True) == Summary(retried=2, dead=1)
    result = charge.get_result(response.json()["task"])
    assert result.status == "FAILED"
    assert result.errors[-1].exception_class is ConnectionError
    assert not Order.objects.get().is_paid


def test_old_unpaid_orders_are_removed() -> None:
    Order.objects.create(card="4242")
    Order.objects.update(placed_at=timezone.now() - timedelta(days=8))

    remove_unpaid_orders.call()

    assert not Order.objects.exists()
