import os

SECRET_KEY = "only for this example"
DEBUG = True
ROOT_URLCONF = "shop.urls"
INSTALLED_APPS = ["vtq.django", "shop"]
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"

# The host, the user and the password come from PGHOST, PGUSER and PGPASSWORD.
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": os.environ.get("PGDATABASE", "shop"),
        "ATOMIC_REQUESTS": True,
    }
}

TASKS = {"default": {"BACKEND": "vtq.django.Backend", "OPTIONS": {"keep_result": True}}}
