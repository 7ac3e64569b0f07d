"""Tests that no simulated scenario loses acknowledged data, and that the simulator detects injected bugs."""

import pytest

from pykraft.simulator.seeds import SCENARIOS, play, simulation
from pykraft.simulator.trace import lines
from tests.simulator import migration_mutants as migration_mutants  # adds its own
from tests.simulator import replication_mutants as replication_mutants
from tests.simulator import transaction_mutants as transaction_mutants
from tests.simulator.mutants import MUTANTS
from tests.support.profile import MANY_EXAMPLES, sampled_seeds

FIXED_SEEDS = {"quorum": 300, "migration": 10, "replication": 300, "transactions": 40, "backups": 10}
SEARCHED_SEEDS = 300
PARTS = 100 if MANY_EXAMPLES else 10
CAUGHT_DEFECTS = {"a_half_done_copy_is_left_open": pytest.mark.defect("a transaction is open")}
"""The pytest marks for injected bugs that pykraft itself notices and logs."""


@pytest.mark.sample(every=5)
@pytest.mark.integration
@pytest.mark.parametrize("part", range(PARTS))
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_no_seed_violates_an_invariant(scenario: str, part: int) -> None:
    fixed = FIXED_SEEDS[scenario]
    for seed in sampled_seeds(fixed, fixed=fixed, nightly=10_000)[part::PARTS]:
        simulation(scenario, seed + 1).run()


@pytest.mark.sample(every=4)
@pytest.mark.integration
@pytest.mark.parametrize("name", [pytest.param(name, marks=CAUGHT_DEFECTS.get(name, ())) for name in MUTANTS])
def test_the_simulator_detects_each_injected_bug(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    mutant = MUTANTS[name]
    mutant.change(monkeypatch)
    outcome = play(mutant.scenario, mutant.seed)
    if not mutant.is_found_by(outcome):
        # Whatever changes the order of steps makes another story of each seed.
        finding = (seed for seed in range(1, SEARCHED_SEEDS) if mutant.is_found_by(play(mutant.scenario, seed)))
        pytest.fail(
            f"seed {mutant.seed} no longer finds the mistake, so the product behaves differently. If that is no bug,"
            f" give `@mutant` the first seed that finds it: {next(finding, None)}"
        )
    assert outcome.trace


@pytest.mark.integration
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_the_same_seed_gives_the_same_run(scenario: str) -> None:
    first, second = simulation(scenario, 7), simulation(scenario, 7)
    first.run()
    second.run()
    assert list(lines(first.notes)) == list(lines(second.notes))
    assert first.now_ms == second.now_ms


@pytest.mark.integration
def test_the_simulator_detects_lost_records_if_a_follower_fetches_with_a_wrong_epoch(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    mutant = MUTANTS["a_follower_sends_the_epoch_of_its_last_batch"]
    mutant.change(monkeypatch)
    assert any("record is lost" in (play("replication", seed).failure or "") for seed in range(mutant.seed, 201))
