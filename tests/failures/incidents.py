"""Scenarios with dead letters. An operator follows them from the alert to an empty dead-letter queue."""

import json
from collections import Counter, defaultdict
from collections.abc import Hashable

from callers import visible_part
from deployment import SHORT_RETRIES, Deployment
from errors import EXPIRED_TOKEN, LASTING, UNAVAILABLE, Error
from harness import until
from service import Service, canonical

SHORTER_TIMES = (*SHORT_RETRIES, "--timeout", "10s")
PACE = ("--rate", "50/s", "--max-failures", "5")
JOBS_PER_ERROR = 5
# A paced retry of an unfixed bug must stop within this many messages.
RETRY_LIMIT = 200


def start_with_alerts(deployment: Deployment) -> Service:
    """Starts the worker, and another that posts the notices. Returns the service that receives them."""
    chat = deployment.enter_context(Service(deployment.site.seed, failure_rate=0))
    deployment.run("queue", "create", "alerts")
    deployment.start_worker(*SHORTER_TIMES, "--on-dead", "alerts", "--on-dead-every", "10m", "--chat")
    program = str(deployment.site.callers.build.program)
    deployment.start("alerts", [program, "start", "--queues", "alerts", "--url", chat.url])
    return chat


def send_bad_jobs(deployment: Deployment, errors: list[Error]) -> None:
    """Sends one job for each error, and waits until all are dead letters."""
    payloads = deployment.new_jobs(len(errors))
    deployment.service.bugs = dict(zip(map(canonical, payloads), errors, strict=True))
    deployment.send(payloads)
    until("the bad jobs to die", lambda: deployment.count("hooks_dlq") >= len(errors))
    good_ct = len(deployment.dead_letters().keys() - deployment.service.bugs.keys())
    deployment.expect(good_ct == 0, f"{good_ct} good jobs are dead letters")


def investigate(deployment: Deployment, chat: Service) -> list[str]:
    """Checks the alerts and doctor against the causes, and returns those, the most frequent first."""
    until("the alerts", lambda: deployment.count("alerts") == 0)
    alerts = Counter(json.loads(notice)["cause"] for notice in chat.accepted().elements())
    findings = [finding["code"] for finding in deployment.json("doctor", "hooks")]
    listed = [row["cause"] for row in deployment.json("dlq", "causes", "hooks", "--limit", "1000")]
    # This is for the reader of operator.log.
    deployment.run("dlq", "causes", "hooks", "--limit", "1000")
    deployment.expect("queue.dead_letters" in findings, f"doctor reports only {findings}")
    deployment.expect(alerts == Counter(listed), f"{alerts.total()} alerts for {len(listed)} causes")
    return listed


def check_causes(deployment: Deployment) -> None:
    """Compares each dead letter's cause with the service's last answer, which may be one of its random failures."""
    causes: dict[Hashable, Counter[str]] = defaultdict(Counter)
    for payload, cause in deployment.dead_letters().items():
        last_error = deployment.service.history[payload][-1]
        causes[visible_part(deployment.caller, last_error)][cause] += 1
    # One stray letter is allowed, because a random ID can look like a name.
    split = [error for error, counts in causes.items() if counts.total() - max(counts.values()) > 1]
    owners = defaultdict(list)
    for error, counts in causes.items():
        for cause in counts:
            owners[cause].append(error)
    merged = sorted({" + ".join(sorted(errors)) for errors in owners.values() if len(errors) > 1})
    deployment.expect(not split, f"errors with several causes: {', '.join(sorted(split))}")
    deployment.expect(not merged, f"errors that share a cause: {', '.join(merged)}")


def retry_status(deployment: Deployment) -> dict:
    query = "SELECT to_jsonb(s) FROM vtq.redrive_status('hooks') AS s"
    return deployment.db.execute(query).fetchone()[0]


def retry_after_fix(deployment: Deployment, cause: str) -> None:
    """Runs the manual's two commands. A trial stops at any failure, so the operator repeats it after a random one."""
    while cause in deployment.dead_letters().values():
        random_ct = deployment.service.answers()[UNAVAILABLE]
        if deployment.run("dlq", "retry-all", "hooks", "--cause", cause, "--trial", "5").returncode == 0:
            break
        if deployment.service.answers()[UNAVAILABLE] == random_ct:
            deployment.faults.append("the trial failed after the fix")
            return
    if cause in deployment.dead_letters().values():
        check_finished(deployment, deployment.run("dlq", "continue", "hooks", *PACE).returncode)


def check_finished(deployment: Deployment, exit_code: int) -> None:
    status = retry_status(deployment)
    progress = f"{status['sent_ct']} of {status['total_ct']} sent, and {status['failed_ct']} reported as failed"
    is_finished = exit_code == 0 and status["sent_ct"] == status["total_ct"] and status["failed_ct"] == 0
    deployment.expect(is_finished, f"after the fix, the paced retry exited with {exit_code}: {progress}")


def retry_the_rest(deployment: Deployment) -> None:
    if deployment.count("hooks_dlq"):
        check_finished(deployment, deployment.run("dlq", "retry-all", "hooks", *PACE).returncode)


def many_errors(deployment: Deployment) -> None:
    """Each of the service's errors hits a few jobs among good ones."""
    chat = start_with_alerts(deployment)
    with deployment.stream():
        send_bad_jobs(deployment, LASTING * JOBS_PER_ERROR)
        first_cause = investigate(deployment, chat)[0]
        check_causes(deployment)

        deployment.service.bugs = {}
        others = {payload: cause for payload, cause in deployment.dead_letters().items() if cause != first_cause}
        retry_after_fix(deployment, first_cause)
        deployment.expect(deployment.dead_letters() == others, "the retry of a cause did not take exactly its letters")
        retry_the_rest(deployment)
    deployment.finish()


def retry_before_fix(deployment: Deployment, cause: str) -> None:
    trial = deployment.run("dlq", "retry-all", "hooks", "--cause", cause, "--trial", "5")
    deployment.expect(trial.returncode == 1, "the trial passed before the fix")

    retry = deployment.run("dlq", "retry-all", "hooks", "--cause", cause, *PACE)
    status = retry_status(deployment)
    is_stopped = retry.returncode == 1 and status["stop_reason"] == "too_many_failures"
    deployment.expect(is_stopped, f"before the fix, the paced retry is {status['state']}")
    deployment.expect(status["sent_ct"] <= RETRY_LIMIT, f"before the fix, it retried {status['sent_ct']} letters")


def expired_token(deployment: Deployment) -> None:
    """One error hits many jobs. The operator retries them too early, and again after the fix."""
    chat = start_with_alerts(deployment)
    with deployment.stream():
        send_bad_jobs(deployment, [EXPIRED_TOKEN] * (RETRY_LIMIT + 100))
        cause = investigate(deployment, chat)[0]
        check_causes(deployment)
        retry_before_fix(deployment, cause)

        deployment.service.bugs = {}
        retry_after_fix(deployment, cause)
        deployment.drain()
        retry_the_rest(deployment)
    deployment.finish()
