"""The requests that ZooKeeper's controller answers from its memory: elections and reassignments.

Unlike in KRaft mode, a reassignment may add only running brokers, and a partition that a request names twice gets one
result. Source: KafkaApis (Kafka 3.9).
"""

from collections.abc import Callable, Iterable

from pykraft.broker.metadata.zk_replica_rules import PartitionName
from pykraft.core.controller.election import ElectionType
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_partition_reassignments_response as altered
from pykraft.protocol.messages import elect_leaders_response as elected
from pykraft.protocol.messages import list_partition_reassignments_response as listed
from pykraft.protocol.messages.alter_partition_reassignments_request import AlterPartitionReassignmentsRequestData
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData
from pykraft.protocol.messages.list_partition_reassignments_request import ListPartitionReassignmentsRequestData
from pykraft.testing.migration.admin_requests.context import AdminContext, outcome


def elect_leaders(ctx: AdminContext, request: ElectLeadersRequestData) -> elected.ElectLeadersResponseData:
    """Hold elections. In a request for all partitions, the response omits those that need none."""
    if request.election_type not in ElectionType:
        raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, "The election type must be 0 (preferred) or 1 (unclean).")
    if request.topic_partitions is None:
        keys = [(name, number) for name, topic in ctx.metadata.topics.items() for number in topic.partitions]
    else:
        keys = [(each.topic, number) for each in request.topic_partitions for number in each.partitions]
    is_unclean = request.election_type == ElectionType.UNCLEAN

    def elect(key: PartitionName) -> None:
        ctx.controller.elect(key, is_unclean=is_unclean)

    results = {key: elected.PartitionResult(key[1], *outcome(elect, key)) for key in dict.fromkeys(keys)}
    if request.topic_partitions is None:
        results = {key: each for key, each in results.items() if each.error_code != ErrorCode.ELECTION_NOT_NEEDED}
    return elected.ElectLeadersResponseData(
        replica_election_results=_by_topic(elected.ReplicaElectionResult, results.items())
    )


def alter_reassignments(
    ctx: AdminContext, request: AlterPartitionReassignmentsRequestData
) -> altered.AlterPartitionReassignmentsResponseData:
    """Begin or cancel reassignments."""
    targets = {
        (topic.name, each.partition_index): each.replicas for topic in request.topics for each in topic.partitions
    }
    results = {key: altered.ReassignablePartitionResponse(key[1], 0, None) for key in targets}
    for key, error in ctx.controller.reassign(targets).items():
        results[key].error_code, results[key].error_message = error.code, error.message
    return altered.AlterPartitionReassignmentsResponseData(
        error_message=None, responses=_by_topic(altered.ReassignableTopicResponse, results.items())
    )


def list_reassignments(
    ctx: AdminContext, request: ListPartitionReassignmentsRequestData
) -> listed.ListPartitionReassignmentsResponseData:
    """List the reassignments in progress."""
    memory = ctx.controller.memory
    named = {(each.name, number): None for each in request.topics or () for number in each.partition_indexes}
    moving = [
        (key, listed.OngoingPartitionReassignment(key[1], replicas.all, replicas.adding, replicas.removing))
        for key in (memory.partitions() if request.topics is None else named)
        if (replicas := memory.replicas(key)) and replicas.is_moving
    ]
    return listed.ListPartitionReassignmentsResponseData(
        error_message=None, topics=_by_topic(listed.OngoingTopicReassignment, moving)
    )


def _by_topic[T, R](topic: Callable[[str, list[R]], T], results: Iterable[tuple[PartitionName, R]]) -> list[T]:
    grouped: dict[str, list[R]] = {}
    for (name, _), result in results:
        grouped.setdefault(name, []).append(result)
    return [topic(*each) for each in grouped.items()]
