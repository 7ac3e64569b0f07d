"""Behavior that differs between Kafka releases, tested with the release before and after each change."""

import pytest
from msgspec.structs import replace

from pykraft.core.controller.alter_configs import OpType, alter_configs, incremental_alter_configs
from pykraft.core.controller.controller_registration import register_controller
from pykraft.core.controller.describe_configs import describe_configs
from pykraft.core.controller.errors import TooManyRecordsError
from pykraft.core.controller.features import update_features
from pykraft.core.controller.partitions import create_partitions
from pykraft.core.controller.reassignment import alter_partition_reassignments
from pykraft.core.controller.result import Requester
from pykraft.core.controller.tokens import create_delegation_token, expire_delegation_token
from pykraft.core.controller.topics import create_topics
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.core.image.model import ResourceType
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_configs_request as legacy
from pykraft.protocol.messages import incremental_alter_configs_request as incremental
from pykraft.protocol.messages.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequestData,
    ReassignablePartition,
    ReassignableTopic,
)
from pykraft.protocol.messages.controller_registration_request import ControllerRegistrationRequestData
from pykraft.protocol.messages.create_delegation_token_request import CreateDelegationTokenRequestData
from pykraft.protocol.messages.create_partitions_request import CreatePartitionsRequestData, CreatePartitionsTopic
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData, DescribeConfigsResource
from pykraft.protocol.messages.expire_delegation_token_request import ExpireDelegationTokenRequestData
from pykraft.protocol.messages.update_features_request import FeatureUpdateKey, UpdateFeaturesRequestData
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from tests.core.controller.cluster import Cluster

E = ErrorCode
CLIENT_METRICS, BROKER_LOGGER = 16, 8


def standing_for(release: str, version: MetadataVersion = MetadataVersion.IBP_3_6_IV2) -> Cluster:
    cluster = Cluster(version, delegation_token_secret_key="secret")
    cluster.stand_for(release)
    cluster.start(1, 2)
    return cluster


@pytest.mark.parametrize(
    ("release", "resource_type", "code"),
    [
        ("3.6", CLIENT_METRICS, E.UNSUPPORTED_VERSION),
        ("3.7", CLIENT_METRICS, E.NONE),
        ("3.6", BROKER_LOGGER, E.INVALID_REQUEST),
        ("3.7", BROKER_LOGGER, E.NONE),
    ],
)
def test_the_supported_config_resource_types_depend_on_the_release(
    release: str, resource_type: int, code: ErrorCode
) -> None:
    cluster = standing_for(release)
    resource = incremental.AlterConfigsResource(resource_type=resource_type, resource_name="3000")
    request = incremental.IncrementalAlterConfigsRequestData(resources=[resource])
    [result] = cluster.run(lambda ctx: incremental_alter_configs(ctx, request)).responses
    assert result.error_code == code
    replaced = legacy.AlterConfigsResource(resource_type=resource_type, resource_name="3000")
    old = legacy.AlterConfigsRequestData(resources=[replaced])
    [legacy_result] = cluster.run(lambda ctx: alter_configs(ctx, old)).responses
    assert legacy_result.error_code == (E.INVALID_REQUEST if resource_type == BROKER_LOGGER else code)


@pytest.mark.parametrize(("release", "code"), [("3.8", E.TOPIC_AUTHORIZATION_FAILED), ("3.9", E.INVALID_REQUEST)])
def test_the_error_code_for_creating_the_metadata_topic_changes_in_3_9(release: str, code: ErrorCode) -> None:
    cluster = standing_for(release)
    request = CreateTopicsRequestData(topics=[CreatableTopic("__cluster_metadata", 1, 1)])
    [result] = cluster.run(lambda ctx: create_topics(ctx, request, 7)).topics
    assert result.error_code == code


@pytest.mark.parametrize(("release", "code"), [("3.6", E.INVALID_UPDATE_VERSION), ("3.7", E.NONE)])
def test_level_0_of_a_feature_unknown_to_brokers_is_accepted_from_3_7_on(release: str, code: ErrorCode) -> None:
    cluster = standing_for(release)
    update = FeatureUpdateKey("some.feature", 0, upgrade_type=1)
    request = UpdateFeaturesRequestData(feature_updates=[update], validate_only=True)
    [result] = cluster.run(lambda ctx: update_features(ctx, request)).results
    assert result.error_code == code


@pytest.mark.parametrize(
    ("release", "alive", "expired"),
    [("3.6", (E.NONE, -5), E.DELEGATION_TOKEN_EXPIRED), ("3.7", (E.NONE, 1_700_000_000_000), E.NONE)],
)
def test_expiring_an_already_expired_token_succeeds_from_3_7_on(
    release: str, alive: tuple[ErrorCode, int], expired: ErrorCode
) -> None:
    cluster = standing_for(release)
    alice = Requester(principal="User:alice", forwarded=True)

    def end(lifetime_ms: int, after_ms: int) -> tuple[ErrorCode, int]:
        created = CreateDelegationTokenRequestData(max_lifetime_ms=lifetime_ms)
        token = cluster.run(lambda ctx: create_delegation_token(ctx, created, alice, 3))
        request = ExpireDelegationTokenRequestData(token.hmac, -5)
        later = cluster.ctx().now_ms + after_ms
        response = cluster.run(lambda ctx: expire_delegation_token(replace(ctx, now_ms=later), request, alice))
        return ErrorCode(response.error_code), response.expiry_timestamp_ms

    assert end(-1, 0) == alive
    assert end(1_000, 2_000)[0] is expired


@pytest.mark.parametrize(("release", "removing"), [("3.7", ()), ("3.8", (3,))])
def test_from_3_8_on_removing_a_replica_waits_until_the_remaining_ones_are_in_sync(
    release: str, removing: tuple[int, ...]
) -> None:
    cluster = standing_for(release)
    cluster.start(3)
    cluster.create("a", [1, 2, 3])
    change = PartitionChangeRecord(0, cluster.image.topics_by_name["a"].id, isr=[1, 3])
    cluster.apply([ApiMessageAndVersion(change, 0)])
    moved = ReassignableTopic("a", [ReassignablePartition(0, [1, 2])])
    request = AlterPartitionReassignmentsRequestData(topics=[moved])
    cluster.run(lambda ctx: alter_partition_reassignments(ctx, request))
    assert cluster.partition("a").removing_replicas == removing


def alter(
    cluster: Cluster, kind: ResourceType, name: str, key: str, value: str, operation: OpType = OpType.SET
) -> tuple[ErrorCode, str | None]:
    resource = incremental.AlterConfigsResource(kind, name, [incremental.AlterableConfig(key, operation, value)])
    request = incremental.IncrementalAlterConfigsRequestData([resource])
    [result] = cluster.run(lambda ctx: incremental_alter_configs(ctx, request)).responses
    return ErrorCode(result.error_code), result.error_message


@pytest.mark.parametrize(("release", "code"), [("4.2", E.BROKER_ID_NOT_REGISTERED), ("4.3", E.NONE)])
def test_a_registered_non_voter_controller_can_be_configured_from_4_3_on(release: str, code: ErrorCode) -> None:
    cluster = standing_for(release, MetadataVersion.IBP_3_9_IV0)
    cluster.run(lambda ctx: register_controller(ctx, ControllerRegistrationRequestData(3001)))
    assert alter(cluster, ResourceType.BROKER, "3001", "max.connections", "9")[0] is code
    assert alter(cluster, ResourceType.BROKER, "3002", "max.connections", "9")[0] is E.BROKER_ID_NOT_REGISTERED


@pytest.mark.parametrize(("release", "read_only"), [("4.2", True), ("4.3", False)])
def test_replication_throttle_rates_are_described_as_writable_from_4_3_on(release: str, read_only: bool) -> None:
    cluster, key = standing_for(release), "leader.replication.throttled.rate"
    own_id = str(cluster.config.node_id)
    assert alter(cluster, ResourceType.BROKER, "", key, "16800")[0] is E.NONE
    request = DescribeConfigsRequestData([DescribeConfigsResource(ResourceType.BROKER, own_id, [key])])
    [entry] = describe_configs(cluster.image, cluster.config, request).results[0].configs
    assert (entry.value, entry.read_only) == ("16800", read_only)


def test_appending_beyond_the_maximum_config_length_is_rejected() -> None:
    cluster = standing_for("4.1")
    where = ResourceType.BROKER, "1", "metric.reporters"
    assert alter(cluster, *where, "x" * 32_765)[0] is E.NONE
    assert alter(cluster, *where, "y", OpType.APPEND)[0] is E.NONE
    assert alter(cluster, *where, "z", OpType.APPEND)[0] is E.INVALID_CONFIG


@pytest.mark.parametrize(
    ("release", "begin"), [("4.2", "Unable to perform excessively"), ("4.3", "Excessively large number of additional")]
)
def test_the_message_for_too_many_additional_partitions_changes_in_4_3(release: str, begin: str) -> None:
    cluster = standing_for(release)
    cluster.create("t", [1])
    request = CreatePartitionsRequestData([CreatePartitionsTopic("t", 10_002, None)])
    with pytest.raises(TooManyRecordsError, match=begin):
        cluster.run(lambda ctx: create_partitions(ctx, request))


@pytest.mark.parametrize(
    ("release", "key", "value", "bound"),
    [
        ("4.3", "streams.session.timeout.ms", "1", "greater than or equal to group.streams.min.session.timeout.ms"),
        ("4.4", "streams.session.timeout.ms", "1", "in the range 45000 to 60000 inclusive."),
        ("4.4", "streams.num.standby.replicas", "3", "less than or equal to 2"),
        ("4.4", "streams.task.offset.interval.ms", "1", "greater than or equal to 15000"),
    ],
)
def test_the_message_for_an_out_of_range_group_config_depends_on_the_release(
    release: str, key: str, value: str, bound: str
) -> None:
    result = alter(standing_for(release), ResourceType.GROUP, "g", key, value)
    assert result == (E.INVALID_CONFIG, f"{key} must be {bound}")


@pytest.mark.parametrize(("release", "code"), [("4.3", E.INVALID_CONFIG), ("4.4", E.NONE)])
def test_before_4_4_altering_a_group_config_fails_if_another_configs_default_is_out_of_range(
    release: str, code: ErrorCode
) -> None:
    cluster = Cluster(group_consumer_min_session_timeout_ms=50_000)
    cluster.stand_for(release)
    assert alter(cluster, ResourceType.GROUP, "g", "share.auto.offset.reset", "earliest")[0] is code
