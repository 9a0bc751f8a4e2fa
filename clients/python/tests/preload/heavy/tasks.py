import django

from .work import work

if django.VERSION >= (6,):
    from django.tasks import task
else:
    from django_tasks import task


@task
def run(number: int, together: int, collects: bool) -> None:
    work(number, together, collects)
