"""Compares each shortcut that the controller takes for speed with the plain computation, on generated clusters.

The shortcuts of the replay are compared in tests/core/image/test_apply_values.py and test_fast_forward.py.
"""

from itertools import product
from random import Random

import pytest

from pykraft.core.controller import fencing
from pykraft.core.controller.alter_configs import create_topic_configs
from pykraft.core.controller.configs.effective import describe_topic_configs, min_insync_replicas
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.partition_change import (
    Election,
    PartitionChangeBuilder,
    active_brokers,
    leader_and_isr_updates,
    leaderless_partitions,
    partitions_with_elr_member,
    partitions_with_isr_member,
)
from pykraft.core.controller.topics import create_topics
from pykraft.core.image.metadata_version import ELR_VERSION, FEATURE_NAME, MetadataVersion
from pykraft.core.image.model import NO_LEADER
from pykraft.protocol.messages.broker_registration_request import Feature
from pykraft.protocol.messages.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequestData,
)
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.topic_record import TopicRecord
from tests.core.controller.cluster import Cluster, directory_of
from tests.core.image.contents import contents, recounted
from tests.support.profile import seeds
from tests.support.situations import reached

pytestmark = pytest.mark.integration

SEEDS = seeds(12, nightly=300)
BROKERS = (1, 2, 3)
FEATURES = [Feature(FEATURE_NAME, 7, 27), Feature(ELR_VERSION, 0, 1)]
MIN_ISR, UNCLEAN = "min.insync.replicas", "unclean.leader.election.enable"
CONFIGS = ({}, {}, {}, {MIN_ISR: "1"}, {MIN_ISR: "3"}, {UNCLEAN: "true"})


def generated(seed):
    """Return a cluster whose topics have few distinct partition states, and partitions with unequal replica counts."""
    rng, cluster = Random(seed), Cluster(MetadataVersion.IBP_4_1_IV1, seed=seed)
    records = [FeatureLevelRecord(ELR_VERSION, int(seed % 4 > 0)), ConfigRecord(4, "", MIN_ISR, rng.choice("23"))]
    cluster.apply([ApiMessageAndVersion(each, 0) for each in records])
    for broker_id in BROKERS:
        cluster.register(broker_id, features=FEATURES)
        cluster.heartbeat(broker_id)
    for number in range(12):
        name, topic_id = f"t{number}", bytes([number + 1]) * 16
        configs = [ConfigRecord(2, name, *each) for each in rng.choice(CONFIGS).items()]
        cluster.apply([ApiMessageAndVersion(each, 0) for each in (TopicRecord(name, topic_id), *configs)])
        for partition_id in range(rng.randint(1, 4)):
            replicas = rng.choice([[1], [1, 2], [1, 2], [2, 1, 3], [2, 1, 3]])
            isr = replicas[: rng.choice([1, 3, 3])]
            record = PartitionRecord(partition_id, topic_id, replicas, isr, leader=isr[0], leader_epoch=0)
            record.partition_epoch, record.directories = rng.randrange(3), [*map(directory_of, replicas)]
            cluster.apply([ApiMessageAndVersion(record, 2)])
    return cluster


def states(seed):
    """Yield a generated cluster after each of some random fencings and unfencings."""
    rng, cluster = Random(seed), generated(seed)
    for _ in range(6):
        yield cluster
        broker = cluster.image.brokers[rng.choice(BROKERS)]
        cluster.heartbeat(broker.id, fence=not broker.fenced)


def everything(image):
    return [(topic, *each) for topic in image.topics_by_id.values() for each in topic.partitions.items()]


def plain_update(ctx, topic, number, partition, *, remove=None, add=None, unclean_shutdown=None):
    """Return the change of one partition, from a builder of its own and with inputs that are computed here."""
    gone = {remove, unclean_shutdown}
    builder = PartitionChangeBuilder(ctx, (active_brokers(ctx.image) - gone) | {add} - {None})
    return builder.build(
        topic.id,
        number,
        partition,
        Election.UNCLEAN if ctx.image.topic_configs(topic.name).get(UNCLEAN) == "true" else Election.ONLINE,
        isr=tuple(each for each in partition.isr if each not in gone),
        unclean_shutdown=unclean_shutdown,
        min_isr=min(min_insync_replicas(ctx.image, ctx.config, topic.name), len(topic.partitions[0].replicas)),
    )


@pytest.mark.reaches("an ELR changes", "an unclean election")
def test_records_that_partitions_share_equal_those_built_for_each_partition():
    for seed, cause in product(SEEDS, ("remove", "add", "unclean_shutdown")):
        for step, cluster in enumerate(states(seed)):
            ctx, change = cluster.ctx(), {cause: BROKERS[step % len(BROKERS)]}
            plain = [record for each in everything(ctx.image) if (record := plain_update(ctx, *each, **change))]
            assert leader_and_isr_updates(ctx, everything(ctx.image), **change) == plain, seed
            reached("an ELR changes", any(each.message.eligible_leader_replicas is not None for each in plain))
            reached("an unclean election", any(each.message.leader_recovery_state == 1 for each in plain))


@pytest.mark.reaches("an ELR", "no leader")
def test_the_indexes_of_partitions_find_what_a_full_scan_finds():
    for seed in SEEDS:
        for cluster in states(seed):
            image, scan = cluster.image, everything(cluster.image)
            assert recounted(image).items() <= contents(image).items()
            assert [*leaderless_partitions(image)] == [each for each in scan if each[2].leader == NO_LEADER]
            for broker_id in BROKERS:
                for find, members in ((partitions_with_isr_member, "isr"), (partitions_with_elr_member, "elr")):
                    assert [*find(image, broker_id)] == [
                        each for each in scan if broker_id in getattr(each[2], members)
                    ]
            reached("an ELR", any(each[2].elr for each in scan))
            reached("no leader", bool(image.leaderless))


@pytest.mark.reaches("a fencing in slices", "an unfencing in slices")
@pytest.mark.parametrize("at_once", [1, 3])
def test_fencing_and_unfencing_in_time_slices_end_with_the_partitions_of_one_step(at_once, monkeypatch):
    for seed in SEEDS:
        whole = [contents(each.image)["topics"] for each in states(seed)]
        with monkeypatch.context() as patch:
            patch.setattr(fencing, "PARTITIONS_AT_ONCE", at_once)
            for cluster, expected in zip(states(seed), whole, strict=True):
                assert contents(cluster.image)["topics"] == expected, seed
                if len(cluster.parts) > 1:
                    is_unfencing = getattr(cluster.messages[0], "fenced", None) == fencing.UNFENCE
                    reached("an unfencing in slices" if is_unfencing else "a fencing in slices")


@pytest.mark.reaches("created", "refused")
def test_topics_of_one_request_get_the_partitions_and_configs_that_each_would_get_alone():
    def outcome(ctx, topics):
        result = create_topics(ctx, CreateTopicsRequestData(topics), 7)
        partitions = [
            (each.partition_id, each.replicas, each.isr, each.leader, each.directories)
            for each, _ in result.records
            if isinstance(each, PartitionRecord)
        ]
        return [(each.name, each.error_code, each.configs) for each in result.response.topics], partitions

    for seed in SEEDS:
        rng, cluster = Random(seed), generated(seed)
        cluster.heartbeat(rng.choice(BROKERS), fence=True)
        ctx, topics, results, partitions = cluster.ctx(), [], [], []
        for number in range(6):
            name, configs = f"new{number}", rng.choice([*CONFIGS, {MIN_ISR: "0"}])
            placements = [rng.sample(BROKERS, rng.choice([1, 2, 2, 2])) for _ in range(rng.randint(1, 3))]
            assignments = [CreatableReplicaAssignment(*each) for each in enumerate(placements)]
            topics.append(
                CreatableTopic(name, -1, -1, assignments, [CreatableTopicConfig(*c) for c in configs.items()])
            )
            active = active_brokers(ctx.image)
            is_valid = len({*map(len, placements)}) == 1 and not any(map(active.isdisjoint, placements))
            try:
                create_topic_configs(cluster.ctx(), name, configs)
            except ApiError:
                is_valid = False
            reached("created" if is_valid else "refused")
            results.append((name, is_valid, describe_topic_configs(ctx.image, ctx.config, configs) if is_valid else []))
            for partition_id, replicas in enumerate(placements if is_valid else ()):
                isr = [each for each in replicas if each in active]
                partitions.append((partition_id, replicas, isr, isr[0], [*map(directory_of, replicas)]))
        answered, written = outcome(ctx, topics)
        assert [(name, not error, configs or []) for name, error, configs in answered] == results
        assert written == partitions
