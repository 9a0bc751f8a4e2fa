from collections.abc import Awaitable, Callable
from unittest.mock import AsyncMock

import pytest
import vtq
from httpx import AsyncClient
from sqlalchemy import select
from sqlalchemy.ext.asyncio import AsyncConnection

from .. import mail
from ..database import Order
from ..handlers import report_unconfirmed
from ..jobs import confirm_order

RunJobs = Callable[..., Awaitable[vtq.Summary]]

pytestmark = pytest.mark.anyio


@pytest.fixture
def send_mail(monkeypatch: pytest.MonkeyPatch) -> AsyncMock:
    mock = AsyncMock()
    monkeypatch.setattr(mail, "send", mock)
    return mock


async def test_an_order_is_confirmed(
    client: AsyncClient, vtq_arun_jobs: RunJobs, send_mail: AsyncMock
) -> None:
    response = await client.post("/orders", json={"email": "ann@example.com"})

    assert await vtq_arun_jobs() == vtq.Summary(done=1)
    send_mail.assert_awaited_once_with(
        "ann@example.com", f"Order {response.json()['id']} is confirmed"
    )


async def test_a_confirmation_fails_after_three_attempts(
    client: AsyncClient,
    vtq_connection: AsyncConnection,
    vtq_arun_jobs: RunJobs,
    send_mail: AsyncMock,
) -> None:
    send_mail.side_effect = ConnectionError("the mail server is down")
    await client.post("/orders", json={"email": "ann@example.com"})

    assert await vtq_arun_jobs(skip_delays=True) == vtq.Summary(retried=2, dead=1)
    [letter] = await confirm_order.adead_letters(vtq_connection)
    assert letter.error and letter.error.message == "the mail server is down"
    assert await vtq_connection.scalar(select(Order.is_confirmed)) is False


async def test_the_report_counts_unconfirmed_orders(
    client: AsyncClient, send_mail: AsyncMock
) -> None:
    await client.post("/orders", json={"email": "ann@example.com"})

    await report_unconfirmed()

    send_mail.assert_awaited_once_with("office@example.com", "Unconfirmed orders: 1")
