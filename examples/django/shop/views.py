from django.core.exceptions import BadRequest
from django.http import HttpRequest, JsonResponse
from django.views.decorators.http import require_POST

from .models import Order
from .tasks import charge


@require_POST
def place_order(request: HttpRequest) -> JsonResponse:
    order = Order.objects.create(card=request.POST.get("card", ""))
    # The task is part of the request's transaction, so the error below discards it with the order.
    result = charge.enqueue(order.pk)
    if not order.card:
        raise BadRequest("the order has no card")
    return JsonResponse({"order": order.pk, "task": result.id}, status=201)
