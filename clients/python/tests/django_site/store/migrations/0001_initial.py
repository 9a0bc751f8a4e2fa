from django.db import migrations, models

from store.tasks import note


class Migration(migrations.Migration):
    operations = (
        migrations.CreateModel(
            "Note", [("id", models.AutoField(primary_key=True)), ("text", models.TextField(unique=True))]
        ),
        migrations.RunPython(lambda apps, editor: note.enqueue("from a migration")),
    )
