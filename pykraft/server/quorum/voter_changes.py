"""Changes the voter set: checks the versions of a new voter, and writes the change to the log.

Source: raft/src/main/java/org/apache/kafka/raft/internals/AddVoterHandler.java, `KRaftVersionUpgrade.java`.
"""

import logging
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final, Protocol

import trio

from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.registration import static_quorum_brokers
from pykraft.core.controller.result import ControllerResult, ControlRecord
from pykraft.core.image.metadata_version import KRAFT_VERSION
from pykraft.core.raft import requests, voter_changes
from pykraft.core.raft.node import RaftNode
from pykraft.core.raft.voter_changes import VoterChangeError
from pykraft.core.raft.voter_set import Endpoint, ReplicaKey, VoterNode, VoterSet
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.add_raft_voter_request import AddRaftVoterRequestData
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.remove_raft_voter_request import RemoveRaftVoterRequestData
from pykraft.protocol.messages.update_raft_voter_request import UpdateRaftVoterRequestData
from pykraft.server.quorum.voter_connections import VoterUnreachableError
from pykraft.server.scheduler import within_epoch
from pykraft.server.services import MetadataWriter

log = logging.getLogger(__name__)

CHANGE_TIMEOUT_S: Final = 2.0
"""How long a request waits for its voter change. The change may still be committed after that."""
_IN_PROGRESS: Final = "Another voter set change is in progress: try again."

type VoterRequest = AddRaftVoterRequestData | RemoveRaftVoterRequestData | UpdateRaftVoterRequestData


class VoterClient(Protocol):
    """Sends requests to other controllers."""

    async def ask(self, endpoint: Endpoint | None, request: Message, /) -> Any:
        """Send a request and return the response. Raises VoterUnreachableError, UnknownRequestError."""

    def close(self) -> None:
        """Close all connections."""


class _Write:
    """The completion event and the error, if any, of writing a voter set change to the log."""

    def __init__(self) -> None:
        self.done = trio.Event()
        self.error: ApiError | None = None


class VoterChanges:
    """Changes the voters of the quorum that this node leads, one change at a time.

    `own` is this node's voter entry; `others` returns the client for other controllers. `spawn` starts a task, and
    `wait_progress` waits for a change in the quorum. With `joins`, the node adds itself to the voter set automatically.
    With `upgrades_live`, a running quorum can be upgraded to kraft.version 1.
    """

    def __init__(
        self,
        quorum: RaftNode,
        own: VoterNode,
        others: Callable[[], VoterClient],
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
        self._acknowledged_epoch = -1
        self._spawn = spawn
        self._wait_progress = wait_progress
        self._quorum = quorum
        self._own = own
        self._others = others
        self._now_ms = now_ms
        self._upgrades_live = upgrades_live
        self._changing = trio.Lock()
        self._write = _Write()
        self._write.done.set()
        self._announced: dict[tuple[int, int], VoterNode] = {}
        """The voter details received in UpdateRaftVoter at kraft.version 0, by (epoch, node id).

        They are needed for the upgrade to kraft.version 1.
        """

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
        # Without AckWhenCommitted the new voter fetches, and so commits the change, only after it has the response.
        until_appended = None if request.ack_when_committed else voters
        await self._record(_change_records(voters), writer, until_appended=until_appended)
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
        await self._record(_change_records(voters), writer)
        log.info("Removed voter %s; the voter set is %s.", key, voters)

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
            await self._record(_change_records(voters), writer)

    def announcement(self) -> VoterRequest | None:
        """Return the request that brings this node's entry in the voter set up to date, if it needs one."""
        quorum, own = self._quorum, self._own
        if not quorum.kraft_version:
            is_known = self._acknowledged_epoch == quorum.epoch or not self._upgrades_live or not quorum.is_voter
            return None if is_known else requests.update_raft_voter(self._cluster_id, own, quorum.epoch)
        match voter_changes.announcement(quorum, own, joins=self._joins):
            case ReplicaKey(node_id, directory_id):
                return RemoveRaftVoterRequestData(self._cluster_id, node_id, directory_id)
            case VoterNode() if quorum.is_voter:
                return requests.update_raft_voter(self._cluster_id, own, quorum.epoch)
            case VoterNode():
                return requests.add_raft_voter(self._cluster_id, own)
        return None

    def on_acknowledged(self, epoch: int) -> None:
        """Record that the leader of this epoch has acknowledged this node's UpdateRaftVoter."""
        self._acknowledged_epoch = epoch

    async def upgrade(self, writer: MetadataWriter, *, validate_only: bool) -> None:
        """Upgrade to kraft.version 1, which stores the voter set in the log, or only check that. Raises ApiError."""
        async with self._changing:
            quorum = self._quorum
            if quorum.kraft_version:
                return
            known = {node_id: node for (epoch, node_id), node in self._announced.items() if epoch == quorum.epoch}
            known[self._own.key.id] = self._own
            unknown = [str(node_id) for node_id in quorum.voters.ids if node_id not in known]
            if unknown:
                raise ApiError(
                    ErrorCode.INVALID_UPDATE_VERSION,
                    f"Controller {', '.join(unknown)} has not reported support for kraft.version 1 yet. Every"
                    " voter needs release 4.1 or later, and reports it a few seconds after it starts.",
                )
            if validate_only:
                return
            voters = VoterSet(known[node_id] for node_id in quorum.voters.ids)
            await self._record(voters.control_records(), writer)
        log.info("Upgraded to kraft.version %d: the voter set is now in the log.", quorum.kraft_version)

    @property
    def _listener(self) -> str:
        return next(iter(self._own.endpoints))

    @contextmanager
    def _change(self) -> Iterator[None]:
        """Hold the lock for one voter change, and convert a VoterChangeError in the block to ApiError.

        Raises ApiError REQUEST_TIMED_OUT if another change holds the lock.
        """
        try:
            self._changing.acquire_nowait()
        except trio.WouldBlock:
            raise ApiError(ErrorCode.REQUEST_TIMED_OUT, _IN_PROGRESS) from None
        try:
            yield
        except VoterChangeError as error:
            raise ApiError(error.code, error.message) from None
        finally:
            self._changing.release()

    async def _supported(self, node: VoterNode) -> tuple[int, int]:
        """Request a new voter's kraft.version range from the endpoint that it advertises."""
        request = ApiVersionsRequestData(client_software_name="pykraft", client_software_version="1")
        try:
            response = await self._others().ask(node.endpoints[self._listener], request)
        except VoterUnreachableError as error:
            raise VoterChangeError(ErrorCode.REQUEST_TIMED_OUT, f"The new voter does not respond: {error}") from error
        ranges = {each.name: (each.min_version, each.max_version) for each in response.supported_features}
        return ranges.get(KRAFT_VERSION, (0, 0))

    async def _record(
        self, records: Sequence[ControlRecord], writer: MetadataWriter, *, until_appended: VoterSet | None = None
    ) -> None:
        """Write a new voter set, and wait until it is committed or, with `until_appended`, only appended.

        The write continues after a timeout. Other changes are rejected until it ends, since they would be based on the
        old voter set. Raises ApiError.
        """
        if not self._write.done.is_set():
            raise ApiError(ErrorCode.REQUEST_TIMED_OUT, _IN_PROGRESS)
        self._write = write = _Write()
        self._spawn(self._run_write, write, self._quorum.epoch, records, writer)
        with trio.move_on_after(CHANGE_TIMEOUT_S):
            if until_appended is None:
                await write.done.wait()
            while self._quorum.voters != until_appended and not write.done.is_set():
                await self._wait_progress()
            if write.error is not None:
                raise write.error
            return
        raise ApiError(
            ErrorCode.REQUEST_TIMED_OUT,
            "The voter set change is not committed yet, but may still be: describe the quorum before you try again.",
        )

    async def _run_write(
        self, write: _Write, epoch: int, records: Sequence[ControlRecord], writer: MetadataWriter
    ) -> None:
        try:
            with within_epoch(epoch):
                await writer.write(lambda _: ControllerResult(None, control_records=records), name="changeVoters")
        except ApiError as error:
            log.info("The voter set change failed: %s", error.message)
            write.error = error
        finally:
            write.done.set()


def _node(
    request: AddRaftVoterRequestData | UpdateRaftVoterRequestData, kraft_versions: tuple[int, int] = (0, 1)
) -> VoterNode:
    return VoterNode(
        ReplicaKey(request.voter_id, request.voter_directory_id),
        {each.name: (each.host, each.port) for each in request.listeners},
        kraft_versions,
    )


def _change_records(voters: VoterSet) -> tuple[tuple[int, bytes], ...]:
    """Return the control records that change the voter set. The log has the KRaftVersion record already."""
    _kraft_version, kraft_voters = voters.control_records()
    return (kraft_voters,)
