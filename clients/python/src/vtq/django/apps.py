"""Makes `manage.py migrate` install the schema and the queues, before the migrations that may enqueue tasks."""

from django.apps import AppConfig
from django.db.models.signals import pre_migrate

from . import _database, _schema


class VtqConfig(AppConfig):
    name = "vtq.django"
    label = "vtq"

    def ready(self) -> None:
        _database.remember_names()
        pre_migrate.connect(_schema.migrate, sender=self)
