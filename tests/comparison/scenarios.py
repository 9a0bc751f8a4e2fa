"""The faults. Long jobs run until a scenario lets them finish, so a fault always interrupts the same jobs."""

import os
import signal
from collections.abc import Callable
from contextlib import suppress

from harness import Unfinished
from trial import Trial
from worker import Worker

LONG_JOBS = 4
# Only time can show that a port stays closed.
PORT_SECONDS = 30


def deployment(trial: Trial) -> None:
    """A new worker starts, and the old one gets SIGTERM while its long jobs run."""
    old = trial.workers[0]
    run_job(trial, "ingest")
    start_long_jobs(trial)
    trial.start_worker()
    old.terminate()
    run_job(trial, "short")
    finish_long_jobs(trial)
    await_exit(trial, old)


def kill(trial: Trial) -> None:
    """The whole worker is killed, which uses an attempt of each running job."""
    start_long_jobs(trial, max_attempts=3)
    trial.workers[0].kill()
    trial.start_worker()


def hang(trial: Trial) -> None:
    """A job ignores its timeout, in both of its attempts."""
    start_long_jobs(trial)
    (hung,) = trial.send("hang", timeout=4, max_attempts=2)
    trial.wait_until("the job hangs", lambda: trial.starts()[hung] or hung not in trial.queued())
    imports = trial.events("import")
    trial.wait_until("its process is replaced", lambda: trial.events("import") != imports or hung not in trial.queued())


def crash(trial: Trial) -> None:
    """The handler process is killed from outside."""
    kill_process(trial, start_long_jobs(trial))


def two_crashes(trial: Trial) -> None:
    """The process that reruns the interrupted jobs is killed too."""
    jobs = start_long_jobs(trial)
    kill_process(trial, jobs)
    kill_process(trial, jobs)


def two_crashes_two_workers(trial: Trial) -> None:
    jobs = start_long_jobs(trial)
    trial.start_worker()
    kill_process(trial, jobs)
    kill_process(trial, jobs)


def two_crashes_other_jobs(trial: Trial) -> None:
    """The second crash interrupts other jobs than the first."""
    crash(trial)
    finish_long_jobs(trial)
    crash(trial)


def crasher(trial: Trial) -> None:
    """A job crashes every process that runs it."""
    send_crashers(trial, start_long_jobs(trial), 1)


def two_crashers(trial: Trial) -> None:
    send_crashers(trial, start_long_jobs(trial), 2)


SCENARIOS: dict[str, Callable[[Trial], None]] = {
    "deployment": deployment,
    "kill": kill,
    "hang": hang,
    "crash": crash,
    "two-crashes": two_crashes,
    "two-crashes-two-workers": two_crashes_two_workers,
    "two-crashes-other-jobs": two_crashes_other_jobs,
    "crasher": crasher,
    "two-crashers": two_crashers,
}


def play(scenario: str, trial: Trial) -> None:
    """Runs a scenario between a normal start and a graceful shutdown."""
    if scenario == "hang":
        trial.flags.append("--grace=3s")
    trial.start_worker()
    run_job(trial, "short")
    SCENARIOS[scenario](trial)
    finish_long_jobs(trial)
    if trial.application.listen:
        answers = [trial.holds_eventually(worker.answers, PORT_SECONDS) for worker in trial.running_workers()]
        trial.closed_ports = answers.count(False)
    run_job(trial, "ingest")
    for worker in trial.running_workers():
        worker.terminate()
        await_exit(trial, worker)


def run_job(trial: Trial, kind: str) -> None:
    sent = trial.send(kind)
    trial.wait_until(f"the {kind} job has ended", lambda: not sent & trial.queued())


def start_long_jobs(trial: Trial, **options: object) -> set[int]:
    (trial.directory / "hold").touch()
    jobs = trial.send("long", LONG_JOBS, **options)
    trial.wait_until("the long jobs have started", lambda: jobs <= trial.starts().keys())
    return jobs


def finish_long_jobs(trial: Trial) -> None:
    """Also runs a short job, which arrives while the worker recovers."""
    (trial.directory / "hold").unlink(missing_ok=True)
    trial.send("short")
    trial.wait_until("the queue is empty", lambda: not trial.queued())


def kill_process(trial: Trial, jobs: set[int]) -> None:
    """Kills the process that last started one of these jobs, and waits until another process starts one."""

    def processes() -> list[int]:
        return [event.pid for event in trial.events("start") if event.msg_id in jobs]

    before = processes()
    with suppress(ProcessLookupError):
        os.kill(before[-1], signal.SIGKILL)
    trial.wait_until("a job is rerun", lambda: set(processes()[len(before) :]) - {before[-1]} or jobs - trial.queued())


def send_crashers(trial: Trial, jobs: set[int], count: int) -> None:
    """Waits until the crashers no longer share a process. A job that is sent earlier would race with the next crash."""
    crashers = trial.send("crash", count, max_attempts=2)
    crashes = 1 if trial.application.is_pipe else 2
    trial.wait_until("a job is rerun", lambda: any(trial.starts()[msg_id] > crashes for msg_id in jobs | crashers))


def await_exit(trial: Trial, worker: Worker) -> None:
    trial.wait_until(f"{worker.name} has exited", lambda: worker.process.poll() is not None)
    if worker.process.returncode != 0:
        raise Unfinished(f"{worker.name} exited with {worker.process.returncode} after SIGTERM")
