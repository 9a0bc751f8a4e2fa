import gc
import os

from celery import Celery, signals

app = Celery(broker=os.environ["REDIS_URL"], include=["heavy.work"])


@app.task(name="run")
def run(number: int, together: int, collects: bool) -> None:
    # The models cannot be imported before Celery has set up Django.
    from .work import work

    work(number, together, collects)


@signals.worker_before_create_process.connect
def freeze(**_: object) -> None:
    if os.environ["BENCHMARK_QUEUE"] == "celery-frozen":
        gc.freeze()
