from django.db import models


class Order(models.Model):
    card = models.TextField()
    is_paid = models.BooleanField(default=False)
    placed_at = models.DateTimeField(auto_now_add=True)
