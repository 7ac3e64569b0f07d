"""Changes who votes: asks the new voter what it supports, and has the writer record the change.

Source: raft/src/main/java/org/apache/kafka/raft/internals/AddVoterHandler.java, `KRaftVersionUpgrade.java`.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final, Protocol, TypeAlias

import trio

from pykraft.controller.errors import ApiError
from pykraft.controller.registration import static_quorum_brokers
from pykraft.controller.result import ControllerResult, ControlRecord
from pykraft.image.metadata_version import KRAFT_VERSION
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.add_raft_voter_request import AddRaftVoterRequestData
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.remove_raft_voter_request import RemoveRaftVoterRequestData
from pykraft.protocol.messages.update_raft_voter_request import UpdateRaftVoterRequestData
from pykraft.raft import requests, voter_changes
from pykraft.raft.node import RaftNode
from pykraft.raft.voter_changes import VoterChangeError
from pykraft.raft.voter_set import Endpoint, ReplicaKey, VoterNode, VoterSet
from pykraft.server.services import MetadataWriter

log = logging.getLogger(__name__)

CHANGE_TIMEOUT_S: Final = 2.0
"""How long a change may take. After that it may still be committed."""

VoterRequest: TypeAlias = AddRaftVoterRequestData | RemoveRaftVoterRequestData | UpdateRaftVoterRequestData


class AsksNodes(Protocol):
    """Sends requests to other controllers."""

    async def ask(self, endpoint: Endpoint | None, request: Any, /) -> Any:
        """The response. Raises VoterUnreachableError."""


class VoterChanges:
    """Changes the voters of the quorum that this node leads, one change at a time.

    `own` is this node as a voter; `others` gives what reaches other controllers. `spawn` runs something in a task of
    its own, and `wait_progress` waits for news of the quorum. A node that `joins` becomes a voter by itself. With
    `upgrades_live`, voters can move from the configuration to the log.
    """

    def __init__(
        self,
        quorum: RaftNode,
        own: VoterNode,
        others: Callable[[], AsksNodes],
        now_ms: Callable[[], int],
        *,
        spawn: Callable[..., None],
        wait_progress: Callable[[], Awaitable[None]],
        cluster_id: str,
        joins: bool,
        upgrades_live: bool,
    ) -> None:
        self._cluster_id = cluster_id
        self._joins = joins
        self._told = -1
        self._spawn = spawn
        self._wait_progress = wait_progress
        self._quorum = quorum
        self._own = own
        self._others = others
        self._now_ms = now_ms
        self._upgrades_live = upgrades_live
        self._changing = trio.Lock()
        self._announced: dict[tuple[int, int], VoterNode] = {}
        """By epoch and node id, what configured voters have said of themselves."""

    async def change(self, request: VoterRequest, writer: MetadataWriter) -> None:
        """Add, remove or update a voter. Raises ApiError."""
        with self._change():
            match request:
                case AddRaftVoterRequestData():
                    await self._add(request, writer)
                case RemoveRaftVoterRequestData():
                    await self._remove(request, writer)
                case UpdateRaftVoterRequestData():
                    await self._update(request, writer)

    async def _add(self, request: AddRaftVoterRequestData, writer: MetadataWriter) -> None:
        node = _node(request)
        voter_changes.check_node(node, self._listener)
        voter_changes.check_can_change(self._quorum)
        voter_changes.check_is_new(self._quorum, node.key)
        unsupported = await writer.read(static_quorum_brokers)
        node = VoterNode(node.key, node.endpoints, await self._supported(node))
        voter_changes.check_node(node, self._listener)
        voters = voter_changes.added(self._quorum, node, self._now_ms())
        if request.ack_when_committed:
            await self._record(voters.control_records()[1:], writer)
        else:
            # The new voter fetches, and so commits the change, only after it has this answer.
            self._spawn(self._record_aside, voters.control_records()[1:], writer)
            await self._until_written(voters)
        log.info("Added voter %s; the voter set is %s.", node.key, voters)
        for broker_id in unsupported:
            log.warning(
                "Broker %d does not support kraft.version 1: it only finds a leader that is in its"
                " controller.quorum.voters, and an Apache Kafka controller rejects its next registration.",
                broker_id,
            )

    async def _remove(self, request: RemoveRaftVoterRequestData, writer: MetadataWriter) -> None:
        key = ReplicaKey(request.voter_id, request.voter_directory_id)
        voter_changes.check_key(key)
        voters = voter_changes.removed(self._quorum, key)
        await self._record(voters.control_records()[1:], writer)
        log.info("Controller %s is no voter any more: %s.", key, voters)

    async def _update(self, request: UpdateRaftVoterRequestData, writer: MetadataWriter) -> None:
        feature = request.kraft_version_feature
        node = _node(request, (feature.min_supported_version, feature.max_supported_version))
        voter_changes.check_node(node, self._listener)
        voter_changes.check_leads(self._quorum)
        if not self._quorum.kraft_version and self._upgrades_live:
            voter_changes.check_is_voter(self._quorum, node.key)
            self._announced = {key: each for key, each in self._announced.items() if key[0] == self._quorum.epoch}
            self._announced[self._quorum.epoch, node.key.id] = node
            return
        voters = voter_changes.updated(self._quorum, node)
        if voters != self._quorum.voters:
            await self._record(voters.control_records()[1:], writer)

    def announcement(self) -> VoterRequest | None:
        """What the leader is to record of this node, if anything."""
        quorum, own = self._quorum, self._own
        if not quorum.kraft_version:
            is_known = self._told == quorum.epoch or not self._upgrades_live or not quorum.is_voter
            return None if is_known else requests.update_raft_voter(self._cluster_id, own, quorum.epoch)
        match voter_changes.announcement(quorum, own, joins=self._joins):
            case ReplicaKey(node_id, directory_id):
                return RemoveRaftVoterRequestData(self._cluster_id, node_id, directory_id)
            case VoterNode() if quorum.is_voter:
                return requests.update_raft_voter(self._cluster_id, own, quorum.epoch)
            case VoterNode():
                return requests.add_raft_voter(self._cluster_id, own)
        return None

    def is_told(self, epoch: int) -> None:
        """The leader of this epoch knows what it has to."""
        self._told = epoch

    async def upgrade(self, writer: MetadataWriter) -> None:
        """Keep the voters in the log from now on, which is kraft.version 1. Raises ApiError."""
        async with self._changing:
            quorum = self._quorum
            if quorum.kraft_version:
                return
            known = {node_id: node for (epoch, node_id), node in self._announced.items() if epoch == quorum.epoch}
            known[self._own.key.id] = self._own
            silent = [str(node_id) for node_id in quorum.voters.ids if node_id not in known]
            if silent:
                raise ApiError(
                    ErrorCode.INVALID_UPDATE_VERSION,
                    f"Controller {', '.join(silent)} has not said yet that it supports kraft.version 1: each has to be"
                    " of release 4.1 or later, and says so some seconds after its start.",
                )
            voters = VoterSet(known[node_id] for node_id in quorum.voters.ids)
            await self._record(voters.control_records(), writer)
        log.info("The voters are in the log from here on: kraft.version %d.", quorum.kraft_version)

    @property
    def _listener(self) -> str:
        return next(iter(self._own.endpoints))

    @contextmanager
    def _change(self) -> Iterator[None]:
        """Raises ApiError instead of VoterChangeError, and while another change is on its way."""
        try:
            self._changing.acquire_nowait()
        except trio.WouldBlock:
            raise ApiError(ErrorCode.REQUEST_TIMED_OUT, "The voters are changing already: try again.") from None
        try:
            yield
        except VoterChangeError as error:
            raise ApiError(error.code, error.message) from None
        finally:
            self._changing.release()

    async def _supported(self, node: VoterNode) -> tuple[int, int]:
        """The kraft.version that a new voter supports, asked where it says that it is reached."""
        from pykraft.server.quorum.voter_connections import VoterUnreachableError  # only where there are several

        request = ApiVersionsRequestData(client_software_name="pykraft", client_software_version="1")
        try:
            answer = await self._others().ask(node.endpoints[self._listener], request)
        except VoterUnreachableError as error:
            raise VoterChangeError(ErrorCode.REQUEST_TIMED_OUT, f"The new voter does not answer: {error}") from error
        ranges = {each.name: (each.min_version, each.max_version) for each in answer.supported_features}
        return ranges.get(KRAFT_VERSION, (0, 0))

    async def _record(self, records: Sequence[ControlRecord], writer: MetadataWriter) -> None:
        with trio.move_on_after(CHANGE_TIMEOUT_S) as waited:
            await writer.write(lambda ctx: ControllerResult(None, control_records=records), name="changeVoters")
        if waited.cancelled_caught:
            raise ApiError(
                ErrorCode.REQUEST_TIMED_OUT,
                "No majority has the change yet. It may still be committed: look at the voters before you try again.",
            )

    async def _until_written(self, voters: VoterSet) -> None:
        with trio.move_on_after(CHANGE_TIMEOUT_S):
            while self._quorum.voters != voters:
                await self._wait_progress()
                voter_changes.check_leads(self._quorum)
            return
        raise ApiError(ErrorCode.REQUEST_TIMED_OUT, "The change was not written in time: look at the voters.")

    async def _record_aside(self, records: Sequence[ControlRecord], writer: MetadataWriter) -> None:
        try:
            await self._record(records, writer)
        except ApiError as error:
            log.info("The change of the voters is not committed yet: %s", error.message)


def _node(
    request: AddRaftVoterRequestData | UpdateRaftVoterRequestData, kraft_versions: tuple[int, int] = (0, 1)
) -> VoterNode:
    return VoterNode(
        ReplicaKey(request.voter_id, request.voter_directory_id),
        {each.name: (each.host, each.port) for each in request.listeners},
        kraft_versions,
    )
