"""No test here asks for a database, so the runners create none, and Django's settings still name the real one."""

import os

from django.test import SimpleTestCase

import vtq
from vtq import testing


class WithoutDatabase(SimpleTestCase):
    def test_drain_is_refused(self):
        for url in (None, os.environ["REAL_URL"]):
            app = vtq.App(url)
            app.job(kind="real")(lambda: None)
            with self.assertRaisesRegex(Exception, "not allowed"):
                testing.drain(app)
