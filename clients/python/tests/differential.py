"""Sends generated values through whichever package is on the path, and prints how each one has arrived."""

import json
import os
import random
import sys

import psycopg
from generated import random_type

import vtq
from vtq import testing

app, jobs, arrived = vtq.App(), {}, {}


def define(seed):
    annotation, make = random_type(random.Random(seed))
    value = make()

    def take(value):
        arrived[f"payload {seed}"] = value

    def give():
        return value

    take.__annotations__, give.__annotations__ = {"value": annotation}, {"return": annotation}
    return value, app.job(kind=f"take{seed}")(take), app.job(kind=f"give{seed}", keep_result=True)(give)


with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as conn:
    for seed in range(int(sys.argv[1]), int(sys.argv[2])):
        value, take, give = define(seed)
        jobs[seed] = value, give, give.enqueue(conn)
        try:
            take.enqueue(conn, value)
        except (ValueError, TypeError, Warning):
            pass
    testing.drain(app, flags=["--quiet", "--no-circuit-breaker"])
    for seed, (_, give, msg_id) in jobs.items():
        try:
            arrived[f"result {seed}"] = give.result(conn, msg_id, timeout=0)
        except (vtq.ResultError, vtq.PayloadError):
            pass

equal = [name for name, value in arrived.items() if value == jobs[int(name.split()[1])][0]]
print(json.dumps({"package": vtq.__file__, "equal": equal}))
