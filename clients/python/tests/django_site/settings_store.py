from settings import DATABASES

SECRET_KEY = "test"
INSTALLED_APPS = ["vtq.django", "store"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
DATABASES["default"]["CONN_MAX_AGE"] = None
DATABASES["default"]["CONN_HEALTH_CHECKS"] = True
TASKS = {
    "default": {
        "BACKEND": "vtq.django.Backend",
        "QUEUES": ["default", "emails"],
        "OPTIONS": {"app": "store.jobs.app", "keep_result": True, "queues": {"emails": {"priorities": "-9..10"}}},
    }
}
