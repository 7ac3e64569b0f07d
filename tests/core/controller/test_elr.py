"""Eligible leader replicas (KIP-966): the feature flag, and partitions whose ISR empties and recovers.

The election rules are compared with Kafka's in tests/with_kafka/oracle.
"""

import pytest

from pykraft.core.controller.alter_configs import OpType, alter_configs, incremental_alter_configs
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.features import UpgradeType, update_features
from pykraft.core.controller.unregister import unregister_broker
from pykraft.core.image.metadata_version import ELR_VERSION, FEATURE_NAME, MetadataVersion
from pykraft.core.image.model import ConfigResource, ResourceType
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_configs_request as legacy
from pykraft.protocol.messages import incremental_alter_configs_request as incremental
from pykraft.protocol.messages.broker_registration_request import Feature
from pykraft.protocol.messages.unregister_broker_request import UnregisterBrokerRequestData
from pykraft.protocol.messages.update_features_request import FeatureUpdateKey, UpdateFeaturesRequestData
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.clear_elr_record import ClearElrRecord
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from tests.core.controller.cluster import SESSION_MS, Cluster

V = MetadataVersion
MIN_ISR = "min.insync.replicas"
TWO = {MIN_ISR: "2"}
FEATURES = [Feature(FEATURE_NAME, 7, 27), Feature(ELR_VERSION, 0, 1)]


def elr_cluster(*broker_ids: int) -> Cluster:
    cluster = Cluster(V.IBP_4_1_IV1)
    cluster.apply([ApiMessageAndVersion(FeatureLevelRecord(name=ELR_VERSION, feature_level=1), 0)])
    for broker_id in broker_ids:
        back(cluster, broker_id)
    return cluster


def back(cluster: Cluster, broker_id: int, *, clean: bool = False) -> None:
    """Register a broker again and unfence it, as after a restart. `clean` means that its shutdown was clean."""
    before = cluster.image.brokers.get(broker_id)
    previous = before.epoch if clean and before is not None else -1
    cluster.register(broker_id, features=FEATURES, previous_broker_epoch=previous)
    registered = cluster.written
    cluster.heartbeat(broker_id)
    cluster.written = [*registered, *cluster.written]


def shape(cluster: Cluster) -> tuple[tuple[int, ...], tuple[int, ...], tuple[int, ...], int]:
    partition = cluster.partition("a")
    return partition.isr, partition.elr, partition.last_known_elr, partition.leader


def test_an_elr_member_is_elected_after_a_clean_restart() -> None:
    cluster = elr_cluster(1, 2)
    cluster.create("a", [1, 2], configs={MIN_ISR: "2"})
    cluster.expire(2)
    assert shape(cluster) == ((1,), (2,), (), 1)
    cluster.expire(1)
    assert shape(cluster) == ((), (1, 2), (1,), -1)

    back(cluster, 2, clean=True)

    assert shape(cluster) == ((2,), (1,), (), 2)
    assert cluster.partition("a").leader_recovery_state == 0, "nothing was lost"


def test_a_broker_that_registers_after_an_unclean_shutdown_is_removed_from_the_elr() -> None:
    cluster = elr_cluster(1, 2)
    cluster.create("a", [1, 2], configs={MIN_ISR: "2"})
    cluster.expire(2)
    cluster.expire(1)
    epoch = cluster.image.offset + 1

    back(cluster, 2)

    assert shape(cluster) == ((), (1,), (1,), -1), "the one that may still have everything is waited for"
    assert [type(message) for message in cluster.messages][:2] == [PartitionChangeRecord, RegisterBrokerRecord]
    assert cluster.image.brokers[2].epoch == epoch, "the offset of the first record of the registration"

    back(cluster, 1)

    assert shape(cluster) == ((1,), (), (), 1)
    assert cluster.partition("a").leader_recovery_state == 1, "the last leader, who may have lost records"


def test_a_broker_is_removed_from_every_isr_before_its_new_incarnation_is_registered() -> None:
    cluster = elr_cluster(1, 2)
    cluster.create("a", [1, 2])
    cluster.monotonic_ms += SESSION_MS + 1
    cluster.heartbeat(2)

    cluster.register(1, features=FEATURES, previous_broker_epoch=cluster.image.brokers[1].epoch)

    assert shape(cluster) == ((2,), (), (), 2)
    assert [type(message) for message in cluster.messages] == [PartitionChangeRecord, RegisterBrokerRecord]


def test_without_elr_the_last_fenced_replica_stays_in_the_isr() -> None:
    cluster = Cluster(V.IBP_4_1_IV1)
    for broker_id in (1, 2):
        back(cluster, broker_id)
    cluster.create("a", [1, 2], configs={MIN_ISR: "2"})
    assert ClearElrRecord not in map(type, cluster.messages)
    cluster.expire(2)
    cluster.expire(1)
    assert shape(cluster) == ((1,), (), (), -1)


def test_changing_min_insync_replicas_clears_the_elr() -> None:
    cluster = elr_cluster(1, 2)
    cluster.create("a", [1, 2], configs={MIN_ISR: "2"})
    assert [type(message).__name__ for message in cluster.messages] == [
        "TopicRecord",
        "ConfigRecord",
        "ClearElrRecord",
        "PartitionRecord",
    ]
    cluster.expire(2)
    before = cluster.partition("a").partition_epoch

    assert alter(cluster, ResourceType.TOPIC, "a", "1") == ErrorCode.NONE

    assert cluster.messages[1:] == [ClearElrRecord(topic_name="a")]
    assert shape(cluster) == ((1,), (), (), 1)
    assert cluster.partition("a").partition_epoch == before + 1

    assert alter(cluster, ResourceType.BROKER, "", "2") == ErrorCode.NONE
    assert cluster.messages[1:] == [ClearElrRecord(topic_name="")]


def alter(cluster: Cluster, kind: ResourceType, name: str, value: str | None) -> int:
    change = incremental.AlterableConfig(MIN_ISR, OpType.DELETE if value is None else OpType.SET, value)
    request = incremental.IncrementalAlterConfigsRequestData([incremental.AlterConfigsResource(kind, name, [change])])
    return cluster.run(lambda ctx: incremental_alter_configs(ctx, request)).responses[0].error_code


def replace_all(cluster: Cluster, name: str, configs: dict[str, str]) -> int:
    listed = [legacy.AlterableConfig(key, value) for key, value in configs.items()]
    request = legacy.AlterConfigsRequestData([legacy.AlterConfigsResource(ResourceType.BROKER, name, listed)])
    return cluster.run(lambda ctx: alter_configs(ctx, request)).responses[0].error_code


def test_elr_forbids_per_broker_min_isr_and_deleting_the_cluster_wide_value() -> None:
    cluster = elr_cluster(1)
    assert alter(cluster, ResourceType.BROKER, "", "2") == ErrorCode.NONE
    for refused in (alter(cluster, ResourceType.BROKER, "1", "2"), alter(cluster, ResourceType.BROKER, "1", None)):
        assert refused == ErrorCode.INVALID_CONFIG
    assert alter(cluster, ResourceType.BROKER, "", None) == ErrorCode.INVALID_CONFIG
    assert replace_all(cluster, "", {}) == ErrorCode.INVALID_CONFIG
    assert replace_all(cluster, "", {f"key.{number}": "1" for number in range(10_001)}) == ErrorCode.INVALID_CONFIG
    assert replace_all(cluster, "1", TWO) == ErrorCode.INVALID_CONFIG
    assert replace_all(cluster, "", TWO | {"log.retention.ms": "1000"}) == ErrorCode.NONE
    assert replace_all(cluster, "1", {"log.retention.ms": "1000"}) == ErrorCode.NONE
    assert cluster.image.configs[ConfigResource(ResourceType.BROKER, "")][MIN_ISR] == "2"


def test_per_broker_min_isr_is_allowed_without_elr() -> None:
    cluster = Cluster(V.IBP_4_1_IV1)
    back(cluster, 1)
    assert alter(cluster, ResourceType.BROKER, "1", "2") == ErrorCode.NONE
    assert alter(cluster, ResourceType.BROKER, "", None) == ErrorCode.NONE


def enable(cluster: Cluster, level: int = 1, kind: UpgradeType = UpgradeType.UPGRADE, **others: int) -> None:
    levels = {ELR_VERSION: level} | {name.replace("_", "."): value for name, value in others.items()}
    request = UpdateFeaturesRequestData(
        feature_updates=[FeatureUpdateKey(name, value, upgrade_type=kind) for name, value in levels.items()]
    )
    cluster.run(lambda ctx: update_features(ctx, request))


def test_enabling_elr_sets_a_cluster_wide_min_isr_and_removes_per_broker_values() -> None:
    cluster = Cluster(V.IBP_4_1_IV1, min_insync_replicas=3)
    for broker_id in (1, 2):
        back(cluster, broker_id)
        alter(cluster, ResourceType.BROKER, str(broker_id), "2")

    enable(cluster)

    assert cluster.messages == [
        ConfigRecord(resource_type=4, resource_name="", name=MIN_ISR, value="3"),
        ConfigRecord(resource_type=4, resource_name="1", name=MIN_ISR, value=None),
        ConfigRecord(resource_type=4, resource_name="2", name=MIN_ISR, value=None),
        FeatureLevelRecord(name=ELR_VERSION, feature_level=1),
    ]
    enable(cluster, 0, UpgradeType.SAFE_DOWNGRADE)
    assert cluster.messages == [FeatureLevelRecord(name=ELR_VERSION, feature_level=0)]
    enable(cluster)
    assert cluster.messages == [FeatureLevelRecord(name=ELR_VERSION, feature_level=1)], "the cluster has its value"


def test_enabling_elr_requires_metadata_version_4_0_iv1() -> None:
    cluster = Cluster(V.IBP_4_0_IV0)
    back(cluster, 1)
    with pytest.raises(ApiError, match=r"depends on metadata.version 4\.0-IV1") as caught:
        enable(cluster)
    assert caught.value.code is ErrorCode.INVALID_UPDATE_VERSION
    enable(cluster, metadata_version=23)
    assert cluster.image.is_elr_enabled
    assert cluster.image.metadata_version is V.IBP_4_0_IV1


def test_unregistering_a_broker_triggers_elections_only_where_it_was_an_eligible_leader() -> None:
    cluster = elr_cluster(1, 2, 3)
    cluster.create("a", [1, 3], [2, 3])
    cluster.expire(3)
    cluster.expire(1, 2)
    back(cluster, 3)
    cluster.apply([ApiMessageAndVersion(ConfigRecord(2, "a", "unclean.leader.election.enable", "true"), 0)])
    cluster.run(lambda ctx: unregister_broker(ctx, UnregisterBrokerRequestData(1)))
    assert [cluster.partition("a", number).leader for number in (0, 1)] == [3, -1]


def test_a_retried_registration_is_not_treated_as_an_unclean_shutdown() -> None:
    cluster = elr_cluster(1, 2)
    cluster.create("a", [1, 2], configs=TWO)
    before = cluster.image.brokers[1]
    assert cluster.register(1, features=FEATURES, incarnation_id=before.incarnation_id) == before.epoch
    assert shape(cluster) == ((1, 2), (), (), 1)
