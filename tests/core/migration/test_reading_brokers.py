"""A ZooKeeper-mode broker that reads znodes during the controller's writes still ends up with the log's metadata."""

from random import Random

import pytest
import trio
import trio.testing

from pykraft.core.migration import merged_changes
from tests.core.migration.readers.story import Story
from tests.support.profile import sampled_seeds

pytestmark = pytest.mark.integration


def findings(seed, monkeypatch):
    with monkeypatch.context() as patch:
        if seed % 4 == 3:  # More changes wait for ZooKeeper than the controller remembers.
            patch.setattr(merged_changes, "PENDING_KEYS_MAX", 5)
        patch.setattr(trio._core._run, "_ALLOW_DETERMINISTIC_SCHEDULING", True)
        patch.setattr(trio._core._run, "_r", Random(seed))
        story = Story(seed)
        trio.run(story.run, clock=trio.testing.MockClock(autojump_threshold=0))
    return story.findings


@pytest.mark.reaches(
    "the controller writes during a broker's start",
    "a write fails",
    "a new leader finds ZooKeeper behind",
    "a transaction is full",
    "a spelling is deleted",
    "the operator deletes a spelling",
)
def test_a_broker_ends_up_consistent_with_the_metadata_log_even_if_it_reads_znodes_during_writes(monkeypatch):
    all_seeds = sampled_seeds(12, fixed=60, nightly=300)
    found = {seed: lines[:3] for seed in all_seeds if (lines := findings(seed, monkeypatch))}
    assert not found, "\n".join(f"seed {seed}: {line}" for seed, lines in found.items() for line in lines)
