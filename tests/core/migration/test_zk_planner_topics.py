"""The ZooKeeper writes for topics and partitions, planned from a delta or by reconciliation."""

import json

import pytest

from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.zookeeper import paths

from .migrating_controller import children, content, make, text
from .zk_sides import EPOCH, TOPIC, Sides, config, partition, topic, topic_id


async def test_a_topic_is_created_as_kafka_writes_it(sides: Sides) -> None:
    assert await sides.both(*topic(1, "t", 2, adding_replicas=[1])) == {"CreateTopic": 1}
    assert content(sides.server, paths.topic("t")) == {
        "version": 3,
        "topic_id": "AAAAAAAAAAAAAAAAAAAAAQ",
        "partitions": {"0": [0, 1], "1": [0, 1]},
        "adding_replicas": {"0": [1], "1": [1]},
        "removing_replicas": {},
    }
    assert content(sides.server, paths.topic_config("t")) == {"version": 1, "config": {}}
    assert text(sides.server, paths.topic_partition("t", 1)) == ""
    assert content(sides.server, paths.topic_partition_state("t", 1)) == {
        "version": 1,
        "leader": 0,
        "leader_epoch": 3,
        "controller_epoch": EPOCH,
        "isr": [0, 1],
    }
    assert sides.config_changes() == ["topics/t"]


async def test_c24_new_partitions_leader_changes_and_reassignments_update_their_znodes(sides: Sides) -> None:
    await sides.both(*topic(1, "t"))
    assert await sides.both(partition(1, 1)) == {"UpdateTopic": 1, "UpdatePartition": 1}
    moved = PartitionChangeRecord(topic_id=topic_id(1), partition_id=0, leader=1, isr=[1], leader_recovery_state=1)
    assert await sides.both(moved) == {"UpdatePartition": 1}
    state = content(sides.server, paths.topic_partition_state("t", 0))
    assert (state["leader"], state["leader_epoch"], state["isr"], state["leader_recovery_state"]) == (1, 4, [1], 1)
    reassigned = PartitionChangeRecord(
        topic_id=topic_id(1), partition_id=0, replicas=[1, 2, 0], adding_replicas=[2], removing_replicas=[0]
    )
    assert await sides.both(reassigned) == {"UpdateTopic": 1, "UpdatePartition": 1}
    assert content(sides.server, paths.topic("t"))["removing_replicas"] == {"0": [0]}


async def test_l24_the_version_of_a_partition_state_znode_equals_the_partition_epoch(sides: Sides) -> None:
    """This holds even if a change affects no field of the znode, or several changes are merged into one write."""
    await sides.both(*topic(1, "t"))
    change = PartitionChangeRecord(topic_id=topic_id(1), partition_id=0, directories=[topic_id(8), topic_id(9)])
    assert await sides.both(change, change, change) == {"UpdatePartition": 1}
    sides.apply(change)
    sides.apply(change)
    assert await sides.reconcile() == {"UpdatePartition": 1}
    version = sides.server.tree.nodes[paths.topic_partition_state("t", 0)].version
    assert version == sides.image.topics_by_name["t"].partitions[0].partition_epoch >= 5
    assert await sides.reconcile() == {}


async def test_deleting_a_topic_removes_its_config_and_all_descendant_znodes(sides: Sides) -> None:
    await sides.both(*topic(1, "t", 2), config(TOPIC, "t", "k", "v"))
    make(sides.server, {"/brokers/topics/t/partitions/7/odd": "x"})
    assert await sides.both(RemoveTopicRecord(topic_id=topic_id(1))) == {"DeleteTopic": 1}
    assert not [path for path in sides.server.tree.nodes if path.startswith(("/brokers/topics/", "/config/topics/"))]


async def test_l4_deleting_a_topic_succeeds_if_its_znodes_are_already_gone(sides: Sides) -> None:
    await sides.both(*topic(1, "t"))
    sides.delete(
        paths.topic_partition_state("t", 0),
        paths.topic_partition("t", 0),
        paths.topic_partitions("t"),
        paths.topic("t"),
    )
    assert await sides.both(RemoveTopicRecord(topic_id=topic_id(1))) == {"DeleteTopic": 1}


@pytest.mark.parametrize("merged", [False, True])
async def test_a_topic_recreated_with_the_same_config_still_has_its_config_znode(sides: Sides, merged: bool) -> None:
    await sides.both(*topic(1, "t", 3), config(TOPIC, "t", "k", "v"))
    again = [*topic(2, "t"), config(TOPIC, "t", "k", "v")]
    if merged:
        counts = await sides.both(RemoveTopicRecord(topic_id=topic_id(1)), *again)
    else:
        await sides.both(RemoveTopicRecord(topic_id=topic_id(1)))
        counts = await sides.both(*again)
    assert counts["CreateTopic"] == 1
    assert content(sides.server, paths.topic("t"))["topic_id"].endswith("Ag")
    assert children(sides.server, paths.topic_partitions("t")) == ["0"]
    assert content(sides.server, paths.topic_config("t"))["config"] == {"k": "v"}


async def test_c51_l16_a_reconcile_replaces_the_znodes_of_a_recreated_topic(sides: Sides) -> None:
    """Kafka's controller creates the new topic before it deletes the old one, and so loses the topic."""
    await sides.follow(*topic(1, "t", 2))
    sides.apply(RemoveTopicRecord(topic_id=topic_id(1)), *topic(2, "t"))
    sides.image.take_delta()
    assert await sides.reconcile() == {"DeleteTopic": 1, "CreateTopic": 1}
    assert content(sides.server, paths.topic("t"))["partitions"] == {"0": [0, 1]}
    assert await sides.reconcile() == {}


async def test_c24_l1_l2_a_reconcile_creates_missing_partitions_and_deletes_extra_ones(sides: Sides) -> None:
    """ZooKeeper has partitions 0, 1 and 5, and the image 0, 1 and 2. The state znode of partition 1 is missing."""
    await sides.follow(*topic(1, "t", 2))
    sides.set(
        paths.topic("t"),
        json.dumps(
            {
                "version": 3,
                "topic_id": "AAAAAAAAAAAAAAAAAAAAAQ",
                "partitions": {"0": [0, 1], "1": [0, 1], "5": [1]},
            }
        ),
    )
    make(sides.server, {paths.topic_partition_state("t", 5): "{}"})
    sides.delete(paths.topic_partition_state("t", 1))
    sides.apply(partition(1, 2))
    sides.image.take_delta()
    assert await sides.reconcile() == {"UpdateTopic": 1, "UpdatePartition": 1, "DeletePartition": 1}
    assert children(sides.server, paths.topic_partitions("t")) == ["0", "1", "2"]
    assert content(sides.server, paths.topic_partition_state("t", 1))["leader"] == 0
    assert await sides.reconcile() == {}


async def test_l1_a_reconcile_recreates_a_topics_missing_partition_znodes(sides: Sides) -> None:
    await sides.follow(*topic(1, "t", 2))
    sides.delete(
        *(
            path
            for number in range(2)
            for path in (paths.topic_partition_state("t", number), paths.topic_partition("t", number))
        )
    )
    sides.delete(paths.topic_partitions("t"))
    assert await sides.reconcile() == {"UpdatePartition": 1}
    assert await sides.reconcile() == {}


async def test_c41_a_reconcile_deletes_a_topic_marked_for_deletion_and_its_marker_znode(sides: Sides) -> None:
    make(
        sides.server,
        {
            paths.topic("going"): '{"version":1,"partitions":{"0":[1]}}',
            paths.topic_partition_state("going", 0): "{}",
            paths.delete_topic("going"): None,
        },
    )
    assert await sides.reconcile() == {"DeleteTopic": 1, "DeletePendingTopicDeletion": 1}
    assert children(sides.server, paths.DELETE_TOPICS) == children(sides.server, paths.BROKER_TOPICS) == []


async def test_a_reconcile_deletes_the_configs_of_nonexistent_topics(sides: Sides) -> None:
    make(sides.server, {paths.topic_config("ghost"): '{"config":{"k":"v"}}', paths.topic_config("empty"): "{}"})
    assert await sides.reconcile() == {"DeleteTopicConfig": 2}
    assert await sides.reconcile() == {}


@pytest.mark.parametrize("field", ["adding_replicas", "removing_replicas"])
async def test_a_reconcile_writes_adding_and_removing_replicas_even_if_the_replica_list_is_unchanged(sides, field):
    await sides.both(*topic(1, "t"))
    for replicas in ([0], [1], [0], []):
        sides.apply(PartitionChangeRecord(topic_id=topic_id(1), partition_id=0, **{field: replicas}))
        await sides.reconcile()
        assert content(sides.server, paths.topic("t"))[field].get("0", []) == replicas


@pytest.mark.parametrize(
    ("isr", "counts"), [([0, 1], {}), ([0], {"UpdatePartition": 1}), ([1], {"UpdatePartition": 1})]
)
@pytest.mark.parametrize("by_delta", [False, True])
async def test_at_an_unchanged_partition_epoch_the_state_znode_is_written_only_if_the_isr_changed(
    sides, isr, counts, by_delta
):
    await sides.both(*topic(1, "t"))
    if by_delta:
        assert await sides.follow(partition(1, 0, isr=isr)) == counts
    else:
        sides.apply(partition(1, 0, isr=isr))
        assert await sides.reconcile() == counts
    assert content(sides.server, paths.topic_partition_state("t", 0))["isr"] == isr


@pytest.mark.parametrize("replicas", [[0], [0, 1], [0, 2], [1, 0]])
async def test_a_reconcile_rewrites_the_topic_znode_if_the_replicas_or_their_order_differ(sides, replicas):
    await sides.both(*topic(1, "t", isr=[0]))
    sides.apply(partition(1, 0, replicas=replicas, isr=[0]))
    assert await sides.reconcile() == ({} if replicas == [0, 1] else {"UpdateTopic": 1})


@pytest.mark.parametrize("moved", [{"replicas": [0, 1, 2]}, {"adding_replicas": [1]}, {"removing_replicas": [1]}])
async def test_the_topic_znode_is_rewritten_if_any_partition_in_the_delta_is_reassigned(sides: Sides, moved) -> None:
    await sides.both(*topic(1, "t", 3))
    changes = [
        PartitionChangeRecord(topic_id=topic_id(1), partition_id=number, **fields)
        for number, fields in enumerate([{"isr": [0]}, moved, {"leader": 1}])
    ]
    assert await sides.both(*changes) == {"UpdateTopic": 1, "UpdatePartition": 1}
