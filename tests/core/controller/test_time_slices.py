"""Long operations run in time slices. Metadata may change between slices, and all records are written together."""

import sys
from collections.abc import Callable
from types import FrameType
from typing import Any, cast

import pytest

from pykraft.core.controller import time_slices
from pykraft.core.controller.acls import create_acls, delete_acls
from pykraft.core.controller.alter_configs import incremental_alter_configs
from pykraft.core.controller.alter_partition import alter_partition
from pykraft.core.controller.assign_replicas import assign_replicas_to_dirs
from pykraft.core.controller.election import elect_leaders
from pykraft.core.controller.errors import TooManyRecordsError
from pykraft.core.controller.features import update_features
from pykraft.core.controller.mutation_quotas import UnboundedQuota
from pykraft.core.controller.partitions import create_partitions
from pykraft.core.controller.quotas import alter_client_quotas
from pykraft.core.controller.reassignment import alter_partition_reassignments
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.controller.scram import alter_user_scram_credentials
from pykraft.core.controller.topics import create_topics, delete_topics
from pykraft.core.image.model import ResourceType
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_partitions_request import CreatePartitionsRequestData, CreatePartitionsTopic
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData
from pykraft.protocol.messages.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequestData,
)
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.toolkit.migration.settings.setting_readers import STANDARD_AUTHORIZER
from tests.core.controller.cluster import Cluster
from tools.benchmarks import large_requests

NAMES = ("a", "x", "y", "b", "z")


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """A cluster with topics `a` and `b`, in which a time slice validates two request entries."""
    monkeypatch.setattr(time_slices, "TIME_SLICE_US", 2 * time_slices.ENTRY_VALIDATION_US)
    cluster = Cluster()
    cluster.start(1)
    for name in "ab":
        cluster.create(name, [1])
    return cluster


def altered() -> IncrementalAlterConfigsRequestData:
    change = [AlterableConfig("flush.ms", 0, "5")]
    return IncrementalAlterConfigsRequestData(
        resources=[AlterConfigsResource(ResourceType.TOPIC, name, change) for name in NAMES]
    )


def test_all_records_are_written_in_the_last_time_slice(cluster: Cluster) -> None:
    response = cluster.run(lambda ctx: incremental_alter_configs(ctx, altered()))
    missing = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert [(each.resource_name, each.error_code) for each in response.responses] == [
        ("a", 0),
        ("x", missing),
        ("y", missing),
        ("b", 0),
        ("z", missing),
    ]
    assert [len(part) for part in cluster.parts] == [0, 0, 0, 2]


@pytest.mark.parametrize("change", ["topic deletion", "controlled shutdown", "leader change"])
def test_configs_are_revalidated_if_metadata_other_than_leaders_changes_between_time_slices(cluster, change):
    is_deleted = change == "topic deletion"
    authorized: list[str] = []

    def authorize(operation: object, resource_type: object, name: str) -> bool:
        authorized.append(name)
        return True

    result: ControllerResult[Any] = incremental_alter_configs(cluster.ctx(), altered(), authorize)
    for _ in range(2):
        assert result.rest is not None
        result = result.rest(cluster.ctx())
    if is_deleted:
        cluster.run(lambda ctx: delete_topics(ctx, DeleteTopicsRequestData(topic_names=["a"]), 5))
    elif change == "controlled shutdown":
        cluster.heartbeat(1, shut_down=True)
    else:
        topic_id = cluster.image.topics_by_name["a"].id
        cluster.apply([ApiMessageAndVersion(PartitionChangeRecord(0, topic_id, leader=-1), 0)])
    while not result.records:
        assert result.rest is not None
        result = result.rest(cluster.ctx())
    written = [cast("ConfigRecord", record.message).resource_name for record in result.records]
    assert written == (["b"] if is_deleted else ["a", "b"])
    assert authorized == ([*NAMES] if change == "leader change" else [*NAMES, "a", "b"])
    while result.rest is not None:
        result = result.rest(cluster.ctx())
    missing = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert result.response.responses[0].error_code == (missing if is_deleted else 0)


def test_a_time_sliced_request_charges_the_mutation_quota_once(cluster: Cluster) -> None:
    drawn = []

    class Quota(UnboundedQuota):
        def record(self, partitions: int, now_ms: int) -> None:
            drawn.append(partitions)

    request = CreatePartitionsRequestData(topics=[CreatePartitionsTopic(name, 3, None) for name in NAMES])
    cluster.run(lambda ctx: create_partitions(ctx, request, quota=Quota()))
    assert drawn == [2, 2]
    assert [len(part) for part in cluster.parts if part] == [4]


def test_a_time_sliced_request_with_too_many_records_writes_nothing(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(time_slices, "RECORDS_PER_USER_OPERATION_MAX", 1)
    with pytest.raises(TooManyRecordsError):
        cluster.run(lambda ctx: incremental_alter_configs(ctx, altered()))
    assert len(cluster.image.configs) == 0


OPERATIONS: dict[str, Callable[[OperationContext, Any], ControllerResult[Any]]] = {
    "ElectLeaders": elect_leaders,
    "AlterPartitionReassignments": alter_partition_reassignments,
    "AlterPartition": lambda ctx, request: alter_partition(ctx, request, 3),
    "AssignReplicasToDirs": assign_replicas_to_dirs,
    "CreateTopics": lambda ctx, request: create_topics(ctx, request, 7),
    "DeleteTopics": lambda ctx, request: delete_topics(ctx, request, 6),
    "CreatePartitions": create_partitions,
    "IncrementalAlterConfigs": incremental_alter_configs,
    "CreateAcls": create_acls,
    "DeleteAcls": delete_acls,
    "AlterClientQuotas": alter_client_quotas,
    "AlterUserScramCredentials": alter_user_scram_credentials,
    "UpdateFeatures": update_features,
}


@pytest.mark.parametrize("name", OPERATIONS)
def test_no_time_slice_does_a_quarter_of_the_work_of_a_large_request(
    monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    """Work is counted in function calls. The limit leaves room for one cheap pass over all entries in a time slice."""
    monkeypatch.setattr(large_requests, "REQUEST_BYTES", 50_000)
    monkeypatch.setattr(large_requests, "PARTITIONS_NAMED_MAX", 5_000)
    monkeypatch.setattr(time_slices, "TIME_SLICE_US", 200)
    cluster = Cluster(authorizer_class_name=STANDARD_AUTHORIZER)
    cluster.start(0)
    request = large_requests.LARGE_REQUESTS[name][1](cluster.image.brokers[0].epoch)
    steps = calls(cluster, lambda ctx: OPERATIONS[name](ctx, request))
    assert max(steps) < sum(steps) / 4


def calls(cluster: Cluster, operation: Callable[[OperationContext], ControllerResult[Any]]) -> list[int]:
    """Run an operation and return the number of function calls in each of its time slices."""
    steps = []
    rest: Callable[[OperationContext], ControllerResult[Any]] | None = operation
    while rest is not None:
        count = 0

        def trace(frame: FrameType, event: str, arg: object) -> None:
            nonlocal count
            count += event in ("call", "c_call")

        ctx = cluster.ctx()
        sys.setprofile(trace)
        try:
            result = rest(ctx)
        finally:
            sys.setprofile(None)
        cluster.apply(result.records)
        steps.append(count)
        rest = result.rest
    return steps


def test_many_logger_resources_are_validated_in_time_slices(cluster: Cluster) -> None:
    nodes = ["3000", "1", "3000", "2"]
    resources = [AlterConfigsResource(ResourceType.BROKER_LOGGER, node) for node in nodes]
    request = IncrementalAlterConfigsRequestData(resources=resources)
    responses = cluster.run(lambda ctx: incremental_alter_configs(ctx, request)).responses
    assert [response.resource_name for response in responses] == nodes
    assert [response.error_code for response in responses] == [ErrorCode.NONE, ErrorCode.INVALID_REQUEST] * 2
    assert cluster.parts == [[], []]
