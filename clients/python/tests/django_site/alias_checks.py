"""Tests that Django's own runner runs with settings_with_alias."""

from datetime import datetime, timedelta

from django.db import connections, transaction
from django.test import TestCase, TransactionTestCase
from django.utils import timezone
from shop.tasks import add

import vtq
from vtq import testing
from vtq.django._tasks import TaskResultDoesNotExist
from vtq.django.testing import run_jobs

job = vtq.App().job(kind="typed")(lambda: None)


class InTransaction(TestCase):
    databases = ("default", "jobs")

    def test_times_are_naive_without_time_zone_support(self):
        result = add.using(run_after=timezone.now() + timedelta(hours=1)).enqueue(1, 2)

        assert run_jobs().done == 0
        assert run_jobs(skip_delays=True).done == 1
        stored = add.get_result(result.id)
        assert (stored.task, stored.enqueued_at, stored.return_value) == (result.task, result.enqueued_at, {"sum": 3})
        assert isinstance(stored.started_at, datetime) and stored.started_at.tzinfo is None

    def test_a_result_in_a_missing_queue_does_not_exist(self):
        with self.assertRaises(TaskResultDoesNotExist):
            add.get_result("missing/1")

    def test_a_pattern_selects_queues(self):
        with connections["jobs"].cursor() as cursor:
            cursor.execute("SELECT vtq.create_queue('tenant_1')")
        add.using(queue_name="tenant_1").enqueue(1, 2)
        add.enqueue(1, 2)

        assert run_jobs(queues="tenant_*").done == 1

    def test_a_queue_that_was_only_named_is_ignored(self):
        add.using(queue_name="never_created")
        add.enqueue(1, 2)

        assert run_jobs().done == 1

    def test_a_failed_query_in_another_database_fails_only_its_attempt(self):
        app = vtq.App()

        def execute(sql):
            # A model's save method opens such a block.
            with transaction.atomic(savepoint=False), connections["default"].cursor() as cursor:
                return cursor.execute(sql).fetchall()

        @app.job
        def write(ctx: vtq.Context):
            execute("INSERT INTO missing VALUES (1)" if ctx.attempt == 1 else "INSERT INTO effect VALUES (1)")

        execute("CREATE TABLE effect (n integer)")
        write.enqueue(connections["jobs"])

        assert testing.run_jobs(connections["jobs"], app, skip_delays=True) == vtq.Summary(done=1, retried=1)
        assert execute("SELECT n FROM effect") == [(1,)]

    async def test_aenqueue_accepts_the_connection_of_an_alias(self):
        await job.aenqueue(connections["jobs"])

        assert await testing.aenqueued(connections["jobs"], job) == [{}]


class Flushed(TransactionTestCase):
    databases = ("default", "jobs")

    def test_first(self):
        add.enqueue(1, 2)

        assert testing.enqueued(connections["jobs"], add) == [{"a": 1, "b": 2}]

    test_second = test_first
