"""Tests `zk diff` when metadata changes after it reads ZooKeeper and before it reads the log."""

from random import Random

import pytest

from pykraft.client.zk_reader import read_contents
from pykraft.core.migration.zk_contents import PlainPasswords
from pykraft.core.migration.zk_planner import ZkPlanner
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.producer_ids_record import ProducerIdsRecord
from pykraft.toolkit.migration.comparison.zk_comparison import missing_operations
from pykraft.zookeeper import paths
from tests.core.migration.random_changes import random_change
from tests.core.migration.zk_sides import EPOCH, TOPIC, Sides, config, topic, topic_id


async def compared(sides, before_reading, settle_s=0):
    """Return the differences between ZooKeeper and the image.

    `before_reading` is called with the attempt's number, after ZooKeeper has been read and before the image is.
    """
    readings = []

    async def read(compare):
        readings.append(None)
        await before_reading(len(readings))
        return compare(sides.image)

    return await missing_operations(sides.port, read, PlainPasswords(), settle_s)


async def change_at_random(sides, rng, *, is_written=True):
    for _ in range(20):
        if (record := random_change(sides.image, rng)) is not None:
            sides.apply(record)
            delta = sides.image.take_delta()
            if is_written and delta is not None:
                await sides.run(ZkPlanner(EPOCH).delta(sides.image, delta))


@pytest.mark.parametrize("seed", range(12))
async def test_changes_written_to_zookeeper_during_the_comparison_are_not_reported_as_differences(seed, autojump_clock):
    sides, rng = Sides(), Random(seed)
    await change_at_random(sides, rng)

    async def change(reading):
        if reading <= 3:
            await change_at_random(sides, rng)

    assert await compared(sides, change, settle_s=5) == []


@pytest.mark.parametrize("seed", range(12))
async def test_persistent_differences_are_still_reported_after_zookeeper_is_reread(seed, autojump_clock):
    sides, rng = Sides(), Random(seed)
    await change_at_random(sides, rng)
    await change_at_random(sides, rng, is_written=False)
    contents = await read_contents(sides.port, PlainPasswords(), strict=False)
    expected = ZkPlanner(EPOCH, with_versions=False, tidies=False).reconcile(sides.image, contents)

    async def nothing(_):
        pass

    assert expected
    assert await compared(sides, nothing, settle_s=5) == expected


async def test_the_comparison_rereads_only_the_znodes_that_differed(autojump_clock, monkeypatch):
    sides, read_paths = Sides(), []
    await sides.follow(*(record for number in range(1, 30) for record in topic(number, f"t{number}")))
    read_many = sides.port.read_many

    async def recording(requests):
        read_paths.extend(each.path for each in requests)
        return await read_many(requests)

    async def change(reading):
        await sides.follow(config(TOPIC, f"t{reading}", "retention.ms", "5"))
        if reading == 1:
            await sides.follow(ProducerIdsRecord(next_producer_id=1000))
            monkeypatch.setattr(sides.port, "read_many", recording)

    assert await compared(sides, change) == []
    assert {paths.topic_of(path) or path for path in read_paths} == {"t1", paths.PRODUCER_ID_BLOCK}


async def test_a_wrong_partition_znode_is_reported_but_concurrent_changes_to_its_topic_are_not(autojump_clock):
    sides = Sides()
    await sides.follow(*topic(1, "orders", 200))
    wrong = paths.topic_partition_state("orders", 0)
    sides.set(wrong, '{"controller_epoch":7,"leader":1,"version":1,"leader_epoch":3,"isr":[1]}')

    async def change(reading):
        await sides.follow(PartitionChangeRecord(partition_id=reading, topic_id=topic_id(1), isr=[0]))
        if reading % 2:
            await sides.follow(config(TOPIC, "orders", "retention.ms", str(reading)))

    (found,) = await compared(sides, change, settle_s=5)
    assert [op.path for op in found.ops] == [wrong]
