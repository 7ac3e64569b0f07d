"""Selects the tests' seeds and releases by the variable PYKRAFT_PROFILE. Only this module reads it and PYKRAFT_SEED.

| profile   | tests, releases and parameter sets | seeds                             |
|-----------|------------------------------------|-----------------------------------|
| none (CI) | a fixed sample                     | a few fixed ones                  |
| `release` | all                                | those of CI, and a few new ones   |
| `nightly` | all                                | many new ones                     |

New seeds begin at PYKRAFT_SEED, which `tools/test nightly` and `tools/test release` choose and print.
"""

import math
import os
from random import Random

import pytest

PROFILE = os.environ.get("PYKRAFT_PROFILE", "")
NIGHTLY = PROFILE in ("nightly", "release")
"""Whether the tests, releases and parameter sets run that CI leaves to the night."""
MANY_EXAMPLES = PROFILE == "nightly"
"""Whether a generated test tries far more examples than in CI."""
FIRST_SEED = int(os.environ.get("PYKRAFT_SEED", "0")) if NIGHTLY else 0
NEW_SEEDS_SHARE = 0.25
"""The number of new seeds in the profile `release`, as a share of CI's. Every test gets at least one."""


def nightly_environment(seed, profile="nightly"):
    """Return the environment variables of a run with this profile, whose new seeds begin at `seed`."""
    return {"PYKRAFT_PROFILE": profile, "PYKRAFT_SEED": str(seed)}


def chosen(*always, nightly=()):
    """Return the values that a test runs with, such as releases: some in every build, and the others only at night."""
    return (*always, *nightly) if NIGHTLY else always


def seeds(always, *, nightly):
    """Return the seeds for a random test: `always` fixed seeds normally, or `nightly` fresh seeds in a nightly run.

    A release keeps the fixed seeds, which are known to reach the test's situations, and adds a few fresh ones. Name the
    test's parameter `seed`, so that its id is the same in every run.
    """
    if PROFILE == "release":
        return sorted({*range(always), *range(FIRST_SEED, FIRST_SEED + math.ceil(always * NEW_SEEDS_SHARE))})
    return range(FIRST_SEED, FIRST_SEED + (nightly if MANY_EXAMPLES else always))


def seed_id(seed):
    """Return a fresh seed's part of a test id, which is relative to the first seed, or None for a fixed seed."""
    if seed < FIRST_SEED:
        return None
    return f"new-{seed - FIRST_SEED}" if PROFILE == "release" else str(seed - FIRST_SEED)


def sampled_for_release(values, count):
    """Return all `values`, or for a release only `count` of them, which are drawn anew for each release."""
    return Random(FIRST_SEED).sample(list(values), count) if PROFILE == "release" else values


def sampled_seeds(always, *, fixed, nightly):
    """Return the seeds for a test that loops over them.

    CI gets the first `always`. The nightly run gets the first `fixed`, and `nightly` fresh ones.
    """
    return sorted({*seeds(always, nightly=nightly), *chosen(nightly=range(fixed))})


def fixed_nightly_seeds(numbers):
    """Return pytest parameters for seeds that CI has no time for, and that are the same in every nightly run."""
    return chosen(nightly=[pytest.param(seed, id=f"fixed-{seed}") for seed in numbers])
