"""C-VOT: Vote, BeginQuorumEpoch and EndQuorumEpoch, with which controllers elect the quorum leader."""

from collections.abc import Iterator
from itertools import product
from typing import Any, Final

from pykraft.conformance.case import Group, Level, Option, SkippedError, expect, expect_errors, on, one_of, require
from pykraft.conformance.controller.metadata_log import metadata_partition
from pykraft.conformance.controller.quorum_requests import (
    begin_epoch,
    describe,
    earlier_epochs,
    end_epoch,
    every_controller,
    expect_leader_endpoint,
    vote,
)
from pykraft.conformance.controller.rejections import other_cluster_ids
from pykraft.conformance.controller.rounds import in_rounds
from pykraft.conformance.controller.target import BROKER_IDS, Controller
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.describe_quorum_response import PartitionData as Quorum

GROUP: Final = Group[Controller]("C-VOT", "Vote, BeginQuorumEpoch, EndQuorumEpoch", runs=in_rounds)

PRE_VOTE_SINCE_VERSION: Final = 2
VOTER_SINCE_VERSION: Final = 1
LONG_LOG: Final = 2**40
GRANTED: Final = on("Vote", change={"topics": {"partitions": {"vote_granted": True}}})
VOTE_ACCEPTED: Final = on("Vote", change={"error_code": "NONE", "topics": {"partitions": {"error_code": "NONE"}}})


async def candidacy(controller: Controller, higher_by: int = 0) -> dict[str, Any]:
    """Return the fields of a Vote request whose candidate is a non-voter, in the current epoch plus `higher_by`."""
    epoch = (await describe(controller)).leader_epoch + higher_by
    non_voter = controller.random.choice(BROKER_IDS)
    return {"candidate_epoch": epoch, "candidate_id": non_voter, "last_offset_epoch": 0, "last_offset": LONG_LOG}


async def partition_of(controller: Controller, request: Message) -> Any:
    """Send the request and return the metadata partition. Raises FailedError when the response has none."""
    response = await controller.send(request)
    expect(response, error_code=ErrorCode.NONE)
    return metadata_partition(response.topics)


def leader_of(quorum: Quorum, epochs_ago: int = 0) -> dict[str, Any]:
    """Return the request fields `leader_id` and `leader_epoch`, with the current epoch lowered by `epochs_ago`."""
    return {"leader_id": quorum.leader_id, "leader_epoch": quorum.leader_epoch - epochs_ago}


async def expect_same_leader(controller: Controller, before: Quorum) -> None:
    """Raise FailedError if the quorum's leader or leader epoch differs from that in `before`."""
    expect(await describe(controller), **leader_of(before))


def _candidates(controller: Controller, quorum: Quorum) -> list[dict[str, Any]]:
    """Return the candidate fields of a Vote request for one non-voter and for each follower."""
    voters = [
        {"candidate_id": voter.replica_id, "candidate_directory_id": voter.replica_directory_id}
        for voter in quorum.current_voters
        if voter.replica_id != quorum.leader_id
    ]
    return [{"candidate_id": controller.random.choice(BROKER_IDS)}, *voters]


def _votes(controller: Controller, quorum: Quorum, epoch: int, *, pre_vote: bool = False) -> Iterator[Message]:
    """Yield Vote requests for `epoch` from a non-voter and each follower, with up-to-date and with outdated logs."""
    last_epoch = epoch if pre_vote else epoch - 1
    for candidate, log in product(_candidates(controller, quorum), ((0, LONG_LOG), (last_epoch, LONG_LOG), (0, 0))):
        yield vote(candidate_epoch=epoch, last_offset_epoch=log[0], last_offset=log[1], pre_vote=pre_vote, **candidate)


@GROUP.case(
    "C-VOT-01",
    Level.MUST,
    "a wrong ClusterId gets INCONSISTENT_CLUSTER_ID, and a null ClusterId is accepted",
    rule="A controller must reject Vote, BeginQuorumEpoch and EndQuorumEpoch with the ClusterId of another cluster "
    "with a top-level INCONSISTENT_CLUSTER_ID, and accept a null ClusterId.",
    apis="DescribeQuorum, Vote, BeginQuorumEpoch, EndQuorumEpoch",
    source="KafkaRaftClientTest.testVoteRequestClusterIdValidation",
    mutant=VOTE_ACCEPTED,
)
async def another_cluster(controller: Controller) -> None:
    quorum = await describe(controller)
    stale = leader_of(quorum, epochs_ago=1)
    fields = (
        (vote, await candidacy(controller)),
        (begin_epoch, stale),
        (end_epoch, stale),
        (begin_epoch, leader_of(quorum)),
    )
    for send, (request, partition) in product(await every_controller(controller), fields):
        for other in await other_cluster_ids(controller):
            expect(await send(request(cluster_id=other, **partition)), error_code=ErrorCode.INCONSISTENT_CLUSTER_ID)
        expect(await send(request(**partition)), error_code=ErrorCode.NONE)


@GROUP.case(
    "C-VOT-02",
    Level.SHOULD,
    "a request for anything but the metadata partition gets INVALID_REQUEST",
    rule="A controller should reject Vote, BeginQuorumEpoch and EndQuorumEpoch for anything but partition 0 of the "
    "metadata topic with a top-level INVALID_REQUEST.",
    apis="DescribeQuorum, Vote, BeginQuorumEpoch, EndQuorumEpoch",
    source="KafkaRaftClient.handleVoteRequest",
    mutant=VOTE_ACCEPTED,
)
async def another_topic(controller: Controller) -> None:
    leader = leader_of(await describe(controller), epochs_ago=1)
    candidate = await candidacy(controller)
    requests = {
        "Vote": vote("another", **candidate),
        "BeginQuorumEpoch": begin_epoch("another", **leader),
        "EndQuorumEpoch": end_epoch("another", **leader),
        "Vote for partition 1": vote(partition_index=1, **candidate),
        "BeginQuorumEpoch of partition 1": begin_epoch(partition_index=1, **leader),
        "EndQuorumEpoch of partition 1": end_epoch(partition_index=1, **leader),
    }
    codes = {label: (await controller.send(request)).error_code for label, request in requests.items()}
    expect_errors(dict.fromkeys(requests, ErrorCode.INVALID_REQUEST), codes)


@GROUP.case(
    "C-VOT-03",
    Level.MUST,
    "a stale BeginQuorumEpoch or EndQuorumEpoch gets FENCED_LEADER_EPOCH and the leader",
    rule="The quorum leader must reject BeginQuorumEpoch and EndQuorumEpoch of an earlier epoch with "
    "FENCED_LEADER_EPOCH, name itself and its epoch in the response, and stay the leader.",
    apis="DescribeQuorum, BeginQuorumEpoch, EndQuorumEpoch",
    source="KafkaRaftClientTest.testEndQuorumIgnoredAsLeaderIfOlderEpoch",
    mutant=on("EndQuorumEpoch", change={"topics": {"partitions": {"leader_epoch": 0}}}),
)
async def earlier_leader(controller: Controller) -> None:
    quorum = await describe(controller)
    former_leaders = [quorum.leader_id, *(fields["candidate_id"] for fields in _candidates(controller, quorum))]
    for request, leader_id, epoch in product(
        (begin_epoch, end_epoch), former_leaders, earlier_epochs(quorum.leader_epoch)
    ):
        partition = await partition_of(controller, request(leader_id=leader_id, leader_epoch=epoch))
        expect(partition, error_code=ErrorCode.FENCED_LEADER_EPOCH, **leader_of(quorum))
    await expect_same_leader(controller, quorum)


@GROUP.case(
    "C-VOT-04",
    Level.MUST,
    "a Vote with a stale epoch gets FENCED_LEADER_EPOCH and the current leader",
    rule="The quorum leader must reject a Vote of an earlier epoch with FENCED_LEADER_EPOCH, grant no vote, and name "
    "itself and its epoch in the response.",
    apis="DescribeQuorum, Vote",
    source="KafkaRaftClientTest.testHandleInvalidVoteRequestWithOlderEpoch",
    mutant=VOTE_ACCEPTED,
)
async def earlier_candidate(controller: Controller) -> None:
    quorum = await describe(controller)
    if quorum.leader_epoch < 2:
        raise SkippedError("this quorum is in its first epoch")
    for epoch in earlier_epochs(quorum.leader_epoch)[:-1]:
        for request in _votes(controller, quorum, epoch):
            partition = await partition_of(controller, request)
            expect(partition, error_code=ErrorCode.FENCED_LEADER_EPOCH, vote_granted=False, **leader_of(quorum))


@GROUP.case(
    "C-VOT-05",
    Level.MUST,
    "the leader grants no Vote in its own epoch",
    rule="The quorum leader must grant no vote in its own epoch, must name itself in the response, and must stay the "
    "leader.",
    apis="DescribeQuorum, Vote",
    source="KafkaRaftClientTest.testLeaderIgnoreVoteRequestOnSameEpoch",
    mutant=GRANTED,
)
async def same_epoch(controller: Controller) -> None:
    quorum = await describe(controller)
    for request in _votes(controller, quorum, quorum.leader_epoch):
        partition = await partition_of(controller, request)
        expect(partition, error_code=one_of(ErrorCode.NONE, ErrorCode.INCONSISTENT_VOTER_SET), vote_granted=False)
        expect(partition, **leader_of(quorum))
    await expect_same_leader(controller, quorum)


@GROUP.case(
    "C-VOT-06",
    Level.SHOULD,
    "a Vote with an invalid candidate id, LastOffset or LastOffsetEpoch gets INVALID_REQUEST",
    rule="A controller should reject a Vote with INVALID_REQUEST for the partition when the candidate id or LastOffset "
    "is negative, or LastOffsetEpoch is not below the candidate's epoch.",
    apis="DescribeQuorum, Vote",
    source="KafkaRaftClientTest.testInvalidVoteRequest",
    mutant=VOTE_ACCEPTED,
)
async def invalid_candidate(controller: Controller) -> None:
    usual = await candidacy(controller)
    wrong = {
        "LastOffsetEpoch equal to the candidate's epoch": {"last_offset_epoch": usual["candidate_epoch"]},
        "LastOffset -1": {"last_offset": -1},
        "candidate id -5": {"candidate_id": -5},
    }
    responses = {label: await partition_of(controller, vote(**usual | fields)) for label, fields in wrong.items()}
    codes = {label: response.error_code for label, response in responses.items()}
    expect_errors(dict.fromkeys(wrong, ErrorCode.INVALID_REQUEST), codes)


@GROUP.case(
    "C-VOT-07",
    Level.MUST,
    "an active leader grants no PreVote",
    rule="A quorum leader must respond to a Vote that has PreVote without an error and without granting it, and must "
    "stay the leader of the same epoch.",
    apis="DescribeQuorum, Vote v2+",
    source="LeaderState.canGrantVote; KIP-996",
    since="4.0",
    mutant=GRANTED,
)
async def pre_vote(controller: Controller) -> None:
    controller.version(ApiKey.VOTE, at_least=PRE_VOTE_SINCE_VERSION)
    quorum = await describe(controller)
    for request in _votes(controller, quorum, quorum.leader_epoch, pre_vote=True):
        expect(await partition_of(controller, request), error_code=ErrorCode.NONE, vote_granted=False)
    await expect_same_leader(controller, quorum)


@GROUP.case(
    "C-VOT-08",
    Level.MUST,
    "a repeated BeginQuorumEpoch for the current leader and epoch is accepted",
    rule="A controller must accept a BeginQuorumEpoch that names the current leader and epoch, and change nothing.",
    apis="DescribeQuorum, BeginQuorumEpoch",
    source="KafkaRaftClient.handleBeginQuorumEpochRequest",
    mutant=on("BeginQuorumEpoch", error="NOT_CONTROLLER"),
)
async def announced_again(controller: Controller) -> None:
    quorum = await describe(controller)
    leader = leader_of(quorum)
    for send in await every_controller(controller):
        response = await send(begin_epoch(**leader))
        expect(response, error_code=ErrorCode.NONE)
        expect(metadata_partition(response.topics), error_code=ErrorCode.NONE, **leader)
    await expect_same_leader(controller, quorum)


async def expect_new_leader(controller: Controller, **log: Any) -> None:
    """Send a non-voter's Vote for the next epoch, then check that the quorum still works.

    It must have a leader that accepts the heartbeats of brokers that registered before the Vote.
    """
    brokers = await controller.brokers(live=2, fenced=1)
    before = await describe(controller)
    partition = await partition_of(controller, vote(**await candidacy(controller, 1) | log))
    expect(partition, error_code=one_of(ErrorCode.NONE, ErrorCode.INCONSISTENT_VOTER_SET))
    await controller.follow_leader()
    after = await describe(controller)
    require(
        after.leader_epoch >= before.leader_epoch,
        "leaderEpoch after the election",
        f">= {before.leader_epoch}",
        after.leader_epoch,
    )
    for broker in brokers:
        await broker.unfence()


@GROUP.case(
    "C-VOT-09",
    Level.MUST,
    "after a non-voter's Vote for the next epoch there is a leader, and brokers stay unfenced",
    rule="After a Vote for the next epoch from a node that is no voter, the quorum must have an active leader again, "
    "which still accepts the heartbeats of registered brokers.",
    apis="BrokerRegistration, BrokerHeartbeat, DescribeQuorum, Vote",
    source="KafkaRaftClient.handleVoteRequest",
    needs=Option.DISRUPTIVE,
    mutant=on("BrokerHeartbeat", nth=3, change={"error_code": "STALE_BROKER_EPOCH"}),
)
async def non_voter(controller: Controller) -> None:
    await expect_new_leader(controller)


@GROUP.case(
    "C-VOT-10",
    Level.MUST,
    "a candidate that lacks committed records gets no vote, and the quorum recovers",
    rule="A controller must not vote for a candidate whose log is behind its own, and the quorum must have an active "
    "leader again after such a Vote.",
    apis="BrokerRegistration, BrokerHeartbeat, DescribeQuorum, Vote",
    source="QuorumState.canGrantVote",
    needs=Option.DISRUPTIVE,
    mutant=GRANTED,
)
async def empty_log(controller: Controller) -> None:
    for behind in "by one record", "by an epoch", "by everything":
        quorum = await describe(controller)
        epoch = quorum.leader_epoch
        logs = {
            "by one record": (epoch, quorum.high_watermark - 1),
            "by an epoch": (epoch - 1, LONG_LOG),
            "by everything": (0, 0),
        }
        last_epoch, last_offset = logs[behind]
        candidate = _candidates(controller, quorum)[-1]
        request = vote(candidate_epoch=epoch + 1, last_offset_epoch=last_epoch, last_offset=last_offset, **candidate)
        expect(await partition_of(controller, request), vote_granted=False)
        await controller.follow_leader()
    await controller.live_brokers(1)


@GROUP.case(
    "C-VOT-12",
    Level.KAFKA,
    "a request with a wrong VoterId gets INVALID_VOTER_KEY",
    rule="Kafka's controller rejects Vote and BeginQuorumEpoch with INVALID_VOTER_KEY when their VoterId is not its "
    "own node id.",
    apis="DescribeQuorum, Vote v1+, BeginQuorumEpoch v1+",
    source="KafkaRaftClient.isValidVoterKey; KIP-853",
    since="3.9",
    mutant=VOTE_ACCEPTED,
)
async def another_voter(controller: Controller) -> None:
    controller.version(ApiKey.VOTE, at_least=VOTER_SINCE_VERSION)
    quorum = await describe(controller)
    candidate, another = await candidacy(controller), controller.random.choice(BROKER_IDS)
    for request in (vote(**candidate), begin_epoch(**leader_of(quorum))):
        request.voter_id = another
        expect(await partition_of(controller, request), error_code=ErrorCode.INVALID_VOTER_KEY)
    await expect_same_leader(controller, quorum)


@GROUP.case(
    "C-VOT-13",
    Level.MUST,
    "Vote, BeginQuorumEpoch and EndQuorumEpoch responses have the leader's endpoint",
    rule="From v1 on, the responses to Vote, BeginQuorumEpoch and EndQuorumEpoch must have NodeEndpoints with an "
    "address of the quorum leader that accepts connections.",
    apis="DescribeQuorum, Vote v1+, BeginQuorumEpoch v1+, EndQuorumEpoch v1+",
    source="RaftUtil.singletonVoteResponse; KIP-853",
    since="3.9",
    mutant=on("Vote", change={"node_endpoints": []}),
)
async def leader_endpoint(controller: Controller) -> None:
    controller.version(ApiKey.VOTE, at_least=VOTER_SINCE_VERSION)
    quorum = await describe(controller)
    stale = leader_of(quorum, epochs_ago=1)
    votes = [vote(**await candidacy(controller, higher_by)) for higher_by in (0, -1)]
    requests = *votes, begin_epoch(**stale), end_epoch(**stale), begin_epoch(**leader_of(quorum))
    for send, request in product(await every_controller(controller), requests):
        await expect_leader_endpoint(controller, (await send(request)).node_endpoints)


@GROUP.case(
    "C-VOT-14",
    Level.KAFKA,
    "a non-voter gets no vote, and before 3.8 also INCONSISTENT_VOTER_SET",
    rule="Kafka's quorum leader refuses the Vote of a non-voter in its own epoch: with INCONSISTENT_VOTER_SET before "
    "3.8, and without an error from 3.8 on.",
    apis="DescribeQuorum, Vote",
    source="KafkaRaftClient.validateVoterOnlyRequest; KIP-853",
    mutant=on("Vote", error="NOT_CONTROLLER"),
)
async def non_voter_error(controller: Controller) -> None:
    wanted = ErrorCode.INCONSISTENT_VOTER_SET if controller.release.rejects_non_voters else ErrorCode.NONE
    partition = await partition_of(controller, vote(**await candidacy(controller)))
    expect(partition, error_code=wanted, vote_granted=False)
