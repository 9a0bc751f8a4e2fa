import asyncio
import contextlib
import time
from importlib import import_module

import django
from django.core.management import call_command
from django.db import connection

from vtq.django import raise_if_cancelled

django.setup()

tasks = import_module("django.tasks" if django.VERSION >= (6, 0) else "django_tasks")
reported = []
import_module(f"{tasks.__name__}.signals").task_finished.connect(
    lambda task_result, **_: reported.append((task_result.task.name, task_result.status)), weak=False
)


@tasks.task
def late():
    with contextlib.suppress(asyncio.CancelledError):
        while True:
            raise_if_cancelled()
            time.sleep(0.01)


@tasks.task
def unstorable():
    return object()


@tasks.task
def good():
    return 1


call_command("migrate", verbosity=0)
with connection.cursor() as cursor:
    cursor.execute("""SELECT vtq.set_queue('default', '{"timeout": 1, "max_attempts": 1}')""")
for task in (late, unstorable, good):
    task.enqueue()
call_command("vtq_worker", once=True)

assert sorted(reported) == [("good", "SUCCESSFUL"), ("late", "FAILED"), ("unstorable", "SUCCESSFUL")], reported
