"""Tests on random metadata that a reconcile finds nothing to write after incremental writes or an earlier reconcile."""

from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pykraft.core.image.metadata_image import MetadataImage
from tests.support.situations import reached

from .random_changes import random_change
from .zk_sides import WRITER, Sides

pytestmark = pytest.mark.integration


@pytest.mark.reaches("a topic is deleted", "a topic is recreated", "a partition changes", "an ACL is removed")
@settings(max_examples=60)
@given(seed=st.integers(0, 2**32), size=st.integers(1, 12))
async def test_writing_random_deltas_leaves_nothing_to_reconcile(seed: int, size: int) -> None:
    rng, sides = Random(seed), Sides()
    for _ in range(12):
        for _ in range(size):
            record = random_change(sides.image, rng)
            if record is not None:
                sides.apply(record)
        delta = sides.image.take_delta()
        if delta is not None:
            for change in delta.topics.values():
                is_removed = change.removed is not None
                reached("a topic is deleted", is_removed)
                reached("a topic is recreated", is_removed and change.name in sides.image.topics_by_name)
                reached("a partition changes", not is_removed and any(change.partitions.values()))
            reached("an ACL is removed", delta.acls.keys() - sides.image.acls.keys())
            await sides.run(WRITER.delta(sides.image, delta))
        assert await sides.reconcile() == {}


@pytest.mark.reaches("a topic is only in ZooKeeper", "a topic has another id")
@settings(max_examples=60)
@given(seed=st.integers(0, 2**32))
async def test_one_reconcile_makes_zookeeper_match_any_random_image(seed: int) -> None:
    rng, sides = Random(seed), Sides()
    for _ in range(3):
        in_zookeeper = set(sides.image.topics_by_name)
        sides.image = MetadataImage()
        for _ in range(25):
            record = random_change(sides.image, rng)
            if record is not None:
                sides.apply(record)
        reached("a topic is only in ZooKeeper", in_zookeeper.difference(sides.image.topics_by_name))
        reached("a topic has another id", in_zookeeper.intersection(sides.image.topics_by_name))
        await sides.reconcile()
        assert await sides.reconcile() == {}
