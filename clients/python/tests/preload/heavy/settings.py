import os

from psycopg.conninfo import conninfo_to_dict

server = conninfo_to_dict(os.environ["DATABASE_URL"])

SECRET_KEY = "benchmark"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": server.pop("dbname"), "OPTIONS": server}}
INSTALLED_APPS = ["heavy"]
if os.environ["BENCHMARK_QUEUE"] == "vtq":
    INSTALLED_APPS.append("vtq.django")
    TASKS = {"default": {"BACKEND": "vtq.django.Backend"}}
