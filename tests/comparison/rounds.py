"""Decides from repeated trials whether the work tree is worse than the release. Counts vary, because processes race.

A trial of the work tree is *worse* if it is worse than every trial of the release. Among equal builds that is rare, because
the release gets as many trials as the work tree while there is such a trial.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Generic, TypeVar

Trial = TypeVar("Trial")

# A regression that shows in half of its trials escapes these once in 16 comparisons.
MIN_TRIALS = 4
# That many worse trials are a regression.
MAX_WORSE = 12
MAX_TRIALS = 40


@dataclass
class Rounds(Generic[Trial]):
    # Each gets the number of its trial.
    measure_previous: Callable[[int], Trial]
    measure_current: Callable[[int], Trial]
    # Whether a trial of the work tree is wrong, whatever the release does.
    has_failed: Callable[[Trial], object]
    # Whether the second trial is worse than the first.
    is_worse: Callable[[Trial, Trial], object]
    previous: list[Trial] = field(default_factory=list)
    current: list[Trial] = field(default_factory=list)

    def worse(self) -> list[Trial]:
        return [now for now in self.current if all(self.is_worse(before, now) for before in self.previous)]

    def run(self) -> Trial | None:
        """Returns a trial of the work tree that has failed, or that shows a regression."""
        self.previous.append(self.measure_previous(1))
        while len(self.current) < MAX_TRIALS:
            self.current.append(self.measure_current(len(self.current) + 1))
            if self.has_failed(self.current[-1]):
                return self.current[-1]
            while self.worse() and len(self.previous) < len(self.current):
                self.previous.append(self.measure_previous(len(self.previous) + 1))
            worse = self.worse()
            if len(worse) >= MAX_WORSE:
                return worse[-1]
            if not worse and len(self.current) >= MIN_TRIALS:
                break
        return None

    def summary(self) -> str:
        worse = f", of which {len(self.worse())} were worse" if self.worse() else ""
        return f"{len(self.previous)}/{len(self.current)} trials{worse}"
