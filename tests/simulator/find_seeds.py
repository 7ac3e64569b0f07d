"""`python -m tests.simulator.find_seeds [NAME…]` sets each `@mutant` to the first seed that detects its bug.

Run it after changing the simulator or the voter, because each seed then produces a different run. It exits with 1 if a
bug is not detected within SEEDS_MAX seeds.
"""

import re
import sys
from pathlib import Path
from typing import Final

import pytest

from pykraft.simulator.seeds import play
from tests.simulator import migration_mutants, mutants, replication_mutants, transaction_mutants

SEEDS_MAX: Final = 2_000


def first_seed(mutant: mutants.Mutant) -> int | None:
    """Return the first seed with which the simulator detects the mutant, or None."""
    with pytest.MonkeyPatch.context() as patch:
        mutant.change(patch)
        for seed in range(1, SEEDS_MAX + 1):
            if mutant.is_found_by(play(mutant.scenario, seed)):
                return seed
    return None


def main(names: list[str]) -> int:
    """Find a seed for each named mutant (all by default) and write it into the source. Return the exit code."""
    missed = 0
    for name in names or mutants.MUTANTS:
        seed = first_seed(mutants.MUTANTS[name])
        missed += seed is None
        sys.stdout.write(f"{name}: {seed or f'not within {SEEDS_MAX} seeds'}\n")
        sys.stdout.flush()
        if seed is not None:
            for module in (mutants, migration_mutants, replication_mutants, transaction_mutants):
                path = Path(module.__file__)
                found = re.sub(rf"@mutant\(\d+(.*\)\ndef {name}\()", rf"@mutant({seed}\1", path.read_text())
                path.write_text(found)
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
