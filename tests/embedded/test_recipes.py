"""What a deployment, a failed worker and a restart do to each recipe."""

import os
import signal
import sys
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import httpx
import pytest
import stage
from harness import until
from recipes import RECIPES
from servers import LONG_JOB, REGISTRATION, REQUEST, SHORT_JOB, Server, Site

# Enough for a server to exit, if it does not wait for its remaining work.
LINGER_SECONDS = 1
FAILURE = f"""
CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock_shared({REGISTRATION});
    RAISE 'no worker may register';
END;
$$;
CREATE TRIGGER reject BEFORE INSERT ON vtq._worker FOR EACH ROW EXECUTE FUNCTION reject();
"""


@pytest.fixture(scope="session")
def postgres() -> Iterator[stage.Server]:
    with stage.database() as server:
        yield server


@pytest.fixture(params=RECIPES)
def site(request: pytest.FixtureRequest, postgres: stage.Server, tmp_path: Path) -> Iterator[Site]:
    name = f"shop_{uuid.uuid4().hex}"
    stage.ask(f"CREATE DATABASE {name}")
    # The drivers have no common URL for a socket, but all read libpq's variables.
    os.environ.update(PGHOST=str(postgres.folder), PGUSER="postgres", PGPORT="5432")
    url = f"postgres:///{name}"
    stage.vtq("--database-url", url, "migrate")
    stage.vtq("--database-url", url, "queue", "create", "orders")
    with closing(Site(RECIPES[request.param], url, tmp_path)) as site:
        yield site


def begin_request(site: Site, server: Server) -> Future[None]:
    site.db.execute("UPDATE gate SET request = %s", [REQUEST])
    response = ThreadPoolExecutor().submit(server.order)
    site.wait_at(REQUEST)
    return response


def test_a_stop_finishes_short_jobs_after_the_last_request_and_releases_long_ones(site: Site) -> None:
    server = site.start()
    site.begin_job(server, LONG_JOB)
    site.begin_job(server, SHORT_JOB)
    response = begin_request(site, server)

    server.stop()
    time.sleep(LINGER_SECONDS)
    site.open(REQUEST)
    response.result()
    time.sleep(LINGER_SECONDS)
    site.open(SHORT_JOB)

    assert server.exit_code() != -signal.SIGKILL
    assert site.effect_count() == 1
    assert site.unfinished() == [("ready", 0)] * 2, "the long job, and that of the request"


def test_a_stop_of_the_process_group_finishes_a_request_after_the_last_job(site: Site) -> None:
    server = site.start()
    site.begin_job(server, SHORT_JOB)
    response = begin_request(site, server)

    server.stop(os.killpg)
    time.sleep(LINGER_SECONDS)
    site.open(SHORT_JOB)
    until("the worker to stop", lambda: not site.workers() or server.process.poll() is not None)
    time.sleep(LINGER_SECONDS)
    site.open(REQUEST)

    response.result()
    assert server.exit_code() in (0, -signal.SIGTERM, 128 + signal.SIGTERM)
    assert (site.effect_count(), site.unfinished()) == (1, [("ready", 0)])


def test_a_worker_that_cannot_start_is_logged_and_ends_the_server(site: Site) -> None:
    site.db.execute(FAILURE)

    server = site.launch()

    assert server.exit_code() != 0
    assert "no worker may register" in server.log.read_text()


@pytest.mark.parametrize("site", [name for name, recipe in RECIPES.items() if recipe.has_engine], indirect=True)
def test_a_killed_engine_is_logged_and_ends_the_server_after_its_requests(site: Site) -> None:
    server = site.start()
    response = begin_request(site, server)

    [(engine,)] = site.rows("SELECT pid FROM vtq._worker")
    os.kill(engine, signal.SIGKILL)
    until("the port to close", lambda: not server.is_listening())
    site.open(REQUEST)

    response.result()
    assert server.exit_code() != 0
    assert "the worker has stopped" in server.log.read_text()


def test_a_failed_worker_ends_the_server_although_a_request_stays_open(site: Site) -> None:
    # The first server creates the tables, which the gates need.
    first = site.start()
    first.stop()
    first.exit_code()
    site.db.execute(FAILURE)
    site.db.execute("SELECT pg_advisory_lock(%s)", [REGISTRATION])
    server = site.launch()
    site.wait_at(REGISTRATION)
    until("the port to open", server.is_listening)
    response = begin_request(site, server)

    site.open(REGISTRATION)

    assert isinstance(response.exception(), (httpx.RemoteProtocolError, httpx.ReadError)), "the server cut it"
    assert server.exit_code() != 0
    assert "no worker may register" in server.log.read_text()


@pytest.mark.parametrize("site", ["fastapi", "axum"], indirect=True)
def test_a_stop_closes_the_port_while_a_job_is_running(site: Site) -> None:
    server = site.start()
    site.begin_job(server, SHORT_JOB)

    server.stop()
    until("the port to close", lambda: not server.is_listening())
    time.sleep(LINGER_SECONDS)
    site.open(SHORT_JOB)

    assert server.exit_code() != -signal.SIGKILL
    assert (site.effect_count(), site.unfinished()) == (1, [])


@pytest.mark.parametrize("site", ["fastapi"], indirect=True)
@pytest.mark.parametrize("host", ["test_client", "main_thread"])
def test_a_failed_worker_is_only_logged_without_a_server(site: Site, host: str) -> None:
    site.db.execute(FAILURE)
    script = Path(__file__).with_name("without_server.py")
    site.recipe = replace(site.recipe, command=[sys.executable, "-c", script.read_text(), host])

    process = site.launch()

    assert process.exit_code() == 0
    assert "no worker may register" in process.log.read_text()


def test_a_new_server_runs_jobs_beside_a_long_job_of_the_old_one(site: Site) -> None:
    old = site.start()
    site.begin_job(old, LONG_JOB)

    old.stop()
    new = site.start()
    site.begin_job(new, SHORT_JOB)
    site.open(SHORT_JOB)

    old.exit_code()
    site.open(LONG_JOB)
    until("the jobs to end", lambda: site.effect_count() >= 2 and not site.unfinished())
