"""C-QRM: DescribeQuorum, and voter changes that must be rejected."""

from itertools import product
from typing import Any, Final

from msgspec.structs import replace

from pykraft.conformance.case import (
    Group,
    Level,
    SkippedError,
    expect,
    expect_all,
    expect_errors,
    on,
    one_of,
    only,
    require,
)
from pykraft.conformance.controller.brokers import UNUSED_PORT
from pykraft.conformance.controller.metadata_log import metadata_partition
from pykraft.conformance.controller.quorum_requests import (
    describe,
    describe_request,
    every_controller,
    expect_reachable,
)
from pykraft.conformance.controller.rejections import other_cluster_ids
from pykraft.conformance.controller.rounds import in_rounds
from pykraft.conformance.controller.target import BROKER_IDS, Controller
from pykraft.core.image.metadata_version import KRAFT_VERSION
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages import add_raft_voter_request, update_raft_voter_request
from pykraft.protocol.messages.describe_quorum_request import DescribeQuorumRequestData
from pykraft.protocol.messages.remove_raft_voter_request import RemoveRaftVoterRequestData
from pykraft.protocol.uuids import random_uuid

GROUP: Final = Group[Controller]("C-QRM", "DescribeQuorum and voter changes", runs=in_rounds)

TIMES_SINCE_VERSION: Final = 1
NODES_SINCE_VERSION: Final = 2


async def changes(controller: Controller, cluster_id: str | None = None) -> dict[str, Message]:
    """Build requests that add, remove and update a voter that does not exist."""
    epoch = (await describe(controller)).leader_epoch
    voter: dict[str, Any] = {
        "cluster_id": cluster_id,
        "voter_id": controller.random.choice(BROKER_IDS),
        "voter_directory_id": random_uuid(controller.random),
    }
    add, update = add_raft_voter_request, update_raft_voter_request
    return {
        "AddRaftVoter": add.AddRaftVoterRequestData(
            **voter, timeout_ms=1000, listeners=[add.Listener("CONTROLLER", "127.0.0.1", UNUSED_PORT)]
        ),
        "RemoveRaftVoter": RemoveRaftVoterRequestData(**voter),
        "UpdateRaftVoter": update.UpdateRaftVoterRequestData(
            **voter,
            current_leader_epoch=epoch,
            listeners=[update.Listener("CONTROLLER", "127.0.0.1", UNUSED_PORT)],
            kraft_version_feature=update.KRaftVersionFeature(0, 1),
        ),
    }


async def kraft_version(controller: Controller) -> int:
    """Return the finalized kraft.version."""
    features = (await controller.features_response()).finalized_features
    return next((each.max_version_level for each in features if each.name == KRAFT_VERSION), 0)


async def _fetched(controller: Controller) -> int | None:
    """Return the high watermark that a Fetch reports, if the controller serves its log."""
    return None if await controller.image_if_served() is None else controller.log.end_offset


async def errors(controller: Controller, requests: dict[str, Message]) -> dict[str, int]:
    """Send each request and return the error codes."""
    return {label: (await controller.send(request)).error_code for label, request in requests.items()}


@GROUP.case(
    "C-QRM-01",
    Level.MUST,
    "every version of DescribeQuorum returns the leader, its epoch and the high watermark",
    rule="In every version of DescribeQuorum, the quorum leader must report its id, its epoch and the high watermark, "
    "and list itself among the voters with a LogEndOffset at or above the high watermark.",
    apis="DescribeQuorum",
    source="DescribeQuorumRequestTest.testDescribeQuorum",
    mutant=on("DescribeQuorum", version=0, change={"topics": {"partitions": {"current_voters": []}}}),
)
async def each_version(controller: Controller) -> None:
    for version in controller.each_version(ApiKey.DESCRIBE_QUORUM):
        before = await _fetched(controller)
        quorum = await describe(controller, version)
        expect(quorum, leader_id=controller.quorum.leader_id)
        if before is not None and (after := await _fetched(controller)) is not None:
            expect(quorum, leader_epoch=controller.log.leader_epoch)
            require(
                before <= quorum.high_watermark <= after,
                "highWatermark",
                f"{before} to {after}, as in Fetch",
                quorum.high_watermark,
            )
        require(
            quorum.leader_id >= 0 and quorum.leader_epoch > 0,
            "leaderId and leaderEpoch",
            "a leader and its epoch",
            (quorum.leader_id, quorum.leader_epoch),
        )
        ends = {each.replica_id: each.log_end_offset for each in quorum.current_voters}
        is_ahead = 0 <= quorum.high_watermark <= ends.get(quorum.leader_id, -1)
        require(
            is_ahead,
            "leader's logEndOffset in currentVoters",
            f">= {quorum.high_watermark}, the high watermark",
            ends.get(quorum.leader_id),
        )


@GROUP.case(
    "C-QRM-02",
    Level.KAFKA,
    "another partition gets UNKNOWN_TOPIC_OR_PARTITION, and no topics an empty response",
    rule="Kafka's controller responds to DescribeQuorum for another topic or partition with "
    "UNKNOWN_TOPIC_OR_PARTITION, and to one without topics with an empty response.",
    apis="DescribeQuorum",
    source="KafkaRaftClient.handleDescribeQuorumRequest",
    mutant=on("DescribeQuorum", change={"topics": {"partitions": {"error_code": "NONE"}}}),
)
async def another_partition(controller: Controller) -> None:
    requests = {"another topic": describe_request("another"), "partition 1": describe_request(partition=1)}
    responses = {label: await controller.send(request) for label, request in requests.items()}
    codes = {label: only(only(response.topics).partitions).error_code for label, response in responses.items()}
    expect_errors(dict.fromkeys(requests, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION), codes)
    expect(await controller.send(DescribeQuorumRequestData()), error_code=ErrorCode.NONE, topics=[])


@GROUP.case(
    "C-QRM-03",
    Level.MUST,
    "a voter change with a wrong ClusterId gets INCONSISTENT_CLUSTER_ID",
    rule="A controller must reject AddRaftVoter, RemoveRaftVoter and UpdateRaftVoter with the ClusterId of another "
    "cluster with INCONSISTENT_CLUSTER_ID.",
    apis="DescribeQuorum, AddRaftVoter, RemoveRaftVoter, UpdateRaftVoter",
    source="KafkaRaftClientReconfigTest.testAddVoterInvalidClusterId",
    since="3.9",
    mutant=on("AddRaftVoter", change={"error_code": "NONE"}),
)
async def another_cluster(controller: Controller) -> None:
    for send, cluster_id in product(await every_controller(controller), await other_cluster_ids(controller)):
        codes = {
            label: (await send(request)).error_code
            for label, request in (await changes(controller, cluster_id)).items()
        }
        expect_all(codes, ErrorCode.INCONSISTENT_CLUSTER_ID)


@GROUP.case(
    "C-QRM-04",
    Level.MUST,
    "AddRaftVoter, RemoveRaftVoter and UpdateRaftVoter are rejected in a static quorum",
    rule="At kraft.version 0, the quorum leader must reject AddRaftVoter and RemoveRaftVoter with UNSUPPORTED_VERSION. "
    "It must reject UpdateRaftVoter of an unknown voter with that error or VOTER_NOT_FOUND, and fill in "
    "CurrentLeader.",
    apis="ApiVersions v3+, DescribeQuorum, AddRaftVoter, RemoveRaftVoter, UpdateRaftVoter",
    source="KafkaRaftClientReconfigTest.testAddVoterWithKraftVersion0",
    since="3.9",
    mutant=on("AddRaftVoter", change={"error_code": "NONE"}),
)
async def static_voters(controller: Controller) -> None:
    if await kraft_version(controller) > 0:
        raise SkippedError("the quorum is dynamic (kraft.version 1)")
    requests = await changes(controller)
    requests["AddRaftVoter of a voter"] = replace(requests["AddRaftVoter"], voter_id=controller.quorum.leader_id)
    wanted = dict.fromkeys(requests, one_of(ErrorCode.UNSUPPORTED_VERSION))
    wanted["UpdateRaftVoter"] = one_of(ErrorCode.UNSUPPORTED_VERSION, ErrorCode.VOTER_NOT_FOUND)
    expect_errors(wanted, await errors(controller, requests))
    leader = (await controller.send(requests["UpdateRaftVoter"])).current_leader
    expect(leader, leader_id=controller.quorum.leader_id, leader_epoch=controller.log.leader_epoch)
    await expect_reachable(controller, leader.host, leader.port)


@GROUP.case(
    "C-QRM-05",
    Level.SHOULD,
    "RemoveRaftVoter for an unknown voter is rejected",
    rule="The quorum leader should reject RemoveRaftVoter of a node that is no voter: with VOTER_NOT_FOUND in a "
    "dynamic quorum, and with UNSUPPORTED_VERSION in a static one.",
    apis="ApiVersions v3+, DescribeQuorum, RemoveRaftVoter",
    source="KafkaRaftClientReconfigTest.testRemoveVoterWithNoneVoterId",
    since="3.9",
    mutant=on("RemoveRaftVoter", change={"error_code": "NONE"}),
)
async def unknown_voter(controller: Controller) -> None:
    is_dynamic = await kraft_version(controller) > 0
    wanted = ErrorCode.VOTER_NOT_FOUND if is_dynamic else ErrorCode.UNSUPPORTED_VERSION
    request = (await changes(controller))["RemoveRaftVoter"]
    expect(await controller.send(request), error_code=wanted)


@GROUP.case(
    "C-QRM-06",
    Level.SHOULD,
    "the leader has the latest LastCaughtUpTimestamp of all voters",
    rule="From DescribeQuorum v1 on, the quorum leader should report a LastCaughtUpTimestamp for itself that is no "
    "earlier than that of any other voter.",
    apis="DescribeQuorum v1+",
    source="RaftUtil.toReplicaState; KIP-836",
    mutant=on("DescribeQuorum", change={"topics": {"partitions": {"current_voters": {"last_caught_up_timestamp": 0}}}}),
)
async def leader_is_current(controller: Controller) -> None:
    controller.version(ApiKey.DESCRIBE_QUORUM, at_least=TIMES_SINCE_VERSION)
    quorum = await describe(controller)
    times = {each.replica_id: each.last_caught_up_timestamp for each in quorum.current_voters}
    latest = max(times.values(), default=0)
    require(
        0 < latest == times.get(quorum.leader_id),
        "lastCaughtUpTimestamp by voter",
        f"the latest for {quorum.leader_id}",
        times,
    )


@GROUP.case(
    "C-QRM-07",
    Level.SHOULD,
    "Nodes has listeners for every voter, and the leader's are reachable",
    rule="From DescribeQuorum v2 on, Nodes should have listeners for exactly the voters, and the quorum leader's "
    "listeners should accept connections.",
    apis="DescribeQuorum v2+",
    source="RaftUtil.singletonDescribeQuorumResponse; KIP-853",
    since="3.9",
    mutant=on("DescribeQuorum", change={"nodes": []}),
)
async def addresses(controller: Controller) -> None:
    controller.version(ApiKey.DESCRIBE_QUORUM, at_least=NODES_SINCE_VERSION)
    response = await controller.send(describe_request())
    voters = {each.replica_id for each in metadata_partition(response.topics).current_voters}
    found = {each.node_id: each.listeners for each in response.nodes}
    require(
        found.keys() == voters and all(found.values()), "DescribeQuorumResponse.nodes", f"listeners of {voters}", found
    )
    for listener in found.get(controller.quorum.leader_id, []):
        await expect_reachable(controller, listener.host, listener.port)
