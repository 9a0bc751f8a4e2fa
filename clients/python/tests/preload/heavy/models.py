"""Generated models and forms stand in for the code of a large application."""

from django.db import models
from django.forms import modelform_factory

MODELS = 1500
FIELDS = 20


def _model(number: int) -> type:
    fields = {f"field_{n}": models.CharField(max_length=100) for n in range(FIELDS)}
    return type(f"Model{number}", (models.Model,), {"__module__": __name__, **fields})


FORMS = [modelform_factory(_model(number), fields="__all__") for number in range(MODELS)]
