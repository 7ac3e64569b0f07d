"""C-FOL: follower controllers."""

from functools import partial
from itertools import product
from typing import Final

import trio
from msgspec.structs import replace

from pykraft.client.metadata_log import fetch_snapshot_request
from pykraft.conformance.case import (
    Group,
    Level,
    SkippedError,
    expect,
    expect_all,
    expect_equal,
    if_possible,
    on,
    only,
    require,
)
from pykraft.conformance.controller.api_versions import FORWARDED
from pykraft.conformance.controller.brokers import WISHES
from pykraft.conformance.controller.configs import change
from pykraft.conformance.controller.envelope import client_frame, forwarded_request, inner_response
from pykraft.conformance.controller.partitions import new_partition
from pykraft.conformance.controller.quorum_requests import describe, describe_request, fetch_from
from pykraft.conformance.controller.rounds import in_rounds
from pykraft.conformance.controller.samples import Samples, error_codes_in
from pykraft.conformance.controller.target import DELETES_BY_ID_SINCE_VERSION, Controller, Send, deletion_by_name
from pykraft.conformance.controller.topics import topic
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.allocate_producer_ids_request import AllocateProducerIdsRequestData
from pykraft.protocol.messages.create_topics_request import CreateTopicsRequestData
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.messages.fetch_response import SnapshotId
from pykraft.protocol.messages.unregister_broker_request import UnregisterBrokerRequestData
from pykraft.protocol.uuids import ZERO_UUID

GROUP: Final = Group[Controller]("C-FOL", "follower controllers", tests_listener=True, runs=in_rounds)
REPEATED: Final = 10


async def addressed(controller: Controller) -> list[Send]:
    """Return one send function per bootstrap controller. Raises SkippedError if there is only one controller."""
    if len(controller.settings.addresses) < 2:
        raise SkippedError("--bootstrap-controller has only one address")
    return [await controller.new_sender(address) for address in controller.settings.addresses]


async def followers(controller: Controller) -> list[Send]:
    """Return one send function per follower among the bootstrap controllers. Raises SkippedError if there is none."""
    senders = []
    for send in await addressed(controller):
        response = await send(describe_request())
        if only(only(response.topics).partitions).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER:
            senders.append(send)
    if not senders:
        raise SkippedError("--bootstrap-controller names no follower")
    return senders


@GROUP.case(
    "C-FOL-01",
    Level.MUST,
    "a follower responds to the requests of brokers with NOT_CONTROLLER",
    rule="A controller that does not lead must reject BrokerRegistration, BrokerHeartbeat, AlterPartition, "
    "AllocateProducerIds and UnregisterBroker with a top-level NOT_CONTROLLER.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, DescribeQuorum, AlterPartition, AllocateProducerIds, "
    "UnregisterBroker",
    source="ControllerApisTest.testAllocateProducerIdsReturnsNotController",
    mutant=on("BrokerHeartbeat", change={"error_code": "STALE_BROKER_EPOCH"}),
)
async def brokers(controller: Controller) -> None:
    senders = await followers(controller)
    (known,), unknown = await controller.live_brokers(1), await controller.broker()
    partition = await new_partition(controller, known)
    await trio.sleep(controller.settings.quiet_s)  # A follower may respond from its own copy of the metadata.
    for send, broker in product(senders, (unknown, known)):
        codes = {}
        for version in controller.tried_versions(ApiKey.ALTER_PARTITION):
            codes[f"AlterPartition v{version}"] = (
                await send(partition.request(known, by=broker, version=version), version)
            ).error_code
        requests = [
            AllocateProducerIdsRequestData(broker.id, broker.epoch),
            UnregisterBrokerRequestData(broker.id),
            broker.registration(),
            *(broker.heartbeat_request(**heartbeat_fields) for heartbeat_fields in WISHES),
        ]
        expect_all(codes, ErrorCode.NOT_CONTROLLER)
        for request in requests:
            for version in controller.tried_versions(request.API_KEY):
                expect(await send(request, version), error_code=ErrorCode.NOT_CONTROLLER)


async def _admin_requests(controller: Controller) -> list[tuple[Message, int]]:
    """Return (request, version) pairs of CreateTopics, DeleteTopics and IncrementalAlterConfigs for followers.

    First creates two topics for these requests, and waits until the follower controllers know them.
    """
    brokers = await controller.live_brokers(1)
    names = await controller.topics([brokers], [brokers])
    alteration = change(names[0], "retention.ms", "1")
    alteration.resources += change(names[1], "retention.ms", "1").resources
    creation = CreateTopicsRequestData([topic(controller.topic_name()), topic(names[0])])
    by_id = DeleteTopicsRequestData(
        [DeleteTopicState(topic_id=controller.topic_ids[name]) for name in names], timeout_ms=5000
    )
    key = ApiKey.DELETE_TOPICS
    requests: list[tuple[Message, int]] = [
        (deletion_by_name(names, version), version) for version in controller.each_version(key)
    ]
    for send in await followers(controller):
        await controller.repeat(
            partial(send, *requests[-1]),
            lambda response: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION not in error_codes_in(response),
        )
    if controller.topic_ids[names[0]] != ZERO_UUID:
        requests.append((by_id, controller.version(key, DELETES_BY_ID_SINCE_VERSION)))
    for request in creation, alteration:
        for version in controller.each_version(request.API_KEY):
            requests.append((request, version))
            if version > 0:
                requests.append((replace(request, validate_only=True), version))
    return requests


@GROUP.case(
    "C-FOL-02",
    Level.MUST,
    "a follower responds to topic and config changes with NOT_CONTROLLER in each entry",
    rule="A controller that does not lead must reject CreateTopics, DeleteTopics and IncrementalAlterConfigs with "
    "NOT_CONTROLLER in the result of each topic or resource.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, DescribeQuorum, IncrementalAlterConfigs, DeleteTopics v6+",
    source="ControllerApisTest.testDeleteTopicsReturnsNotController",
    mutant=on("CreateTopics", change={"topics": {"error_code": "INVALID_REPLICATION_FACTOR"}}),
)
async def topics(controller: Controller) -> None:
    for send, (request, version) in product(await followers(controller), await _admin_requests(controller)):
        codes = error_codes_in(await send(request, version))
        expect_equal(f"errorCodes of {api_name(request.API_KEY)} v{version}", [ErrorCode.NOT_CONTROLLER] * 2, codes)


@GROUP.case(
    "C-FOL-03",
    Level.MUST,
    "a follower responds to Fetch with NOT_LEADER_OR_FOLLOWER and CurrentLeader",
    rule="A follower controller must reject a Fetch with NOT_LEADER_OR_FOLLOWER for the partition, and name the leader "
    "and its epoch in CurrentLeader.",
    apis="DescribeQuorum, Fetch v13+",
    source="KafkaRaftClient.validateLeaderOnlyRequest",
    mutant=on("Fetch", change={"responses": {"partitions": {"error_code": "NONE"}}}),
)
async def fetch(controller: Controller) -> None:
    quorum = await describe(controller)
    epoch, end = quorum.leader_epoch, quorum.high_watermark
    for send, position in product(await followers(controller), ((0, 0), (1, 1), (end, epoch), (end + 1000, epoch))):
        response = await send(fetch_from(controller, epoch, *position))
        expect(response, error_code=ErrorCode.NONE)
        partition = only(only(response.responses).partitions)
        expect(partition, error_code=ErrorCode.NOT_LEADER_OR_FOLLOWER)
        expect(partition.current_leader, leader_id=quorum.leader_id, leader_epoch=epoch)


@GROUP.case(
    "C-FOL-04",
    Level.MUST,
    "DescribeQuorum finds exactly one leader among the controllers",
    rule="In a stable quorum, the controllers that respond to DescribeQuorum without an error must all name the same "
    "leader and epoch, and at least one controller must respond without an error.",
    apis="DescribeQuorum",
    source="KafkaRaftClient.handleDescribeQuorumRequest",
    mutant=on("DescribeQuorum", change={"topics": {"partitions": {"error_code": "NONE", "leader_epoch": 1000}}}),
)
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
    "C-FOL-05",
    Level.SHOULD,
    "a follower responds to FetchSnapshot with NOT_LEADER_OR_FOLLOWER and CurrentLeader",
    rule="A follower controller should reject a FetchSnapshot with NOT_LEADER_OR_FOLLOWER for the partition, and name "
    "the leader and its epoch in CurrentLeader.",
    apis="DescribeQuorum, FetchSnapshot",
    source="KafkaRaftClientSnapshotTest.testFetchSnapshotRequestAsFollower",
    mutant=on("FetchSnapshot", change={"error_code": "UNKNOWN_SERVER_ERROR"}),
)
async def fetch_snapshot(controller: Controller) -> None:
    quorum = await describe(controller)
    for send in await followers(controller):
        response = await send(fetch_snapshot_request(quorum.leader_epoch, SnapshotId(1, 1), 0))
        expect(response, error_code=ErrorCode.NONE)
        partition = only(only(response.topics).partitions)
        expect(partition, error_code=ErrorCode.NOT_LEADER_OR_FOLLOWER)
        expect(partition.current_leader, leader_id=quorum.leader_id, leader_epoch=quorum.leader_epoch)


@GROUP.case(
    "C-FOL-06",
    Level.MUST,
    "a follower responds to an Envelope with NOT_CONTROLLER in the outer response",
    rule="A controller that does not lead must put NOT_CONTROLLER into the Envelope response itself, not the response "
    "inside, so that the broker retries at the active controller.",
    apis="CreateTopics, DescribeQuorum, Envelope",
    source="RequestChannel.shouldReturnNotController",
    mutant=on("Envelope", change={"error_code": "NONE"}),
)
async def forwarded(controller: Controller) -> None:
    senders, samples = await followers(controller), Samples(controller)
    creation = CreateTopicsRequestData([topic(controller.topic_name())])
    requests: list[tuple[Message, int]] = [(creation, controller.version(ApiKey.CREATE_TOPICS))]
    if not controller.is_varied:
        with if_possible("changes of existing topics"):
            requests += await _admin_requests(controller)
        keys = [key for key in FORWARDED if key in controller.versions]
        requests += [(samples.request(key, controller.version(key)), controller.version(key)) for key in keys]
    for send, (request, version) in product(senders, requests):
        envelope = await send(forwarded_request(client_frame(request, version)))
        if envelope.error_code or request is creation:
            expect(envelope, error_code=ErrorCode.NOT_CONTROLLER)
        else:  # A follower may find a request invalid by itself.
            codes = error_codes_in(inner_response(envelope, ApiKey(request.API_KEY), version))
            require(
                ErrorCode.NOT_CONTROLLER not in codes,
                f"NOT_CONTROLLER for {api_name(request.API_KEY)} v{version}",
                "in the Envelope response",
                "only in the response inside",
            )
