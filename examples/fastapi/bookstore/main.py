"""The web application."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Annotated

from fastapi import Body, Depends, FastAPI
from sqlalchemy.ext.asyncio import AsyncSession

from .database import Base, Order, Session, engine
from .jobs import confirm_order


@asynccontextmanager
async def lifespan(api: FastAPI) -> AsyncIterator[None]:
    async with engine.begin() as connection:
        await connection.run_sync(Base.metadata.create_all)
    yield
    await engine.dispose()


async def get_session() -> AsyncIterator[AsyncSession]:
    async with Session() as session:
        yield session


api = FastAPI(lifespan=lifespan)


@api.post("/orders", status_code=201)
async def place_order(
    email: Annotated[str, Body(embed=True)],
    session: Annotated[AsyncSession, Depends(get_session)],
) -> dict[str, int]:
    order = Order(email=email)
    session.add(order)
    await session.flush()
    await confirm_order.aenqueue(session, order.id)
    await session.commit()
    return {"id": order.id}
