"""The code that runs in the worker."""

from sqlalchemy import func, select

from . import mail
from .database import Order, Session, engine
from .jobs import app, confirm_order

app.on_shutdown(engine.dispose)


@confirm_order.handler
async def send_confirmation(order_id: int) -> None:
    async with Session.begin() as session:
        order = await session.get_one(Order, order_id)
        order.is_confirmed = True
        await session.flush()
        await mail.send(order.email, f"Order {order.id} is confirmed")


@app.job(queue="orders", schedule="0 3 * * *")
async def report_unconfirmed() -> None:
    async with Session() as session:
        count = await session.scalar(select(func.count()).where(~Order.is_confirmed))
    await mail.send("office@example.com", f"Unconfirmed orders: {count}")
