"""Edits a Wagtail site, and checks that each effect of its tasks appears only after vtq's worker has run."""

import io
import os
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import django
import PIL.Image
from django.core.files.images import ImageFile
from django.core.management import call_command
from django.db import connection, transaction
from django_tasks.signals import task_enqueued

import vtq

purged, results = [], []


class Cache(BaseHTTPRequestHandler):
    def do_PURGE(self):
        purged.append(self.path)
        self.send_response(200)
        self.end_headers()


def work():
    subprocess.run([sys.executable, "-m", "django", "vtq_worker", "--once"], check=True)


def picture():
    content = io.BytesIO()
    PIL.Image.new("RGB", (400, 400)).save(content, "PNG")
    return ImageFile(content, name="harbour.png")


cache = HTTPServer(("127.0.0.1", 0), Cache)
threading.Thread(target=cache.serve_forever, daemon=True).start()
os.environ["SITE_CACHE"] = f"http://127.0.0.1:{cache.server_port}"
django.setup()
call_command("check")
call_command("migrate", verbosity=0)
work()

from wagtail.images.models import Image
from wagtail.models import Page, Site

task_enqueued.connect(lambda task_result, **_: results.append(task_result), weak=False)
home = Site.objects.get().root_page

with transaction.atomic():
    home.add_child(instance=Page(title="Draft", slug="draft")).save_revision().publish()
    transaction.set_rollback(True)
assert results and vtq.metrics(connection, "default").ready == 0
results.clear()
home.refresh_from_db()

page = home.add_child(instance=Page(title="Lighthouses", slug="lighthouses"))
page.save_revision().publish()
image = Image.objects.create(title="Harbour", file=picture())
assert not list(Page.objects.search("lighthouses")) and not purged and not image.has_focal_point()
work()

image.refresh_from_db()
assert [found.pk for found in Page.objects.search("lighthouses")] == [page.pk]
assert list(Image.objects.search("harbour")) == [image]
assert (image.focal_point_x, image.focal_point_y) == (150, 150)
assert purged == ["/lighthouses/"], purged

path = image.file.path
image.delete()
assert os.path.exists(path)
work()
assert not os.path.exists(path)

for result in results:
    result.refresh()
assert {result.status for result in results} == {"SUCCESSFUL"}
assert {result.task.name for result in results} >= {
    "delete_file_from_storage_task",
    "insert_or_update_object_task",
    "purge_urls_from_cache_task",
    "set_image_focal_point_task",
    "update_reference_index_task",
}
counts = vtq.metrics(connection, "default")
assert (counts.ready, counts.delayed, counts.retrying, counts.dead) == (0, 0, 0, 0), counts
print(f"Wagtail has run {len(results)} tasks on vtq")
