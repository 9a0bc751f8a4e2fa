import asyncio
from concurrent.futures import ThreadPoolExecutor

import django
import pytest
from django.conf import settings
from django.core.management import call_command
from django.db import connection
from django.db.backends.signals import connection_created
from django.test import override_settings

import vtq
from vtq import testing

django.setup()

from shop.tasks import add, fail

call_command("migrate", verbosity=0)
with connection.cursor() as cursor:
    cursor.execute("SELECT vtq.create_queue('tenant_1')")

added, failed = add.using(queue_name="tenant_1").enqueue(1, b=2.5), fail.enqueue()
pending = add.get_result(added.id)
assert (pending.status, pending.args, pending.kwargs, pending.attempts) == ("READY", [1], {"b": 2.5}, 0)

call_command("vtq_worker", "--once", "--queues", "emails; tenant_*: 2", "--", "--quiet")
added.refresh()
asyncio.run(failed.arefresh())

assert (added.status, added.return_value, added.attempts, added.errors) == ("SUCCESSFUL", {"sum": 3.5}, 1, [])
assert added.enqueued_at and added.started_at and added.finished_at
assert (failed.status, failed.attempts, failed.errors[0].exception_class) == ("FAILED", 1, LookupError)
assert "no address" in failed.errors[0].traceback
number, signature = added.id.split("-")
assert len(added.id) < 64
with override_settings(SECRET_KEY="new", SECRET_KEY_FALLBACKS=[settings.SECRET_KEY]):
    assert add.get_result(added.id).args == added.args
for unknown in (
    f"{added.task.queue_name}/{number}",
    f"{int(number) + 1}-{signature}",
    f"{number}-{'0' * 32}",
    "nonsense",
):
    with pytest.raises(Exception, match=unknown) as raised:
        add.get_result(unknown)
    assert raised.typename == "TaskResultDoesNotExist"

app = add.get_backend().app()
double = app.job(kind="double", keep_result=True)(lambda n: 2 * n)
ids = vtq.enqueue_batch(connection, [double.prepare(n) for n in range(20)])
(never,) = vtq.enqueue_batch(connection, [double.using(delay=3600).prepare(0)])
testing.drain(app)
opened = []
connection_created.connect(lambda **_: opened.append(1), weak=False)


async def wait_in_threads():
    """Threads have separate Django connections, but their waits use the one that the first waiter has opened."""
    first = asyncio.create_task(double.aresult(connection, never, timeout=120))
    await asyncio.sleep(0)
    assert await double.aresult(connection, ids[3], timeout=120) == 6
    with ThreadPoolExecutor(20) as threads:
        assert list(threads.map(lambda msg_id: double.result(connection, msg_id, timeout=120), ids)) == [
            *range(0, 40, 2)
        ]
    first.cancel()


asyncio.run(wait_in_threads())
assert opened == [1]
