"""No two processes of `--preload` share a connection that the import has opened.

Each client defines `ask(n)`, which returns the server's ID of the connection and the echo of `n`.
"""

import os

import pytest
import test_preload
from conftest import finish, rows, send
from test_preload import said

start = test_preload.start

DJANGO = """
import django.conf, psycopg
from django.db import connection
server = psycopg.conninfo.conninfo_to_dict(URL)
database = dict(ENGINE="django.db.backends.postgresql", NAME=server.pop("dbname"), OPTIONS=dict(server, pool={pool}))
django.conf.settings.configure(DATABASES=dict(default=database))

def ask(n):
    with connection.cursor() as cursor:
        cursor.execute(QUERY % n)
        row = cursor.fetchone()
    if {pool}:
        connection.close()
    return row
"""
RECONNECTING = {
    "django": DJANGO.format(pool=False),
    "django-pool": DJANGO.format(pool=True),
    "sqlalchemy": """
import sqlalchemy
engine = sqlalchemy.create_engine(URL.replace("postgresql:", "postgresql+psycopg:"))

def ask(n):
    with engine.connect() as conn:
        return conn.exec_driver_sql(QUERY % n).one()
""",
    "sqlalchemy-async": """
from sqlalchemy.ext.asyncio import create_async_engine
engine = create_async_engine(URL.replace("postgresql:", "postgresql+asyncpg:").replace("sslmode", "ssl"))
loops = {}

async def query(n):
    async with engine.connect() as conn:
        return (await conn.exec_driver_sql(QUERY % n)).one()

def ask(n):
    if os.getpid() not in loops:
        loops[os.getpid()] = asyncio.new_event_loop()
    return loops[os.getpid()].run_until_complete(query(n))
""",
    "redis": """
import redis
client = redis.Redis.from_url(REDIS_URL)

def ask(n):
    return client.client_id(), int(client.echo(n))
""",
}
FAILING = {
    "psycopg": """
import psycopg
conn = psycopg.connect(URL, autocommit=True)

def ask(n):
    return conn.execute(QUERY % n).fetchone()
""",
    "psycopg-pool": """
import psycopg_pool
pool = psycopg_pool.ConnectionPool(URL, open=True)
pool.wait()

def ask(n):
    with pool.connection() as conn:
        return conn.execute(QUERY % n).fetchone()
""",
}
JOB = """
say("used", ask(0)[0], os.getpid())

@app.job
def work(first):
    for n in range(first, first + 50):
        connection_id, echo = ask(n)
        assert echo == n
        say("used", connection_id, os.getpid())
"""
JOBS = 6


@pytest.fixture(params=[("disable", "REDIS_URL"), ("require", "REDIS_TLS_URL")], ids=["plain", "tls"])
def run(request, start, url, db):
    sslmode, redis = request.param
    settings = f"""
URL = "{url}?sslmode={sslmode}"
REDIS_URL = "{os.environ[redis]}"
QUERY = "SELECT pg_backend_pid(), %d"
"""
    for n in range(JOBS):
        send(db, "work", {"first": 100 * n}, max_attempts=1)
    return lambda source: finish(start(settings + source + JOB, "--once", "--processes=3", "--max-jobs=1"))


def assert_separate_connections(output, db):
    assert rows(db, "SELECT count(*) FROM vtq.default_archive") == [(JOBS,)], output
    assert "with --preload" not in output
    uses = {tuple(line.split()) for line in said(output, "used")}
    assert len({pid for _, pid in uses}) == JOBS + 2
    assert len({connection for connection, _ in uses}) == len(uses)


@pytest.mark.parametrize("client", RECONNECTING)
def test_each_process_gets_its_own_connections(run, db, client):
    assert_separate_connections(run(RECONNECTING[client]), db)


@pytest.mark.parametrize("client", ["django-pool", "sqlalchemy"])
def test_a_pool_that_the_parent_opens_again_is_not_shared(run, db, client):
    reconnect = 'os.register_at_fork(before=lambda: say("used", ask(0)[0], os.getpid()))'

    assert_separate_connections(run(RECONNECTING[client] + reconnect), db)


@pytest.mark.parametrize("client", FAILING)
def test_another_connection_fails_in_jobs_and_still_works_in_the_parent(run, db, client):
    output = run(FAILING[client] + 'IS_PARENT and atexit.register(lambda: say("parent", ask(7)[1]))')

    errors = rows(db, "SELECT headers #>> '{vtq_dead_letter,error_class}' FROM vtq.default_dlq")
    assert errors == [("OperationalError",)] * JOBS
    assert output.count("cannot use the connections that the import has opened to 127.0.0.1:") == 1
    assert said(output, "parent") == ["7"]
