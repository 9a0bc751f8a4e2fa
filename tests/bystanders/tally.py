"""Counts what a fault has cost the bystanders: the jobs that no faulty worker held."""

import math
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field


@dataclass(frozen=True)
class Start:
    name: str
    worker: int
    at: float


@dataclass(frozen=True)
class Cost:
    bystanders: int
    repeated: int
    dead: int
    longest_wait: float


@dataclass
class Tally:
    # When each job's send was committed.
    sent: dict[str, float] = field(default_factory=dict)
    # The jobs that are no bystanders.
    affected: set[str] = field(default_factory=set)
    # Waits count from this time, and not while the database is unavailable.
    began_at: float = 0
    outage: tuple[float, float] = (0, 0)

    @contextmanager
    def during_outage(self) -> Iterator[None]:
        began_at = time.time()
        yield
        self.outage = (began_at, time.time())

    def wait(self, name: str, started_at: float) -> float:
        sent_at = max(self.sent[name], self.began_at)
        excused = min(started_at, self.outage[1]) - max(sent_at, self.outage[0])
        return started_at - sent_at - max(excused, 0)

    def cost(self, starts: list[Start], dead_letters: list[str]) -> Cost:
        bystanders = self.sent.keys() - self.affected
        times = {name: [start.at for start in starts if start.name == name] for name in bystanders}
        return Cost(
            bystanders=len(bystanders),
            repeated=sum(len(each) > 1 for each in times.values()),
            dead=len(bystanders.intersection(dead_letters)),
            longest_wait=max(self.wait(name, min(each, default=math.inf)) for name, each in times.items()),
        )
