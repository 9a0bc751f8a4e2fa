"""The rule of rounds.py, on simulated counts of interrupted jobs."""

import random

import pytest
from rounds import Rounds

COMPARISONS = 1000


def alarms(slots, share, seed):
    """Counts the comparisons that fail, if a regression repeats further jobs in this share of the trials."""
    chance = random.Random(seed)

    def interrupted(_number):
        return sum(chance.random() < 0.5 for _ in range(slots))

    def regressed(number):
        return interrupted(number) + (slots + 1) * (chance.random() < share)

    rounds = (Rounds(interrupted, regressed, lambda _: False, int.__lt__) for _ in range(COMPARISONS))
    return sum(each.run() is not None for each in rounds)


@pytest.mark.parametrize("slots", [0, 4, 12])
def test_a_regression_in_half_of_the_trials_is_caught(slots):
    assert alarms(slots, 0.5, seed=1) >= 0.9 * COMPARISONS


@pytest.mark.parametrize("slots", [0, 4, 12])
def test_a_regression_in_every_trial_is_always_caught(slots):
    assert alarms(slots, 1, seed=2) == COMPARISONS


@pytest.mark.parametrize("slots", [0, 4, 12])
def test_equal_builds_pass(slots):
    assert alarms(slots, 0, seed=3) == 0
