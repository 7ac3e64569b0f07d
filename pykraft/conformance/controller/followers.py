"""C-FOL: follower controllers."""

from __future__ import annotations

from typing import Final

import trio

from pykraft.client.metadata_log import fetch_request, fetch_snapshot_request
from pykraft.conformance.case import Group, Level, SkippedError, expect, expect_errors, on, only, require
from pykraft.conformance.controller.configs import change
from pykraft.conformance.controller.envelope import forwarded_request, sent
from pykraft.conformance.controller.partitions import new_partition
from pykraft.conformance.controller.quorum_requests import describe, describe_request
from pykraft.conformance.controller.target import Controller, Send
from pykraft.conformance.controller.topics import topic
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.allocate_producer_ids_request import AllocateProducerIdsRequestData
from pykraft.protocol.messages.create_topics_request import CreateTopicsRequestData
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.messages.fetch_response import SnapshotId
from pykraft.protocol.messages.unregister_broker_request import UnregisterBrokerRequestData

GROUP: Final = Group[Controller]("C-FOL", "follower controllers", tests_listener=True)
REPEATED: Final = 10


async def addressed(controller: Controller) -> list[Send]:
    """Return a sender for each bootstrap controller. Raises SkippedError when there is only one."""
    if len(controller.settings.addresses) < 2:
        raise SkippedError("--bootstrap-controller has only one address")
    return [await controller.new_sender(address) for address in controller.settings.addresses]


async def followers(controller: Controller) -> list[Send]:
    """Return a sender for each follower among the bootstrap controllers. Raises SkippedError when there is none."""
    found = []
    for send in await addressed(controller):
        response = await send(describe_request())
        if only(only(response.topics).partitions).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER:
            found.append(send)
    if not found:
        raise SkippedError("--bootstrap-controller names no follower")
    return found


@GROUP.case(
    "C-FOL-01", Level.MUST, "a follower responds to the requests of brokers with NOT_CONTROLLER",
    rule="A controller that does not lead must reject BrokerRegistration, BrokerHeartbeat, AlterPartition, "
    "AllocateProducerIds and UnregisterBroker with a top-level NOT_CONTROLLER.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, DescribeQuorum, AlterPartition, AllocateProducerIds, "
    "UnregisterBroker",
    source="ControllerApisTest.testAllocateProducerIdsReturnsNotController",
    mutant=on("BrokerHeartbeat", change={"error_code": "STALE_BROKER_EPOCH"}),
)  # fmt: skip
async def brokers(controller: Controller) -> None:
    partition = await new_partition(controller, *await controller.live_brokers(1))
    for send in await followers(controller):
        broker = await controller.broker(send)
        requests: dict[str, Message] = {
            "AlterPartition": partition.request(*partition.replicas),
            "AllocateProducerIds": AllocateProducerIdsRequestData(broker.id, 0),
            "UnregisterBroker": UnregisterBrokerRequestData(broker.id),
        }
        found = {label: (await send(request)).error_code for label, request in requests.items()}
        found["BrokerRegistration"] = (await broker.register()).error_code
        found["BrokerHeartbeat"] = (await broker.heartbeat(broker_epoch=0)).error_code
        expect_errors(dict.fromkeys(found, ErrorCode.NOT_CONTROLLER), found)


@GROUP.case(
    "C-FOL-02", Level.MUST, "a follower responds to topic and config changes with NOT_CONTROLLER in each entry",
    rule="A controller that does not lead must reject CreateTopics, DeleteTopics and IncrementalAlterConfigs with "
    "NOT_CONTROLLER in the result of each topic or resource.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, DescribeQuorum, IncrementalAlterConfigs, DeleteTopics v6+",
    source="ControllerApisTest.testDeleteTopicsReturnsNotController",
    mutant=on("CreateTopics", change={"topics": {"error_code": "INVALID_REPLICATION_FACTOR"}}),
)  # fmt: skip
async def topics(controller: Controller) -> None:
    name = (await new_partition(controller, *await controller.live_brokers(1))).topic
    deletion = DeleteTopicsRequestData([DeleteTopicState(name=name)], timeout_ms=1000)
    for send in await followers(controller):
        creation = await send(CreateTopicsRequestData([topic(controller.topic_name())]))
        altered = await send(change(name, "retention.ms", "1"))

        async def delete(send: Send = send) -> int:
            return int(only((await send(deletion)).responses).error_code)

        found = {
            "CreateTopics": only(creation.topics).error_code,
            "IncrementalAlterConfigs": only(altered.responses).error_code,
            # The follower may not have replayed the topic yet.
            "DeleteTopics": await controller.repeat(delete, lambda code: code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        }
        expect_errors(dict.fromkeys(found, ErrorCode.NOT_CONTROLLER), found)


@GROUP.case(
    "C-FOL-03", Level.MUST, "a follower responds to Fetch with NOT_LEADER_OR_FOLLOWER and CurrentLeader",
    rule="A follower controller must reject a Fetch with NOT_LEADER_OR_FOLLOWER for the partition, and name the leader "
    "and its epoch in CurrentLeader.",
    apis="DescribeQuorum, Fetch v13+",
    source="KafkaRaftClient.validateLeaderOnlyRequest",
    mutant=on("Fetch", change={"responses": {"partitions": {"error_code": "NONE"}}}),
)  # fmt: skip
async def fetch(controller: Controller) -> None:
    quorum = await describe(controller)
    for send in await followers(controller):
        response = await send(fetch_request(quorum.leader_epoch, 0, 0))
        expect(response, error_code=ErrorCode.NONE)
        partition = only(only(response.responses).partitions)
        expect(partition, error_code=ErrorCode.NOT_LEADER_OR_FOLLOWER)
        expect(partition.current_leader, leader_id=quorum.leader_id, leader_epoch=quorum.leader_epoch)


@GROUP.case(
    "C-FOL-04", Level.MUST, "DescribeQuorum finds exactly one leader among the controllers",
    rule="In a stable quorum, the controllers that respond to DescribeQuorum without an error must all name the same "
    "leader and epoch, and at least one controller must respond without an error.",
    apis="DescribeQuorum",
    source="KafkaRaftClient.handleDescribeQuorumRequest",
    mutant=on("DescribeQuorum", change={"topics": {"partitions": {"error_code": "NONE", "leader_epoch": 1000}}}),
)  # fmt: skip
async def one_leader(controller: Controller) -> None:
    controllers = await addressed(controller)
    for _ in range(REPEATED):
        leaders = set()
        for send in controllers:
            partition = only(only((await send(describe_request())).topics).partitions)
            if not partition.error_code:
                leaders.add((partition.leader_epoch, partition.leader_id))
        require(len(leaders) == 1, "leaders in DescribeQuorum", "one leader", f"epochs and leaders {sorted(leaders)}")
        await trio.sleep(controller.settings.quiet_s / REPEATED)


@GROUP.case(
    "C-FOL-05", Level.SHOULD, "a follower responds to FetchSnapshot with NOT_LEADER_OR_FOLLOWER and CurrentLeader",
    rule="A follower controller should reject a FetchSnapshot with NOT_LEADER_OR_FOLLOWER for the partition, and name "
    "the leader and its epoch in CurrentLeader.",
    apis="DescribeQuorum, FetchSnapshot",
    source="KafkaRaftClientSnapshotTest.testFetchSnapshotRequestAsFollower",
    mutant=on("FetchSnapshot", change={"error_code": "UNKNOWN_SERVER_ERROR"}),
)  # fmt: skip
async def fetch_snapshot(controller: Controller) -> None:
    quorum = await describe(controller)
    for send in await followers(controller):
        response = await send(fetch_snapshot_request(quorum.leader_epoch, SnapshotId(1, 1), 0))
        expect(response, error_code=ErrorCode.NONE)
        partition = only(only(response.topics).partitions)
        expect(partition, error_code=ErrorCode.NOT_LEADER_OR_FOLLOWER)
        expect(partition.current_leader, leader_id=quorum.leader_id, leader_epoch=quorum.leader_epoch)


@GROUP.case(
    "C-FOL-06", Level.MUST, "a follower responds to an Envelope with NOT_CONTROLLER in the outer response",
    rule="A controller that does not lead must put NOT_CONTROLLER into the Envelope response itself, not the response "
    "inside, so that the broker retries at the active controller.",
    apis="CreateTopics, DescribeQuorum, Envelope",
    source="RequestChannel.shouldReturnNotController",
    mutant=on("Envelope", change={"error_code": "NONE"}),
)  # fmt: skip
async def forwarded(controller: Controller) -> None:
    creation = CreateTopicsRequestData([topic(controller.topic_name())])
    request = forwarded_request(sent(creation, controller.version(ApiKey.CREATE_TOPICS)))
    for send in await followers(controller):
        expect(await send(request), error_code=ErrorCode.NOT_CONTROLLER)
