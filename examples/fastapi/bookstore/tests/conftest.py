"""Each test runs in one transaction, which is rolled back. Requests and jobs share it."""

from collections.abc import AsyncIterator

import pytest
import vtq
from httpx import ASGITransport, AsyncClient
from sqlalchemy.ext.asyncio import AsyncConnection

from ..database import Base, Session, engine
from ..jobs import app
from ..main import api


@pytest.fixture(scope="session")
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture(scope="session")
def vtq_app() -> vtq.App:
    app.migrate()
    return app


@pytest.fixture
async def vtq_connection(vtq_app: vtq.App) -> AsyncIterator[AsyncConnection]:
    async with engine.connect() as connection:
        await connection.run_sync(Base.metadata.create_all)
        Session.configure(bind=connection, join_transaction_mode="create_savepoint")
        yield connection
        await connection.rollback()
    await engine.dispose()


@pytest.fixture
async def client(vtq_connection: AsyncConnection) -> AsyncIterator[AsyncClient]:
    transport = ASGITransport(api)
    async with AsyncClient(transport=transport, base_url="http://test") as client:
        yield client
