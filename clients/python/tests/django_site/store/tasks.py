import asyncio
import time
from datetime import date

import vtq
from store.models import Note
from vtq.django import options, raise_if_cancelled
from vtq.django._tasks import framework

task = framework.task
seen = []


@task
def note(text, suffix=""):
    return Note.objects.create(text=text + suffix).text


@task
async def note_async(text):
    await Note.objects.acreate(text=text)


@task(takes_context=True, queue_name="emails")
@options(max_attempts=3, backoff={"kind": "fixed", "base": 3600})
def flaky(context, failures):
    seen.append((context.task_result, context.task_result.task.get_result(context.task_result.id)))
    if context.attempt <= failures:
        raise LookupError(f"attempt {context.attempt}")
    return ("ok", context.attempt)


@options(timeout=0.05, max_attempts=1)
@task
def slow():
    while True:
        raise_if_cancelled()
        time.sleep(0.01)


@task(takes_context=True)
@options(unique_key=lambda account, region: f"{region}:{account}", unique_for=3600, exclusive_key=lambda region: region)
def sync(context, account, region="eu", note=None):
    pass


@task(queue_name="emails", priority=10)
@options(schedule=vtq.Schedule("0 3 1 1 *", arguments={"text": "yearly"}), max_attempts=2, group_key=lambda text: text)
def report(text):
    Note.objects.create(text=text)


@task
def odd_value(is_storable):
    return date(2020, 1, 2) if is_storable else asyncio.Lock()
