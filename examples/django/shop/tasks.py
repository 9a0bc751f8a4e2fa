from datetime import timedelta

import django
from django.utils import timezone
from vtq.django import options

from .models import Order

if django.VERSION >= (6, 0):
    from django.tasks import task
else:
    from django_tasks import task  # type: ignore[no-redef, unused-ignore]


@task
@options(max_attempts=3, timeout=30, unique_key=lambda order_id: f"charge:{order_id}")
def charge(order_id: int) -> None:
    order = Order.objects.get(pk=order_id)
    if order.card == "unreachable":
        raise ConnectionError("the bank does not answer")
    order.is_paid = True
    order.save()


@task
@options(schedule="30 2 * * *")
def remove_unpaid_orders() -> None:
    Order.objects.filter(is_paid=False, placed_at__lt=timezone.now() - timedelta(days=7)).delete()
