"""The function that both queues run."""

import gc
import os
import time

import numpy
import sympy
from django.db import connection

from .models import FIELDS, FORMS


def work(number: int, together: int, collects: bool) -> None:
    """Waits until `together` jobs have run, which keeps one process from taking them all."""
    assert FORMS[number]({f"field_{n}": "text" for n in range(FIELDS)}).is_valid()
    sympy.expand((sympy.Symbol("x") + int(numpy.arange(number).sum())) ** 3)
    if collects:
        gc.collect()
    with connection.cursor() as cursor:
        cursor.execute("INSERT INTO finished VALUES (%s)", [os.getpid()])
        while cursor.execute("SELECT count(*) FROM finished").fetchone()[0] < together:
            time.sleep(0.1)
