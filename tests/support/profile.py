"""Selects the tests' seeds and releases: a fixed sample in every build, and more with PYKRAFT_PROFILE=nightly.

Nightly seeds begin at PYKRAFT_SEED, which `tools/test nightly` chooses and prints. Only this module reads these
variables.
"""

import os

import pytest

NIGHTLY = os.environ.get("PYKRAFT_PROFILE") == "nightly"
FIRST_SEED = int(os.environ.get("PYKRAFT_SEED", "0")) if NIGHTLY else 0


def nightly_environment(seed):
    """Return the environment variables of a nightly run whose seeds begin at `seed`."""
    return {"PYKRAFT_PROFILE": "nightly", "PYKRAFT_SEED": str(seed)}


def chosen(*always, nightly=()):
    """Return the values that a test runs with, such as releases: some in every build, and the others only at night."""
    return (*always, *nightly) if NIGHTLY else always


def seeds(always, *, nightly):
    """Return the seeds for a random test: `always` fixed seeds normally, or `nightly` fresh seeds in a nightly run.

    Name the test's parameter `seed`, so that its id is the same in every nightly run.
    """
    return range(FIRST_SEED, FIRST_SEED + (nightly if NIGHTLY else always))


def sampled_seeds(always, *, fixed, nightly):
    """Return the seeds for a test that loops over them.

    CI gets the first `always`. The nightly run gets the first `fixed`, and `nightly` fresh ones.
    """
    return sorted({*seeds(always, nightly=nightly), *chosen(nightly=range(fixed))})


def fixed_nightly_seeds(numbers):
    """Return pytest parameters for seeds that CI has no time for, and that are the same in every nightly run."""
    return chosen(nightly=[pytest.param(seed, id=f"fixed-{seed}") for seed in numbers])
