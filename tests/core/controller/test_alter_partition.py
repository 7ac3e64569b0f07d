"""AlterPartition: the checks in their order, and what an accepted ISR leads to."""

from typing import Any

import pytest

from pykraft.core.controller.alter_partition import alter_partition
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.reassignment import alter_partition_reassignments
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.core.image.model import ZkMigrationState
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_partition_response as answers
from pykraft.protocol.messages.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequestData,
    ReassignablePartition,
    ReassignableTopic,
)
from pykraft.protocol.messages.alter_partition_request import (
    AlterPartitionRequestData,
    BrokerState,
    PartitionData,
    TopicData,
)
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from tests.core.controller.cluster import Cluster

E = ErrorCode


def ready(**options: Any) -> Cluster:
    """Return a cluster with partition a-0 on brokers 1, 2, 3: leader epoch 1, partition epoch 2, ISR 1, 2."""
    cluster = Cluster(**options)
    cluster.start(1, 2, 3)
    cluster.create("a", [1, 2, 3])
    topic_id = cluster.image.topics_by_name["a"].id
    for change in (PartitionChangeRecord(leader=1), PartitionChangeRecord(isr=[1, 2])):
        change.topic_id, change.partition_id = topic_id, 0
        cluster.apply([ApiMessageAndVersion(change, 1)])
    return cluster


def send(
    cluster: Cluster,
    isr: list[int],
    *,
    version: int = 3,
    sender: int = 1,
    topic: str = "a",
    epochs: dict[int, int] | None = None,
    **changes: Any,
) -> answers.PartitionData:
    """Encode, decode and run an AlterPartition request for one partition (0 by default); return its result."""
    known = cluster.image.topics_by_name.get(topic)
    fields: dict[str, Any] = {"partition_index": 0, "leader_epoch": 1, "partition_epoch": 2} | changes
    if version >= 3:
        own = {broker.id: broker.epoch for broker in cluster.image.brokers.values()} | (epochs or {})
        data = PartitionData(new_isr_with_epochs=[BrokerState(i, own.get(i, -1)) for i in isr], **fields)
    else:
        data = PartitionData(new_isr=isr, **fields)
    request = AlterPartitionRequestData(
        broker_id=sender,
        broker_epoch=cluster.image.brokers[sender].epoch,
        topics=[TopicData(topic_name=topic, topic_id=known.id if known else bytes([9]) * 16, partitions=[data])],
    )
    request = AlterPartitionRequestData.decode(request.encode(version), version)
    response = cluster.run(lambda ctx: alter_partition(ctx, request, version))
    response.encode(version)
    [[result]] = [t.partitions for t in response.topics]
    return result


RECOVERING: dict[str, Any] = {"leader_recovery_state": 1}


@pytest.mark.parametrize("version", [0, 1, 2, 3])
@pytest.mark.parametrize(
    ("isr", "changes", "code", "code_before_2"),
    [
        ([1], {"topic": "nope"}, E.UNKNOWN_TOPIC_ID, E.UNKNOWN_TOPIC_OR_PARTITION),
        ([1], {"partition_index": 1}, E.UNKNOWN_TOPIC_OR_PARTITION, None),
        ([1], {"leader_epoch": 2, "partition_epoch": 1}, E.NOT_CONTROLLER, None),
        ([1], {"leader_epoch": 0, "partition_epoch": 3}, E.NOT_CONTROLLER, None),
        ([1], {"leader_epoch": 0, "sender": 2}, E.FENCED_LEADER_EPOCH, None),
        ([1], {"partition_epoch": 1, "sender": 2}, E.INVALID_REQUEST, None),
        ([9], {"partition_epoch": 1}, E.INVALID_UPDATE_VERSION, None),
        ([1, 9], {}, E.INVALID_REQUEST, None),
        ([1, 1], {}, E.INVALID_REQUEST, None),
        ([1, -1], {}, E.INVALID_REQUEST, None),
        ([], {}, E.INVALID_REQUEST, None),
        ([2, 3], {}, E.INVALID_REQUEST, None),
        ([1, 2, 3], {}, E.NONE, None),
        ([1], {}, E.NONE, None),
    ],
)
def test_the_first_failed_check_determines_the_error_code(
    version: int, isr: list[int], changes: dict[str, Any], code: ErrorCode, code_before_2: ErrorCode | None
) -> None:
    cluster = ready()
    result = send(cluster, isr, version=version, **changes)
    expected = code_before_2 if version < 2 and code_before_2 is not None else code
    assert ErrorCode(result.error_code) is expected
    assert bool(cluster.messages) is (code is E.NONE)


@pytest.mark.parametrize("version", [1, 2, 3])
@pytest.mark.parametrize(
    ("stored", "isr", "code"),
    [(1, [1, 2], E.INVALID_REQUEST), (0, [1], E.INVALID_REQUEST), (1, [1], E.NONE)],
    ids=["more than the leader", "recovered cannot recover", "still recovering"],
)
def test_state_recovering_is_rejected_if_the_leader_has_recovered_or_the_isr_has_other_members(
    version: int, stored: int, isr: list[int], code: ErrorCode
) -> None:
    cluster = ready()
    topic_id = cluster.image.topics_by_name["a"].id
    change = PartitionChangeRecord(topic_id=topic_id, partition_id=0, leader_recovery_state=stored)
    cluster.apply([ApiMessageAndVersion(change, 1)])
    result = send(cluster, isr, version=version, partition_epoch=3, **RECOVERING)
    assert ErrorCode(result.error_code) is code


def test_an_unknown_recovery_state_is_refused() -> None:
    assert send(ready(), [1], leader_recovery_state=7).error_code == E.INVALID_REQUEST


@pytest.mark.parametrize("why", ["fenced", "shutting down", "unregistered", "registered again"])
@pytest.mark.parametrize("version", [0, 1, 2, 3])
def test_adding_an_inactive_broker_or_a_stale_broker_epoch_to_the_isr_is_rejected(why: str, version: int) -> None:
    cluster = ready()
    epoch = cluster.image.brokers[3].epoch
    if why == "fenced":
        cluster.expire(3)
    elif why == "shutting down":
        cluster.create("b", [3])
        cluster.heartbeat(3, shut_down=True)
    elif why == "unregistered":
        del cluster.image.brokers[3]
    else:
        cluster.expire(3)
        cluster.start(3)
    result = send(cluster, [1, 2, 3], version=version, epochs={3: epoch})
    if why == "registered again" and version < 3:
        assert result.error_code == E.NONE
    else:
        assert result.error_code == (E.INELIGIBLE_REPLICA if version >= 2 else E.OPERATION_NOT_ATTEMPTED)


def test_an_isr_member_with_broker_epoch_minus_1_is_accepted() -> None:
    assert send(ready(), [1, 2, 3], epochs={3: -1}).error_code == E.NONE


def test_a_stale_broker_epoch_fails_the_whole_request() -> None:
    cluster = ready()
    with pytest.raises(ApiError) as caught:
        alter_partition(cluster.ctx(), AlterPartitionRequestData(broker_id=1, broker_epoch=0), 3)
    assert caught.value.code is E.STALE_BROKER_EPOCH


@pytest.mark.parametrize(
    ("options", "leader_epoch"),
    [
        ({}, 1),
        ({"version": MetadataVersion.IBP_3_5_IV2}, 2),
        ({"migration": True, "state": ZkMigrationState.MIGRATION}, 2),
    ],
)
def test_the_response_has_the_partition_state_after_the_change(options: dict[str, Any], leader_epoch: int) -> None:
    cluster = Cluster(**options)
    cluster.start(1, 2, 3)
    cluster.create("a", [1, 2, 3])
    result = send(cluster, [1, 2], leader_epoch=0, partition_epoch=0)
    partition = cluster.partition("a")
    assert result == answers.PartitionData(0, 0, 1, leader_epoch - 1, [1, 2], 0, 1)
    assert (partition.leader_epoch, partition.isr, partition.partition_epoch) == (leader_epoch - 1, (1, 2), 1)


def test_an_unchanged_isr_is_accepted_without_a_record() -> None:
    cluster = ready()
    result = send(cluster, [1, 2])
    assert cluster.messages == []
    assert (result.error_code, result.partition_epoch, result.isr) == (0, 2, [1, 2])


def test_an_error_for_one_partition_does_not_affect_the_others() -> None:
    cluster = ready()
    cluster.create("b", [1, 2])
    topics = []
    for name, epochs in (("a", (1, 2)), ("b", (0, 7))):
        data = PartitionData(0, epochs[0], new_isr_with_epochs=[BrokerState(1)], partition_epoch=epochs[1])
        topics.append(TopicData(topic_id=cluster.image.topics_by_name[name].id, partitions=[data]))
    request = AlterPartitionRequestData(1, cluster.image.brokers[1].epoch, topics)
    response = cluster.run(lambda ctx: alter_partition(ctx, request, 3))
    assert [t.partitions[0].error_code for t in response.topics] == [E.NONE, E.NOT_CONTROLLER]
    assert cluster.partition("a").isr == (1,)


def reassign(cluster: Cluster, replicas: list[int]) -> None:
    request = AlterPartitionReassignmentsRequestData(
        topics=[ReassignableTopic("a", [ReassignablePartition(0, replicas)])]
    )
    cluster.run(lambda ctx: alter_partition_reassignments(ctx, request))


@pytest.mark.parametrize(
    ("version", "code"),
    [(0, E.FENCED_LEADER_EPOCH), (1, E.FENCED_LEADER_EPOCH), (2, E.NEW_LEADER_ELECTED), (3, E.NEW_LEADER_ELECTED)],
)
def test_a_leader_removed_by_the_completed_reassignment_gets_a_leadership_error(version: int, code: ErrorCode) -> None:
    cluster = ready()
    reassign(cluster, [2, 3])
    epoch = cluster.partition("a").partition_epoch
    result = send(cluster, [1, 2, 3], version=version, partition_epoch=epoch)
    assert ErrorCode(result.error_code) is code
    after = cluster.partition("a")
    assert (after.leader, after.replicas, after.isr, after.is_reassigning) == (2, (2, 3), (2, 3), False)


def test_alter_partition_that_completes_a_reassignment_returns_no_error_if_the_leader_stays() -> None:
    cluster = ready()
    reassign(cluster, [1, 3])
    before = cluster.partition("a")
    assert (before.replicas, before.removing_replicas) == ((1, 3, 2), (2,))
    result = send(cluster, [1, 2, 3], partition_epoch=before.partition_epoch)
    after = cluster.partition("a")
    assert (result.error_code, result.leader_epoch, result.isr) == (0, after.leader_epoch, [1, 3])
    assert (after.leader, after.replicas, after.leader_epoch) == (1, (1, 3), before.leader_epoch + 1)
