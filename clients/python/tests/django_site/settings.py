import os

from psycopg.conninfo import conninfo_to_dict

server = conninfo_to_dict(os.environ["DATABASE_URL"])
# The engine must use Django's settings.
os.environ["DATABASE_URL"] = "not a URL"

INSTALLED_APPS = ["vtq.django", "shop"]
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": server.pop("dbname"),
        "OPTIONS": {**server, "application_name": "it's a \\ shop", "server_side_binding": False},
    }
}
TASKS = {
    "default": {
        "BACKEND": "vtq.django.Backend",
        "QUEUES": ["default", "emails"],
        "OPTIONS": {"queues": {"emails": {"priorities": [0, 10], "max_attempts": 1}}},
    }
}
SECRET_KEY = "test"
