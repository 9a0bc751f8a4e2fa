"""Decides whether the work tree is worse than the previous release."""

from collections.abc import Iterator
from dataclasses import dataclass

from applications import Application


@dataclass(frozen=True)
class Counts:
    """What happened in one trial."""

    good_dead: int
    bad_dead: int
    completed: int
    sent: int
    # The starts of each job by its kind, in descending order. Jobs of one kind are interchangeable.
    starts: dict[str, list[int]]
    imports: int
    # The normal processes that continued without their port.
    conflicts: int
    flushed: int
    closed_ports: int
    # Why the scenario did not finish.
    error: str


def failures(counts: Counts) -> Iterator[str]:
    """Describes what is wrong in a trial, whatever the other build does."""
    if counts.good_dead:
        yield f"good jobs were dead-lettered: {counts.good_dead}"
    if counts.error:
        yield counts.error
    elif lost := counts.sent - counts.completed - counts.good_dead - counts.bad_dead:
        yield f"jobs were neither completed nor dead-lettered: {lost}"


def regressions(application: Application, previous: Counts, current: Counts) -> Iterator[str]:
    if current.flushed < previous.flushed:
        yield "fewer buffered writes were flushed"
    if current.closed_ports > previous.closed_ports:
        yield "a health port stayed closed"
    # A build that gives up on jobs needs fewer starts and imports, so it sets no limit for them.
    if any(failures(previous)):
        return

    for kind, starts in current.starts.items():
        earlier = previous.starts.get(kind, [])
        # A crasher starts once more if it follows another suspect in an extra process. That interrupts no other job.
        allowed = int(kind == "crash" and not application.is_pipe)
        if any(now > before + allowed for now, before in zip(starts, earlier, strict=False)):
            yield f"the {kind} jobs started {starts} times instead of {earlier}"
    # A process that has continued without its port may be replaced once. The release's imports include its own replacements.
    limit = previous.imports + max(current.conflicts - previous.conflicts, 0)
    if current.imports > limit:
        yield f"{current.imports} imports, but at most {limit} are allowed"
