import django

django.setup()

import vtq
from store.models import Note

# The settings name this app, so it uses Django's database instead.
app = vtq.App("postgres:///missing", queues={"typed": {"max_attempts": 1}})


@app.job
def write(text: str) -> None:
    Note.objects.create(text=text)


@app.job(queue="typed")
async def write_async(text: str) -> None:
    await Note.objects.acreate(text=text)


@app.job(queue="typed")
def refuse(text: str) -> None:
    raise LookupError(text)


@refuse.on_dead_letter
async def note_refusal(failure: vtq.Failure) -> None:
    await Note.objects.acreate(text=f"refused {failure.arguments['text']}")
