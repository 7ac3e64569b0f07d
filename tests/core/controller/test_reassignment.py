"""Moving partitions to other replicas, cancelling and listing moves."""

from typing import Any

import pytest

from pykraft.core.controller.reassignment import alter_partition_reassignments, list_partition_reassignments
from pykraft.core.image.model import PartitionRegistration
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequestData,
    ReassignablePartition,
    ReassignableTopic,
)
from pykraft.protocol.messages.list_partition_reassignments_request import (
    ListPartitionReassignmentsRequestData,
    ListPartitionReassignmentsTopics,
)
from pykraft.protocol.messages.list_partition_reassignments_response import OngoingPartitionReassignment
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from tests.core.controller.cluster import Cluster, directory_of

E = ErrorCode


def ready(*replicas: list[int], configs: Any = None) -> Cluster:
    cluster = Cluster()
    cluster.start(1, 2, 3, 4)
    cluster.create("a", *(replicas or [[1, 2, 3]]), configs=configs)
    return cluster


def move(cluster: Cluster, replicas: list[int] | None, *, topic: str = "a", number: int = 0) -> ErrorCode:
    request = AlterPartitionReassignmentsRequestData(
        topics=[ReassignableTopic(topic, [ReassignablePartition(number, replicas)])]
    )
    request = AlterPartitionReassignmentsRequestData.decode(request.encode(0), 0)
    response = cluster.run(lambda ctx: alter_partition_reassignments(ctx, request))
    assert response.error_code == 0
    assert response.error_message is None
    [result] = response.responses[0].partitions
    assert (result.error_message is None) is (result.error_code == 0)
    return ErrorCode(result.error_code)


@pytest.mark.parametrize(
    ("target", "code"),
    [
        ([1, 2, 4], E.NONE),
        ([1, 2], E.INVALID_REPLICATION_FACTOR),
        ([1, 2, 3, 4], E.INVALID_REPLICATION_FACTOR),
    ],
)
def test_a_reassignment_that_changes_the_replication_factor_fails_if_the_request_disallows_it(
    target: list[int], code: ErrorCode
) -> None:
    cluster = ready()
    # A move to other replicas is under way: it is its end that counts.
    assert move(cluster, [2, 3, 4]) is E.NONE
    request = AlterPartitionReassignmentsRequestData(
        topics=[ReassignableTopic("a", [ReassignablePartition(0, target)])], allow_replication_factor_change=False
    )
    response = cluster.run(lambda ctx: alter_partition_reassignments(ctx, request))
    assert response.responses[0].partitions[0].error_code == code
    assert response.allow_replication_factor_change is False


def in_sync(cluster: Cluster, *isr: int) -> None:
    """Set the ISR of partition a-0 by applying a record directly, so that no reassignment completes."""
    record = PartitionChangeRecord(0, cluster.image.topics_by_name["a"].id, isr=list(isr))
    cluster.apply([ApiMessageAndVersion(record, 1)])


def shape(partition: PartitionRegistration) -> tuple[tuple[int, ...], ...]:
    return partition.replicas, partition.adding_replicas, partition.removing_replicas


def test_a_reassignment_adds_the_new_replicas_before_removing_old_ones() -> None:
    cluster = ready()
    assert move(cluster, [4, 2]) is E.NONE
    partition = cluster.partition("a")
    assert shape(partition) == ((4, 2, 1, 3), (4,), (1, 3))
    assert (partition.leader, partition.isr, partition.leader_epoch) == (1, (1, 2, 3), 0)
    assert partition.directories == tuple(directory_of(i) for i in (4, 2, 1, 3))
    assert len(cluster.image.reassigning) == 1


@pytest.mark.parametrize(
    ("target", "expected", "leader"),
    [
        ([3, 2, 1], ((3, 2, 1), (), ()), 1),
        ([1, 2, 3], ((1, 2, 3), (), ()), 1),
        ([1, 2], ((1, 2), (), ()), 1),
        ([3], ((3,), (), ()), 3),
    ],
    ids=["another order", "the same", "one less", "without the leader"],
)
def test_a_reassignment_that_needs_no_catch_up_completes_immediately(
    target: list[int], expected: Any, leader: int
) -> None:
    cluster = ready()
    assert move(cluster, target) is E.NONE
    assert shape(cluster.partition("a")) == expected
    assert cluster.partition("a").leader == leader
    assert bool(cluster.messages) is (target != [1, 2, 3])


@pytest.mark.parametrize(
    ("target", "where", "code"),
    [
        ([1], {"topic": "x"}, E.UNKNOWN_TOPIC_OR_PARTITION),
        ([1], {"number": 5}, E.UNKNOWN_TOPIC_OR_PARTITION),
        (None, {}, E.NO_REASSIGNMENT_IN_PROGRESS),
        ([], {}, E.INVALID_REPLICA_ASSIGNMENT),
        ([1, 9], {}, E.INVALID_REPLICA_ASSIGNMENT),
        ([1, 1], {}, E.INVALID_REPLICA_ASSIGNMENT),
    ],
)
def test_an_invalid_reassignment_is_rejected_without_records(
    target: list[int] | None, where: dict[str, Any], code: ErrorCode
) -> None:
    cluster = ready()
    assert move(cluster, target, **where) is code
    assert cluster.messages == []


def test_a_fenced_broker_is_a_valid_reassignment_target() -> None:
    cluster = ready()
    cluster.expire(4)
    assert move(cluster, [4]) is E.NONE
    assert shape(cluster.partition("a")) == ((4, 1, 2, 3), (4,), (1, 2, 3))


def test_cancelling_restores_the_original_replicas() -> None:
    cluster = ready()
    move(cluster, [4, 2])
    in_sync(cluster, 1, 4)
    assert move(cluster, None) is E.NONE
    partition = cluster.partition("a")
    assert shape(partition) == ((2, 1, 3), (), ())
    assert (partition.isr, partition.leader) == ((1,), 1)
    assert cluster.image.reassigning == set()


@pytest.mark.parametrize(("unclean", "code"), [("true", E.NONE), ("false", E.INVALID_REPLICA_ASSIGNMENT)])
def test_cancelling_when_only_added_replicas_are_in_sync_needs_an_unclean_election(
    unclean: str, code: ErrorCode
) -> None:
    cluster = ready([1], configs={"unclean.leader.election.enable": unclean})
    move(cluster, [4, 3])
    in_sync(cluster, 4)
    assert move(cluster, None) is code
    if unclean == "true":
        assert (cluster.partition("a").isr, cluster.partition("a").leader) == ((1,), 1)


def test_added_and_removed_replicas_are_listed_in_ascending_order() -> None:
    cluster = ready([1, 2])
    cluster.start(9, 16)
    move(cluster, [16, 9])
    assert shape(cluster.partition("a")) == ((16, 9, 1, 2), (9, 16), (1, 2))
    move(cluster, [1])
    assert shape(cluster.partition("a")) == ((1,), (), ())


def test_retargeting_a_reassignment_to_existing_replicas_keeps_the_adding_replicas_list() -> None:
    cluster = ready([1, 2])
    move(cluster, [3, 4])
    assert shape(cluster.partition("a")) == ((3, 4, 1, 2), (3, 4), (1, 2))
    move(cluster, [1, 4])
    assert shape(cluster.partition("a")) == ((1, 4, 2, 3), (3, 4), (2, 3))


def test_retargeting_a_reassignment_to_all_existing_replicas_keeps_the_removing_replicas_list() -> None:
    cluster = ready([1, 2])
    move(cluster, [2, 3])
    assert shape(cluster.partition("a")) == ((2, 3, 1), (3,), (1,))
    move(cluster, [1, 2, 3])
    assert shape(cluster.partition("a")) == ((1, 2, 3), (3,), (1,))


def test_an_error_for_one_partition_does_not_affect_the_others() -> None:
    cluster = ready([1], [2])
    request = AlterPartitionReassignmentsRequestData(
        topics=[ReassignableTopic("a", [ReassignablePartition(0, [9]), ReassignablePartition(1, [3])])]
    )
    result = alter_partition_reassignments(cluster.ctx(), request)
    assert [p.error_code for p in result.response.responses[0].partitions] == [E.INVALID_REPLICA_ASSIGNMENT, 0]
    assert result.atomic
    assert len(result.records) == 1


def test_ongoing_reassignments_are_listed() -> None:
    cluster = ready([1], [2], [3])
    cluster.create("b", [1])
    move(cluster, [4], number=1)
    move(cluster, [2], topic="b")
    ongoing = OngoingPartitionReassignment(1, [4, 2], [4], [2])

    def listed(*topics: ListPartitionReassignmentsTopics) -> dict[str, list[OngoingPartitionReassignment]]:
        request = ListPartitionReassignmentsRequestData(topics=list(topics) if topics else None)
        return {t.name: t.partitions for t in list_partition_reassignments(cluster.image, request).topics}

    assert listed() == {"a": [ongoing], "b": [OngoingPartitionReassignment(0, [2, 1], [2], [1])]}
    assert listed(ListPartitionReassignmentsTopics("a", [0, 1, 9]), ListPartitionReassignmentsTopics("x", [0])) == {
        "a": [ongoing]
    }
    assert listed(ListPartitionReassignmentsTopics("a", [0])) == {}


@pytest.mark.parametrize(("release", "replicas"), [("4.2", (1, 2, 4, 3)), ("4.3", (1, 2, 4))])
def test_from_4_3_on_a_reassignment_completes_once_the_added_replicas_are_in_sync(
    release: str, replicas: tuple[int, ...]
) -> None:
    cluster = ready()
    cluster.stand_for(release)
    assert move(cluster, [1, 2, 4]) is E.NONE
    in_sync(cluster, 1, 3, 4)
    assert move(cluster, [1, 2, 4]) is E.NONE
    assert cluster.partition("a").replicas == replicas


@pytest.mark.parametrize(
    ("release", "isr", "replicas"), [("3.7", (1, 3), (1, 2)), ("4.3", (1, 3), (1, 2, 3)), ("4.3", (1, 2), (1, 2))]
)
def test_reducing_the_replica_set_completes_only_when_the_remaining_replicas_are_in_sync(
    release, isr, replicas
) -> None:
    cluster = ready()
    cluster.stand_for(release)
    in_sync(cluster, *isr)
    assert move(cluster, [1, 2]) is E.NONE
    assert cluster.partition("a").replicas == replicas


def test_a_reassignment_that_adds_every_replica_cannot_be_cancelled() -> None:
    """Cancelling would leave no replica, even for an unclean election (Kafka's PartitionReassignmentRevert.java)."""
    cluster = ready(configs={"unclean.leader.election.enable": "true"})
    damage = PartitionChangeRecord(0, cluster.image.topics_by_name["a"].id, adding_replicas=[1, 2, 3])
    cluster.apply([ApiMessageAndVersion(damage, 1)])
    assert (move(cluster, None), cluster.written) == (E.INVALID_REPLICA_ASSIGNMENT, [])
