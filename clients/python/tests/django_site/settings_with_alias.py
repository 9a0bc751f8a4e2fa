from settings import DATABASES

SECRET_KEY = "test"
INSTALLED_APPS = ["vtq.django", "shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}, "jobs": DATABASES["default"]}
DATABASES["jobs"]["TEST"] = {"DEPENDENCIES": []}
DATABASES["jobs"]["OPTIONS"]["pool"] = True
USE_TZ = False
TIME_ZONE = "Asia/Tokyo"
TASKS = {"default": {"BACKEND": "vtq.django.Backend", "QUEUES": [], "OPTIONS": {"database": "jobs", "keep_result": 60}}}
