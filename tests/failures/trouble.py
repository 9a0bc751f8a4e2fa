"""Scenarios in which the service recovers by itself, so that no job may become a dead letter."""

from deployment import SHORT_RETRIES, Deployment
from errors import BAD_GATEWAY, HANG, RATE_LIMITED
from harness import sleep, until
from service import RateLimit, canonical

LONG_OUTAGE_SECONDS = 15 * 60


def limit_rate(deployment: Deployment, limit: RateLimit, job_ct: int = 75) -> None:
    service = deployment.service
    service.rate_limit = limit
    deployment.start_worker()
    deployment.send(deployment.new_jobs(job_ct))
    deployment.finish()
    deployment.expect(service.answers()[RATE_LIMITED], "the worker never reached the rate limit")
    # The other callers do not read the header.
    if deployment.caller == "url":
        deployment.expect(service.early_ct == 0, f"{service.early_ct} requests ignored Retry-After")


def retry_after_seconds(deployment: Deployment) -> None:
    """A burst needs 15 windows of a second. Ten attempts at the header's interval would not last that long."""
    limit_rate(deployment, RateLimit(5, seconds=1))


def retry_after_date(deployment: Deployment) -> None:
    """A burst needs three windows, each of which is longer than the first backoff."""
    limit_rate(deployment, RateLimit(30, seconds=10, as_date=True))


def throttled_backlog(deployment: Deployment) -> None:
    """A backlog is a hundred times as large as the limit for one second."""
    limit_rate(deployment, RateLimit(20, seconds=1), job_ct=2000)


def long_outage(deployment: Deployment) -> None:
    """The service refuses connections for 15 minutes. Eight jobs are too few to open the breaker."""
    service = deployment.service
    # The outage can use all attempts but the last. No queue could save a job that then fails at random.
    service.failure_rate = 0
    service.stop()
    deployment.start_worker()
    deployment.send(deployment.new_jobs(8))
    sleep(LONG_OUTAGE_SECONDS)
    deployment.expect(deployment.count("hooks_attempts") > 8 * 5, "the jobs were not retried during the outage")
    service.start()
    deployment.finish()


def long_outage_busy(deployment: Deployment) -> None:
    """A proxy answers 502 for 15 minutes, while jobs keep arriving. That is longer than the breaker delays a job."""
    service = deployment.service
    service.outage = BAD_GATEWAY
    deployment.start_worker()
    deployment.send(deployment.new_jobs(200))
    with deployment.stream():
        sleep(LONG_OUTAGE_SECONDS)
    service.outage = None
    deployment.finish()


def continue_outage(deployment: Deployment) -> None:
    """Waits for the worker's reaction too, because a busy machine would otherwise make few attempts in the outage."""
    sleep(9)
    query = "SELECT FROM vtq.health('hooks') WHERE state = 'breaker_open' OR NOT EXISTS (SELECT FROM vtq.hooks)"
    until("the breaker to open, or the jobs to die", lambda: deployment.db.execute(query).rowcount)


def flap(deployment: Deployment) -> None:
    """An outage lasts at least three times as long as a job's attempts. Four times, the service answers one request."""
    service = deployment.service
    service.outage = BAD_GATEWAY
    deployment.start_worker(*SHORT_RETRIES)
    deployment.send(deployment.new_jobs(200))
    for _ in range(4):
        continue_outage(deployment)
        service.spared_ct = 1
    continue_outage(deployment)
    service.outage = None
    deployment.finish()


def restart(deployment: Deployment) -> None:
    """Twice, the service drops its connections and refuses new ones, while jobs keep arriving."""
    service = deployment.service
    deployment.start_worker()
    with deployment.stream():
        for _ in range(2):
            accepted_ct = service.answers()[None]
            until("jobs to complete", lambda before=accepted_ct: service.answers()[None] >= before + 10)
            service.stop()
            deployment.send(deployment.new_jobs(30))
            sleep(20)
            service.start()
    deployment.finish()


def hang(deployment: Deployment) -> None:
    """The service answers nothing until every slot has timed out twice."""
    service = deployment.service
    service.outage = HANG
    deployment.start_worker("--timeout", "10s")
    deployment.send(deployment.new_jobs(40))
    until("requests to time out", lambda: service.answers()[HANG] > 20)
    service.outage = None
    deployment.finish()


def webhooks(deployment: Deployment) -> None:
    """A file of messages meets a rate limit, and a service that is down for 12 s of every 15 s during the first 45 s."""
    service = deployment.service
    service.rate_limit = RateLimit(20, seconds=1)
    service.outage = BAD_GATEWAY
    deployment.start_worker()
    deployment.run("send", "hooks", "--file", str(deployment.site.messages))
    deployment.sent.update(map(canonical, deployment.site.messages.read_bytes().splitlines()))
    for _ in range(3):
        service.outage = BAD_GATEWAY
        sleep(12)
        service.outage = None
        sleep(3)
    deployment.finish()
