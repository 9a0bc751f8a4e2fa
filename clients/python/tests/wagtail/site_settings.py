"""A Wagtail site. Only INSTALLED_APPS and TASKS mention vtq."""

import os

from psycopg.conninfo import conninfo_to_dict
from willow.plugins.pillow import PillowImage
from willow.registry import registry

server = conninfo_to_dict(os.environ["DATABASE_URL"])

SECRET_KEY = "only for this test"
ROOT_URLCONF = "wagtail.urls"
MEDIA_ROOT = os.environ["SITE_MEDIA"]
STATIC_URL = "/static/"
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": server.pop("dbname"), "OPTIONS": server}}
INSTALLED_APPS = [
    "vtq.django",
    "wagtail.contrib.frontend_cache",
    "wagtail.images",
    "wagtail.search",
    "wagtail.admin",
    "wagtail.users",
    "wagtail",
    "taggit",
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django.contrib.postgres",
    "django.contrib.staticfiles",
]
TASKS = {"default": {"BACKEND": "vtq.django.Backend", "OPTIONS": {"keep_result": True}}}

WAGTAILADMIN_BASE_URL = "http://localhost"
WAGTAILFRONTENDCACHE = {
    "proxy": {"BACKEND": "wagtail.contrib.frontend_cache.backends.HTTPBackend", "LOCATION": os.environ["SITE_CACHE"]}
}
WAGTAILIMAGES_FEATURE_DETECTION_ENABLED = True

# Willow's detectors are plugins. This one saves the installation of OpenCV.
registry.register_operation(PillowImage, "detect_faces", lambda image: [(100, 100, 200, 200)])
