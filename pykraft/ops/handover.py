"""Hands a running cluster over to other controllers: what is to be done next, and the requests that do it.

The others join as observers, copy the log, become voters one by one, and then those that leave are removed (KIP-853).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from enum import StrEnum
from typing import Final

import msgspec

from pykraft.client.quorum import CONTROLLERS, connected_to_leader, read_image
from pykraft.controller.registration import static_quorum_brokers
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.metadata_version import FEATURE_NAME
from pykraft.protocol.errors import error_name
from pykraft.protocol.messages import add_raft_voter_request, describe_quorum_request
from pykraft.protocol.messages.add_raft_voter_request import AddRaftVoterRequestData
from pykraft.protocol.messages.add_raft_voter_response import AddRaftVoterResponseData
from pykraft.protocol.messages.describe_cluster_request import DescribeClusterRequestData
from pykraft.protocol.messages.describe_cluster_response import DescribeClusterResponseData
from pykraft.protocol.messages.describe_quorum_response import DescribeQuorumResponseData, PartitionData, ReplicaState
from pykraft.protocol.messages.remove_raft_voter_request import RemoveRaftVoterRequestData
from pykraft.protocol.messages.remove_raft_voter_response import RemoveRaftVoterResponseData
from pykraft.protocol.metadata_topic import METADATA_PARTITION, METADATA_TOPIC
from pykraft.protocol.uuids import ZERO_UUID, uuid_to_text
from pykraft.security.client import ClientSecurity

TIMEOUT_S: Final = 60.0
CHANGE_TIMEOUT_MS: Final = 30_000
LEVEL_MAX: Final = 2**15 - 1
LAG_MAX: Final = 100
"""How many records a controller may be behind when it becomes a voter: it has them within a second."""


class Turn(StrEnum):
    """Whose turn it is."""

    YOURS = "yours"
    OURS = "ours"
    """The step is a request, which can be sent from here."""
    WAIT = "wait"
    DONE = "done"


class Step(msgspec.Struct, frozen=True):
    """What is to be done next: a sentence, and the commands for it."""

    turn: Turn
    text: str
    commands: tuple[str, ...] = ()
    request: AddRaftVoterRequestData | RemoveRaftVoterRequestData | None = None


class ClusterFacts(msgspec.Struct, frozen=True):
    """The quorum as its leader at `address` sees it, and all that is committed. `command_config` is the file with which
    Kafka's tools reach it, where they need one."""

    address: str
    cluster_id: str
    quorum: PartitionData
    image: MetadataImage
    command_config: str | None = None

    @property
    def tool_options(self) -> str:
        """What each of Kafka's tools is given."""
        login = "" if self.command_config is None else f" --command-config {self.command_config}"
        return f"--bootstrap-controller {self.address}{login}"

    @property
    def voters(self) -> dict[int, ReplicaState]:
        return {voter.replica_id: voter for voter in self.quorum.current_voters}

    @property
    def observers(self) -> dict[int, ReplicaState]:
        """The controllers that only follow."""
        return {each.replica_id: each for each in self.quorum.observers if each.replica_id in self.image.controllers}

    def addresses(self, node_ids: Iterable[int]) -> list[str]:
        """Where these controllers are reached, each HOST:PORT."""
        registered = [
            self.image.controllers[node_id] for node_id in sorted(node_ids) if node_id in self.image.controllers
        ]
        return [f"{listener.host}:{listener.port}" for each in registered for listener in each.listeners[:1]]


def next_step(facts: ClusterFacts, leaving: Collection[int], wanted: int) -> Step:
    """The next step until `wanted` other controllers lead the cluster, and those that are `leaving` are not needed."""
    if not any(voter.replica_directory_id != ZERO_UUID for voter in facts.voters.values()):
        return Step(
            Turn.YOURS,
            "The voters are configured (kraft.version 0): move them to the log first. Every broker has to be of release"
            " 3.9 or later, every controller of 4.1 or later: start pykraft with --release 4.1 for that.",
            (f"kafka-features.sh {facts.tool_options} upgrade --feature kraft.version=1",),
        )
    if unsupported := static_quorum_brokers(facts.image):
        return Step(
            Turn.YOURS,
            f"Broker {', '.join(map(str, unsupported))} does not support kraft.version 1, so Apache Kafka's controllers"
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
        return _remove(facts, left[0])
    hindering = sorted(node_id for node_id in leaving if _hinders_upgrades(facts.image, node_id))
    if hindering:
        return Step(
            Turn.WAIT,
            f"Controller {', '.join(map(str, hindering))} is no voter any more and has yet to register as one that"
            " supports every metadata.version: otherwise it would prevent upgrades for ever. Keep it running.",
        )
    if facts.quorum.leader_id in leaving:
        return Step(Turn.WAIT, f"Controller {facts.quorum.leader_id} leads until the others have elected one of them.")
    # A broker asks only its leader and its bootstrap servers, which may all be among those that leave.
    following = {each.replica_id for each in facts.quorum.observers}
    lost = sorted(
        broker.id for broker in facts.image.brokers.values() if not broker.fenced and broker.id not in following
    )
    if lost:
        return Step(
            Turn.WAIT,
            f"Broker {', '.join(map(str, lost))} does not follow the new leader yet, and learns of it from controller"
            f" {', '.join(map(str, sorted(leaving)))}: keep that running.",
        )
    return Step(
        Turn.DONE,
        f"Controllers {', '.join(map(str, sorted(staying)))} lead the cluster. Keep controller"
        f" {', '.join(map(str, sorted(leaving)))} running until every broker has restarted with the setting below:"
        " after an election a broker asks only at those addresses who leads.",
        (f"controller.quorum.bootstrap.servers={','.join(facts.addresses(staying))}",),
    )


def _add(facts: ClusterFacts, joining: Sequence[int], missing: int) -> Step:
    if not joining:
        how = f"--cluster-id {facts.cluster_id} --no-initial-controllers --config controller.properties"
        return Step(
            Turn.YOURS,
            f"Start {missing} more of Kafka's controllers. Each needs a configuration with process.roles=controller, a"
            " node.id of its own and the setting below, without controller.quorum.voters; format its directory, then"
            " start it:",
            (
                f"controller.quorum.bootstrap.servers={facts.address}",
                f"kafka-storage.sh format {how}",
                "kafka-server-start.sh controller.properties",
            ),
        )
    node_id = joining[0]
    replica = facts.observers[node_id]
    lag = facts.quorum.high_watermark - replica.log_end_offset
    if lag > LAG_MAX:
        return Step(Turn.WAIT, f"Controller {node_id} copies the log: it is {lag} records behind.")
    how = f"--bootstrap-controller {facts.address} --command-config controller.properties"
    return Step(
        Turn.OURS,
        f"Controller {node_id} has the log: make it a voter, on its machine with",
        (f"kafka-metadata-quorum.sh {how} add-controller",),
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
    what = "It leads: another one takes over at once." if node_id == facts.quorum.leader_id else ""
    return Step(
        Turn.OURS,
        f"There are enough others: remove controller {node_id} from the voters. {what}".strip(),
        (f"kafka-metadata-quorum.sh {facts.tool_options} remove-controller {key}",),
        RemoveRaftVoterRequestData(facts.cluster_id, node_id, directory_id),
    )


def _hinders_upgrades(image: MetadataImage, node_id: int) -> bool:
    """Kafka asks the registration of every controller which levels it supports, even if that is long gone."""
    registration = image.controllers.get(node_id)
    return registration is not None and not any(
        feature.name == FEATURE_NAME and feature.max_version == LEVEL_MAX for feature in registration.features
    )


async def read_facts(controllers: Sequence[str], security: ClientSecurity | None = None) -> ClusterFacts:
    """The facts from the leader among `controllers`, each HOST:PORT. Raises AskError."""
    m = describe_quorum_request
    topic = m.TopicData(topic_name=METADATA_TOPIC, partitions=[m.PartitionData(partition_index=METADATA_PARTITION)])
    async with connected_to_leader(controllers, TIMEOUT_S, security) as (leader, quorum):
        described = await leader.ask(m.DescribeQuorumRequestData(topics=[topic]), DescribeQuorumResponseData)
        cluster = await leader.ask(DescribeClusterRequestData(endpoint_type=CONTROLLERS), DescribeClusterResponseData)
        image = await read_image(leader, quorum, lambda record, offset: None)
        return ClusterFacts(leader.address, cluster.cluster_id, described.topics[0].partitions[0], image)


async def carry_out(controllers: Sequence[str], step: Step, security: ClientSecurity | None = None) -> str | None:
    """Send the request of a step to the leader; why it was refused, or None. Raises AskError."""
    answer: AddRaftVoterResponseData | RemoveRaftVoterResponseData
    async with connected_to_leader(controllers, TIMEOUT_S, security) as (leader, _):
        if isinstance(step.request, AddRaftVoterRequestData):
            answer = await leader.ask(step.request, AddRaftVoterResponseData)
        else:
            assert step.request is not None
            answer = await leader.ask(step.request, RemoveRaftVoterResponseData)
    return None if not answer.error_code else f"{error_name(answer.error_code)}: {answer.error_message}"
