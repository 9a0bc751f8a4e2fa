"""The jobs that the web application enqueues. It does not import their handlers."""

import vtq

app = vtq.App(include=["bookstore.handlers"])


@app.declare(queue="orders", max_attempts=3)
def confirm_order(order_id: int) -> None: ...
