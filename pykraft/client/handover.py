"""Hands a running cluster over to other controllers: finds the next step, and executes the voter changes.

The new controllers join as observers, catch up and become voters one by one; then the old voters are removed (KIP-853).
"""

import shlex
from collections.abc import Callable, Collection, Iterable, Sequence
from enum import StrEnum
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec
import trio
from msgspec.structs import replace

from pykraft.client.metadata_log import read_image
from pykraft.client.quorum import CONTROLLERS, NodeRequestError, connected_to_leader, is_majority
from pykraft.core.controller.registration import static_quorum_brokers
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import FEATURE_NAME
from pykraft.core.raft.requests import describe_quorum
from pykraft.protocol.api import response_class
from pykraft.protocol.errors import ErrorCode, error_name
from pykraft.protocol.messages import add_raft_voter_request
from pykraft.protocol.messages.add_raft_voter_request import AddRaftVoterRequestData
from pykraft.protocol.messages.describe_cluster_request import DescribeClusterRequestData
from pykraft.protocol.messages.describe_cluster_response import DescribeClusterResponseData
from pykraft.protocol.messages.describe_quorum_response import DescribeQuorumResponseData, PartitionData, ReplicaState
from pykraft.protocol.messages.remove_raft_voter_request import RemoveRaftVoterRequestData
from pykraft.protocol.uuids import ZERO_UUID, uuid_to_text
from pykraft.security.client import ClientSecurity

_ENDPOINT_TYPE_SINCE: Final = 1
"""The first version of DescribeCluster that a controller serves."""
TIMEOUT_S: Final = 60.0
POLL_INTERVAL_S: Final = 1.0
ELECTION_TIMEOUT_S: Final = 30.0
"""How long failed reads of the quorum's state are retried. Removing the leader causes an election."""
CHANGE_TIMEOUT_MS: Final = 30_000
RETRY_TIMEOUT_S: Final = 120.0
"""How long one voter change is retried. Without a limit, an unreachable controller would be retried forever."""
_RETRIABLE: Final = frozenset(
    {
        ErrorCode.BROKER_NOT_AVAILABLE,
        ErrorCode.NOT_CONTROLLER,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.REQUEST_TIMED_OUT,
        # After a timeout, these two mean that the earlier attempt took effect.
        ErrorCode.DUPLICATE_VOTER,
        ErrorCode.VOTER_NOT_FOUND,
    }
)
LEVEL_MAX: Final = 2**15 - 1
LAG_MAX: Final = 100
"""The maximum lag, in records, at which an observer may become a voter. Such a lag is made up within a second."""
LAST_FETCH_MS_MAX: Final = 2_000
"""A voter counts as running for this long after its last Fetch. A healthy voter fetches twice a second."""

type VoterChange = AddRaftVoterRequestData | RemoveRaftVoterRequestData


class Turn(StrEnum):
    """Who performs the next step of a controller handover: the operator, pykraft, or the cluster itself."""

    YOURS = "yours"
    OURS = "ours"
    """pykraft can perform this step of the handover itself, by adding or removing a voter."""
    WAIT = "wait"
    DONE = "done"


class Step(msgspec.Struct, frozen=True):
    """One step of a controller handover: who performs it, its description, and the commands or settings it needs."""

    turn: Turn
    text: str
    commands: tuple[str, ...] = ()
    request: VoterChange | None = None


class ClusterFacts(msgspec.Struct, frozen=True):
    """The quorum's state, as reported by its leader at `address`, and the committed metadata.

    `command_config` is the client properties file for Kafka's tools, if the listener needs one.
    """

    address: str
    cluster_id: str
    quorum: PartitionData
    image: MetadataImage
    command_config: Path | None = None

    @property
    def tool_options(self) -> str:
        """The connection options for Kafka's tools."""
        config = "" if self.command_config is None else f" --command-config {shlex.quote(str(self.command_config))}"
        return f"--bootstrap-controller {self.address}{config}"

    @property
    def voters(self) -> dict[int, ReplicaState]:
        return {voter.replica_id: voter for voter in self.quorum.current_voters}

    @property
    def observers(self) -> dict[int, ReplicaState]:
        """The controllers among the observers."""
        return {each.replica_id: each for each in self.quorum.observers if each.replica_id in self.image.controllers}

    @property
    def now_ms(self) -> int:
        """The time by the leader's clock, since the leader is always caught up."""
        return max(voter.last_caught_up_timestamp for voter in self.quorum.current_voters)

    def live_voters(self, since_ms: int) -> set[int]:
        """Return the leader, and the voters that have caught up and have fetched lately, and since `since_ms`."""
        since_ms, end_offset = max(since_ms, self.now_ms - LAST_FETCH_MS_MAX), self.quorum.high_watermark - LAG_MAX
        voters = self.voters.items()
        live = {
            id_ for id_, each in voters if each.last_fetch_timestamp >= since_ms and each.log_end_offset >= end_offset
        }
        return live | {self.quorum.leader_id}

    def addresses(self, node_ids: Iterable[int]) -> list[str]:
        """Return HOST:PORT of each of these controllers."""
        registered = [
            self.image.controllers[node_id] for node_id in sorted(node_ids) if node_id in self.image.controllers
        ]
        return [f"{listener.host}:{listener.port}" for each in registered for listener in each.listeners[:1]]


def next_step(facts: ClusterFacts, leaving: Collection[int], wanted: int, fetched_since_ms: int = 0) -> Step:
    """Return the next step towards a quorum of `wanted` voters without the `leaving` controllers.

    A voter is removed only if those that stay are a majority without the ones that have not fetched lately, and since
    `fetched_since_ms` by the leader's clock.
    """
    if not any(voter.replica_directory_id != ZERO_UUID for voter in facts.voters.values()):
        return Step(
            Turn.YOURS,
            "The quorum is static (kraft.version 0): upgrade it to a dynamic quorum first. That needs release 3.9 or"
            " later on every broker and 4.1 or later on every controller, so start pykraft with --release 4.1.",
            (f"kafka-features.sh {facts.tool_options} upgrade --feature kraft.version=1",),
        )
    if unsupported := static_quorum_brokers(facts.image):
        return Step(
            Turn.YOURS,
            f"Broker {_ids(unsupported)} does not support kraft.version 1, so Apache Kafka's controllers"
            " would reject its next registration. Restart it with a release that lists that feature (Kafka 3.9 or"
            " later). If the broker is gone for good, unregister it:",
            tuple(f"kafka-cluster.sh unregister --bootstrap-server BROKER --id {each}" for each in unsupported),
        )
    staying = facts.voters.keys() - set(leaving)
    joining = facts.observers.keys() - set(leaving)
    if len(staying) < wanted:
        return _add(facts, sorted(joining), wanted - len(staying))
    # The leader last: each change of the leader is an election.
    left = sorted(facts.voters.keys() & set(leaving), key=lambda node_id: (node_id == facts.quorum.leader_id, node_id))
    if left:
        live, remaining = facts.live_voters(fetched_since_ms), facts.voters.keys() - {left[0]}
        if not (is_majority(live, remaining) and is_majority(live, staying)):
            return Step(
                Turn.WAIT,
                f"Controller {_ids(remaining - live)} is down or has not caught up, so the quorum could lose its"
                f" majority without controller {left[0]}. Start it, or check its log for fetch errors.",
            )
        return _remove(facts, left[0])
    blocking = sorted(node_id for node_id in leaving if _blocks_upgrades(facts.image, node_id))
    if blocking:
        return Step(
            Turn.WAIT,
            f"Controller {_ids(blocking)} is no longer a voter, but has not yet registered as supporting every"
            " metadata.version. Keep it running: its old registration would block upgrades for good.",
        )
    if facts.quorum.leader_id in leaving:
        return Step(Turn.WAIT, f"Controller {facts.quorum.leader_id} is the leader until the voters elect a new one.")
    # A broker only contacts the last leader and its bootstrap servers, which may all be leaving.
    following = {each.replica_id for each in facts.quorum.observers}
    lost = [broker.id for broker in facts.image.brokers.values() if not broker.fenced and broker.id not in following]
    if lost:
        return Step(
            Turn.WAIT,
            f"Broker {_ids(lost)} does not fetch from the new leader yet. Keep controller {_ids(leaving)} running, so"
            " that the broker can discover the leader.",
        )
    return Step(
        Turn.DONE,
        f"Controllers {_ids(staying)} are the voters now. Keep controller"
        f" {_ids(leaving)} running until every broker has restarted with the setting below:"
        " after an election a broker looks for the leader only at those addresses.",
        (f"controller.quorum.bootstrap.servers={','.join(facts.addresses(staying))}",),
    )


def _add(facts: ClusterFacts, joining: Sequence[int], missing: int) -> Step:
    if not joining:
        options = f"--cluster-id={facts.cluster_id} --no-initial-controllers --config controller.properties"
        return Step(
            Turn.YOURS,
            f"Start {missing} more of Kafka's controllers. Each needs a configuration with process.roles=controller, a"
            " node.id of its own and the setting below, without controller.quorum.voters; format its directory, then"
            " start it:",
            (
                f"controller.quorum.bootstrap.servers={facts.address}",
                f"kafka-storage.sh format {options}",
                "kafka-server-start.sh controller.properties",
            ),
        )
    node_id = joining[0]
    replica = facts.observers[node_id]
    lag = facts.quorum.high_watermark - replica.log_end_offset
    if lag > LAG_MAX:
        return Step(Turn.WAIT, f"Controller {node_id} is catching up: it is {lag} records behind.")
    options = f"--bootstrap-controller {facts.address} --command-config controller.properties"
    return Step(
        Turn.OURS,
        f"Controller {node_id} has caught up: add it as a voter, on its own host.",
        (f"kafka-metadata-quorum.sh {options} add-controller",),
        AddRaftVoterRequestData(
            cluster_id=facts.cluster_id,
            timeout_ms=CHANGE_TIMEOUT_MS,
            voter_id=node_id,
            voter_directory_id=replica.replica_directory_id,
            listeners=[
                add_raft_voter_request.Listener(name=each.name, host=each.host, port=each.port)
                for each in facts.image.controllers[node_id].listeners
            ],
        ),
    )


def _remove(facts: ClusterFacts, node_id: int) -> Step:
    directory_id = facts.voters[node_id].replica_directory_id
    key = f"--controller-id {node_id} --controller-directory-id {uuid_to_text(directory_id)}"
    note = "It is the leader, so an election follows." if node_id == facts.quorum.leader_id else ""
    return Step(
        Turn.OURS,
        f"There are enough new voters: remove controller {node_id}. {note}".strip(),
        (f"kafka-metadata-quorum.sh {facts.tool_options} remove-controller {key}",),
        RemoveRaftVoterRequestData(facts.cluster_id, node_id, directory_id),
    )


def _blocks_upgrades(image: MetadataImage, node_id: int) -> bool:
    """Return whether a controller's registration would block upgrades of metadata.version.

    Before an upgrade Kafka checks the registration of every controller, even of one that is long gone.
    """
    registration = image.controllers.get(node_id)
    return registration is not None and not any(
        feature.name == FEATURE_NAME and feature.max_version == LEVEL_MAX for feature in registration.features
    )


def _ids(node_ids: Iterable[int]) -> str:
    return ", ".join(map(str, sorted(node_ids)))


async def read_facts(controllers: Sequence[str], security: ClientSecurity | None = None) -> ClusterFacts:
    """Read the cluster state from the leader among `controllers`, each HOST:PORT. Raises NodeRequestError."""
    async with connected_to_leader(controllers, TIMEOUT_S, security) as (leader, quorum):
        described = await leader.ask(describe_quorum(), DescribeQuorumResponseData)
        request, cluster_id = DescribeClusterRequestData(endpoint_type=CONTROLLERS), ""
        # Controllers before 3.7 lack this API. Their quorum is static, and its next step needs no cluster id.
        if leader.supports(request.API_KEY, _ENDPOINT_TYPE_SINCE):
            cluster_id = (await leader.ask(request, DescribeClusterResponseData)).cluster_id
        image = await read_image(leader, quorum, lambda record, offset: None)
        return ClusterFacts(leader.address, cluster_id, described.topics[0].partitions[0], image)


async def hand_over(
    controllers: Sequence[str],
    leaving: Collection[int],
    wanted: int,
    *,
    execute: bool,
    report: Callable[[str], None],
    security: ClientSecurity | None = None,
    command_config: Path | None = None,
) -> tuple[ClusterFacts, Step]:
    """Return the cluster's state and the next step in replacing the `leaving` controllers. Raises NodeRequestError.

    With `execute`, first add and remove voters until the handover is done or needs the operator, and pass each step's
    description to `report`. If a voter change gets a non-retriable error, or keeps failing for RETRY_TIMEOUT_S, the
    returned step leaves that change to the operator.
    """
    reported, known, last_read_s = "", list(controllers), trio.current_time()
    failing_since_s: dict[tuple[int, int], float] = {}
    first_read_ms: int | None = None
    while True:
        try:
            facts = replace(await read_facts(known, security), command_config=command_config)
        except NodeRequestError:
            if not reported or trio.current_time() - last_read_s > ELECTION_TIMEOUT_S:
                raise
        else:
            last_read_s, known = trio.current_time(), [facts.address, *controllers, *facts.addresses(facts.voters)]
            step = (None if reported else _correct_ids(facts, leaving)) or next_step(facts, leaving, wanted)
            if execute and isinstance(step.request, RemoveRaftVoterRequestData):
                # A controller that has just died counts as running until the leader has responded to its last Fetch.
                first_read_ms = first_read_ms or facts.now_ms
                if facts.now_ms < first_read_ms + LAST_FETCH_MS_MAX:
                    await trio.sleep(POLL_INTERVAL_S)
                    continue
                step = next_step(facts, leaving, wanted, first_read_ms + LAST_FETCH_MS_MAX // 2)
            first_read_ms = None
            if not execute or step.turn in (Turn.YOURS, Turn.DONE):
                return facts, step
            if step.text != reported:
                report(reported := step.text)
            if step.request is not None and (failure := await _send(known, step.request, security)):
                since_s = failing_since_s.setdefault((step.request.API_KEY, step.request.voter_id), trio.current_time())
                if not failure.is_retriable or trio.current_time() - since_s >= RETRY_TIMEOUT_S:
                    return facts, _failed(step.request, step.commands, failure)
                report(f"The voter change failed and will be retried: {failure.reason}")
        await trio.sleep(POLL_INTERVAL_S)


def _correct_ids(facts: ClusterFacts, leaving: Collection[int]) -> Step | None:
    """Return a step for the operator if a leaving id is unknown, since that controller would count as removed."""
    if unknown := set(leaving) - facts.voters.keys() - facts.image.controllers.keys():
        return Step(
            Turn.YOURS,
            f"Controller {_ids(unknown)} is neither a voter nor registered: give --leaving the ids of the controllers"
            f" to remove. The voters are {_ids(facts.voters)}.",
        )
    return None


class _Failure(NamedTuple):
    reason: str
    is_retriable: bool


def _failed(request: VoterChange, commands: tuple[str, ...], failure: _Failure) -> Step:
    change = "Adding" if isinstance(request, AddRaftVoterRequestData) else "Removing"
    outcome = f"kept failing for {RETRY_TIMEOUT_S:g} s" if failure.is_retriable else "was rejected"
    return Step(
        Turn.YOURS,
        f"{change} controller {request.voter_id} {outcome}: {failure.reason.rstrip('.')}. Fix the cause, then run this"
        " command again, or make the change yourself:",
        commands,
    )


async def _send(controllers: Sequence[str], request: VoterChange, security: ClientSecurity | None) -> _Failure | None:
    """Send a voter change to the leader and return the error, if any."""
    try:
        async with connected_to_leader(controllers, TIMEOUT_S, security) as (leader, _):
            response: Any = await leader.ask(request, response_class(request.API_KEY))
    except NodeRequestError as error:
        return _Failure(str(error), is_retriable=True)
    if not response.error_code:
        return None
    reason = ": ".join(filter(None, (error_name(response.error_code), response.error_message)))
    return _Failure(reason, response.error_code in _RETRIABLE)
