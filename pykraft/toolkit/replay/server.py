"""Serves a recorded metadata log to live brokers, to which it looks like an active controller.

Fetch and FetchSnapshot return the log up to the replay's current position. Registrations, heartbeats and
AssignReplicasToDirs get responses but write no records, and a recorded broker gets its recorded epoch. Forwarded
requests that would change metadata are rejected. A second listener serves admin clients.
"""

import math
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from typing import Final

import msgspec
import trio

from pykraft.common.address import HostPort
from pykraft.common.port_blocks import block_of
from pykraft.config.listeners import SecurityProtocol
from pykraft.core.controller.authorizer import Authorizer
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.mutation_quotas import ControllerMutationQuotas
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import Endpoint
from pykraft.core.raft import responses, snapshot_requests, voter_set
from pykraft.core.raft.divergence import Valid, Verdict, fetch_verdict
from pykraft.core.raft.events import RaftRequest, RaftResponse
from pykraft.core.raft.requests import FETCH_BYTES_MAX
from pykraft.gate import Gate
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import assign_replicas_to_dirs_response as assigned
from pykraft.protocol.messages import describe_quorum_response as described
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.assign_replicas_to_dirs_request import AssignReplicasToDirsRequestData
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData
from pykraft.protocol.messages.broker_registration_response import BrokerRegistrationResponseData
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.protocol.messages.fetch_response import FetchResponseData
from pykraft.protocol.messages.fetch_snapshot_request import FetchSnapshotRequestData
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.server.clock import wall_clock
from pykraft.server.events import Emit
from pykraft.server.network.connection_limits import ConnectionLimits
from pykraft.server.network.listener import BoundListener, bind
from pykraft.server.registry import top_level_code
from pykraft.server.responder import controller_listener
from pykraft.server.scheduler import Scheduling
from pykraft.server.services import Handler, MetadataWriter, Operation, ReadImage, RequestContext, Services
from pykraft.server.settings import NodeSettings
from pykraft.server.unsent import UnsentResponses
from pykraft.server.writer import Publisher
from pykraft.toolkit.log.errors import PointError
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.timeline.changes import Change
from pykraft.toolkit.log.timeline.until import image_of_whole_batch, warn_of_open_transaction
from pykraft.toolkit.replay.addresses import LOOPBACK, Addresses
from pykraft.toolkit.replay.changes import CHANGES, NO_CHANGES, read_only_handler
from pykraft.toolkit.replay.cursor import Cursor
from pykraft.toolkit.replay.followers import Followers
from pykraft.toolkit.replay.served_log import ServedLog
from pykraft.toolkit.replay.snapshot_gap import points_on_one_side
from pykraft.transport import broker_of

OFFERED: Final = (
    ApiKey.FETCH,
    ApiKey.API_VERSIONS,
    ApiKey.FETCH_SNAPSHOT,
    ApiKey.BROKER_REGISTRATION,
    ApiKey.BROKER_HEARTBEAT,
    ApiKey.ENVELOPE,
    ApiKey.LIST_PARTITION_REASSIGNMENTS,
    *CHANGES,
    ApiKey.ASSIGN_REPLICAS_TO_DIRS,
)
LISTENER_NAME: Final = "CONTROLLER"
KAFKA_FETCH_BYTES_MAX: Final = 128 * 1024
"""A soft limit on the record bytes for a Fetch of Kafka's Raft client, which always gets its first batch whole.

It is small because the request journal scans each response for secrets, and brokers time out after 2 s.
"""
RELEASE_SLICE_S: Final = 0.002
"""How long the replay may advance before it yields to the event loop, so that requests are served."""
_KAFKA_SOFTWARE: Final = "apache-kafka-java"


@dataclass(frozen=True, slots=True)
class ReplaySettings:
    """The range and the speed of a replay.

    Initially, brokers can fetch the log through offset `start`, or by default as far as they need for their startup.
    The replay ends with the batch that contains `until`. With a `pace`, it advances at that multiple of the recorded
    speed, beginning with the first Fetch. `hosts` and `isolate` control how the recorded addresses are rewritten; see
    the class `Addresses`. A replay has no login, so it withholds the secrets unless `serves_secrets` is set.
    """

    start: int | None = None
    until: int | None = None
    pace: float | None = None
    hosts: Mapping[str, str] = field(default_factory=dict)
    isolate: bool = False
    serves_secrets: bool = False


class ServedQuorum:
    """The quorum of a recorded log: its last leader stays leader, and everything visible is committed."""

    kraft_version = 0
    leads = True

    def __init__(self, served: ServedLog, leader: responses.Leader, cluster_id: str, followers: Followers) -> None:
        self._followers = followers
        self._log = served
        self._leader = leader
        self._cluster_id = cluster_id
        self._moved = trio.Event()
        self.first_fetch = trio.Event()

    @property
    def leader_id(self) -> int:
        return self._leader.id

    @property
    def epoch(self) -> int:
        return self._leader.epoch

    @property
    def high_watermark(self) -> int:
        return self._log.end_offset

    def leader_endpoint(self, listener: str) -> voter_set.Endpoint | None:
        return self._leader.endpoint

    def log_moved(self) -> None:
        """Wake the Fetch requests that wait for records."""
        self._moved.set()
        self._moved = trio.Event()

    async def ask(self, request: RaftRequest, api_version: int, listener: str) -> RaftResponse:
        """Respond to a Fetch or FetchSnapshot. The web UI's DescribeQuorum gets NOT_LEADER_OR_FOLLOWER."""
        if isinstance(request, FetchSnapshotRequestData):
            leader = self._leader if api_version >= 1 else msgspec.structs.replace(self._leader, endpoint=None)
            return snapshot_requests.admit(request, self._cluster_id, leader, self._epoch_error, self._log.snapshots)
        if not isinstance(request, FetchRequestData):
            unknown = described.PartitionData(error_code=ErrorCode.NOT_LEADER_OR_FOLLOWER)
            return described.DescribeQuorumResponseData(topics=[described.TopicData(partitions=[unknown])])
        if request.cluster_id is not None and request.cluster_id != self._cluster_id:
            return FetchResponseData(error_code=ErrorCode.INCONSISTENT_CLUSTER_ID)
        if not responses.fetches_metadata_partition(request):
            return FetchResponseData(error_code=ErrorCode.INVALID_REQUEST)
        wanted = request.topics[0].partitions[0]
        if error := self._epoch_error(wanted.current_leader_epoch):
            return self._response(api_version, error)
        verdict = fetch_verdict(self._log, wanted.fetch_offset, wanted.last_fetched_epoch)
        if not isinstance(verdict, Valid):
            return self._response(api_version, ErrorCode.NONE, verdict)
        self.first_fetch.set()
        replica_id = max(request.replica_id, request.replica_state.replica_id)
        self._followers.fetched(replica_id, wanted.fetch_offset)
        if wanted.fetch_offset >= self._log.end_offset:
            with trio.move_on_after(max(0, request.max_wait_ms) / 1000):
                await self._moved.wait()
        response = self._response(api_version, ErrorCode.NONE)
        if wanted.fetch_offset < self._log.end_offset:
            partition = response.responses[0].partitions[0]
            bytes_max = KAFKA_FETCH_BYTES_MAX if self._followers.is_kafka(replica_id) else FETCH_BYTES_MAX
            partition.records = self._log.read(wanted.fetch_offset, min(request.max_bytes, bytes_max))
        return response

    async def change_voters(self, request: object, writer: MetadataWriter) -> None:
        raise _no_changes()

    async def upgrade_kraft_version(self, writer: MetadataWriter, *, validate_only: bool = False) -> None:
        raise _no_changes()

    def _epoch_error(self, epoch: int) -> ErrorCode:
        return responses.leader_epoch_error(epoch, self.epoch)

    def _response(self, api_version: int, error: ErrorCode, verdict: Verdict | None = None) -> FetchResponseData:
        leader = self._leader if api_version >= 17 else msgspec.structs.replace(self._leader, endpoint=None)
        return responses.fetch(
            leader, error, log_start_offset=self._log.start_offset, high_watermark=self._log.end_offset, verdict=verdict
        )


class RecordedMetadata:
    """The image of a recorded log: it can be read but not changed."""

    is_active = True

    def __init__(self, image: MetadataImage) -> None:
        self.publishers: list[Publisher] = []
        self._image = image

    def subscribe(self, publisher: Publisher) -> None:
        """Register `publisher` to be called each time the replay advances by a batch or a transaction."""
        self.publishers.append(publisher)

    async def read[T](self, fn: ReadImage[T], /, scheduling: Scheduling = Scheduling.INLINE) -> T:
        return fn(self._image)

    async def write[T](self, op: Operation[T], /, **options: object) -> T:
        raise _no_changes()


def _no_changes() -> ApiError:
    return ApiError(ErrorCode.NOT_CONTROLLER, NO_CHANGES)


class RecordedBrokers:
    """Handles the brokers' ApiVersions, registration and heartbeat requests during a replay.

    A broker that is in the recorded log gets its recorded epoch. Requests to be fenced or to shut down are granted at
    once, and a request to be unfenced once the broker has caught up.
    """

    def __init__(self, cursor: Cursor, last: MetadataImage, followers: Followers, emit: Emit) -> None:
        self._cursor, self._last, self._followers, self._emit = cursor, last, followers, emit
        self._offset_when_registered: dict[int, int] = {}

    async def api_versions(self, context: RequestContext, request: ApiVersionsRequestData | None) -> object:
        """Handle ApiVersions as a controller does, and record whether a real Kafka broker's Raft client sent it.

        `request` is None if its version is too new. The client then retries with a supported version.
        """
        software = None if request is None else request.client_software_name
        client_id = context.requester.client_id or ""
        is_kafka = software == _KAFKA_SOFTWARE and client_id.startswith("raft-client-")
        if is_kafka and (broker_id := broker_of(client_id)) is not None:
            self._followers.kafka_connected(broker_id)
        return await read_only_handler(ApiKey.API_VERSIONS).handle(context, request)

    async def register(
        self, context: RequestContext, request: BrokerRegistrationRequestData
    ) -> BrokerRegistrationResponseData:
        if request.cluster_id != context.services.cluster_id:
            return BrokerRegistrationResponseData(error_code=ErrorCode.INCONSISTENT_CLUSTER_ID)
        key, image = request.broker_id, self._cursor.image
        recorded = image.brokers.get(key) or self._last.brokers.get(key)
        self._offset_when_registered[key] = image.last_stable_offset
        self._followers.applied(key, -1, is_starting=True)
        self._emit("broker_registered", broker_id=key, recorded=recorded is not None)
        return BrokerRegistrationResponseData(broker_epoch=image.offset + 1 if recorded is None else recorded.epoch)

    async def heartbeat(
        self, context: RequestContext, request: BrokerHeartbeatRequestData
    ) -> BrokerHeartbeatResponseData:
        needed = self._offset_when_registered.setdefault(request.broker_id, self._cursor.image.last_stable_offset)
        caught_up = request.current_metadata_offset >= needed
        self._followers.applied(request.broker_id, request.current_metadata_offset, is_starting=request.want_fence)
        return BrokerHeartbeatResponseData(
            is_caught_up=caught_up,
            is_fenced=request.want_fence or not caught_up,
            should_shut_down=request.want_shut_down,
        )


async def _acknowledge_directories(
    context: RequestContext, request: AssignReplicasToDirsRequestData
) -> assigned.AssignReplicasToDirsResponseData:
    """Acknowledge AssignReplicasToDirs without changing anything, since a broker retries until it succeeds."""
    directories = [assigned.DirectoryData(each.id) for each in request.directories]
    for directory, reported in zip(directories, request.directories, strict=True):
        directory.topics = [
            assigned.TopicData(
                topic.topic_id, [assigned.PartitionData(each.partition_index) for each in topic.partitions]
            )
            for topic in reported.topics
        ]
    return assigned.AssignReplicasToDirsResponseData(directories=directories)


class ReplayServer:
    """Serves a recorded log in place of a controller, with the `Node` attributes that tests and the web UI use.

    Its position survives a restart. `last` is the image at the end of the replay.
    """

    migration = None
    address: str
    cluster_id: str
    bound_settings: NodeSettings
    services: Services
    writer: RecordedMetadata
    cursor: Cursor

    def __init__(
        self, recorded: StoredLog, settings: ReplaySettings, for_clients: Callable[[Services, Endpoint], Services]
    ) -> None:
        """Validate the replay's range, and load its final image. Raises LogError, OSError.

        `for_clients` returns the services of the listener for admin clients.
        """
        self._for_clients = for_clients
        self.clients_address = HostPort(LOOPBACK, 0)
        start, end = points_on_one_side(recorded, settings.start, settings.until)
        settings = replace(settings, start=start, until=end)
        self.last = image_of_whole_batch(recorded, settings.until)
        until = self.last.offset if settings.until is None else settings.until
        if settings.start is not None and settings.start > until:
            raise PointError(f"the replay cannot start at offset {settings.start}: it ends with {until}")
        if settings.until is not None:
            warn_of_open_transaction(self.last, until)
        self.followers = Followers()
        self.addresses = Addresses(
            settings.hosts, self.last.brokers, isolate=settings.isolate, listener_name=LISTENER_NAME
        )
        self._recorded, self._settings = recorded, settings
        self._has_run = False

    async def run(
        self,
        config: ControllerConfig,
        node: NodeSettings,
        emit: Emit,
        gate: Gate,
        *,
        task_status: trio.TaskStatus[ReplayServer] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Listen and serve until cancelled, as `run_node` does. Raises ListenError, LogError, OSError."""
        sockets = await bind(node.host, node.port)
        with ExitStack() as stack:
            for each in sockets:
                stack.enter_context(each.socket)
            (clients_socket,) = await bind(*self.clients_address)
            self.clients_address = HostPort(*stack.enter_context(clients_socket.socket).getsockname())
            self._clients_port_block = block_of(self.clients_address.port)  # A restart binds the port again.
            own = self.addresses.own = HostPort(node.host, sockets[0].socket.getsockname()[1])
            self.addresses.own_id = config.node_id
            self.address, self.cluster_id, self._emit = str(own), node.cluster_id or "", emit
            self.bound_settings = msgspec.structs.replace(node, port=own.port)
            if not self._has_run:
                directory, start = node.data_directory / METADATA_DIRECTORY, self._settings.start
                self.cursor = Cursor(
                    self._recorded,
                    directory,
                    self.addresses,
                    start,
                    self.last.offset,
                    serves_secrets=self._settings.serves_secrets,
                )
                self._has_run = True
            leader = responses.Leader(config.node_id, self.last.epoch, own)
            self._quorum = ServedQuorum(self.cursor.log, leader, self.cluster_id, self.followers)
            self.writer = RecordedMetadata(self.cursor.image)
            self.services = self._services(config, Endpoint(LISTENER_NAME, *own, SecurityProtocol.PLAINTEXT), gate)
            listener = controller_listener(self.services, ConnectionLimits(config))
            async with trio.open_nursery() as nursery:
                nursery.start_soon(listener.serve, [BoundListener(sockets, self.services.endpoint)])
                nursery.start_soon(self._serve_clients, clients_socket)
                emit(
                    "ready",
                    node_id=leader.id,
                    cluster_id=self.cluster_id,
                    listener=self.address,
                    epoch=leader.epoch,
                    end_offset=self.cursor.last_offset + 1,
                    bootstrap_servers=str(self.clients_address),
                )
                self._report_end()
                emit("leader", epoch=leader.epoch)
                task_status.started(self)
                if self._settings.pace is not None:
                    await self._quorum.first_fetch.wait()
                    await self.release(self.cursor.last_offset, self._settings.pace, lambda change: None)

    async def _serve_clients(self, socket: trio.SocketListener) -> None:
        endpoint = Endpoint("PLAINTEXT", *self.clients_address, SecurityProtocol.PLAINTEXT)
        services = self._for_clients(self.services, endpoint)
        listener = controller_listener(services, ConnectionLimits(self.services.config))
        await listener.serve([BoundListener([socket], endpoint)])

    async def release(self, offset: int, pace: float, on_change: Callable[[Change], None]) -> None:
        """Advance the replay through `offset`, at `pace` times the recorded speed, so that brokers can fetch that far.

        `on_change` is called with each metadata change. Raises LogError, OSError.
        """
        cursor, begun_s = self.cursor, trio.current_time()
        begun_ms = cursor.time_ms or cursor.next_time_ms or 0
        slice_end_s = begun_s + RELEASE_SLICE_S
        while True:
            if cursor.offset >= offset or (time_ms := cursor.next_time_ms) is None:
                return
            due_s = begun_s + (time_ms - begun_ms) / 1000 / pace
            if not due_s <= trio.current_time() < slice_end_s:
                await trio.sleep_until(due_s)
                slice_end_s = trio.current_time() + RELEASE_SLICE_S
                if cursor.offset >= offset or cursor.next_time_ms != time_ms:
                    continue  # Another call has released it meanwhile.
            if pace == math.inf:
                cursor.skip_idle(offset)
            delta, changes = cursor.release()
            self._quorum.log_moved()
            if not cursor.image.in_transaction:
                for publish in self.writer.publishers:
                    publish(cursor.image, delta)
            for change in changes:
                self._emit("change", **msgspec.to_builtins(change))
                on_change(change)
            self._report_end()

    def _report_end(self) -> None:
        if self.cursor.next_time_ms is None:
            self._emit("served", end_offset=self.cursor.offset + 1)

    def _services(self, config: ControllerConfig, endpoint: Endpoint, gate: Gate) -> Services:
        brokers = RecordedBrokers(self.cursor, self.last, self.followers, self._emit)
        overrides = {
            ApiKey.API_VERSIONS: read_only_handler(ApiKey.API_VERSIONS)._replace(handle=brokers.api_versions),
            ApiKey.BROKER_REGISTRATION: Handler(brokers.register, top_level_code),
            ApiKey.BROKER_HEARTBEAT: Handler(brokers.heartbeat, top_level_code),
            ApiKey.ASSIGN_REPLICAS_TO_DIRS: Handler(_acknowledge_directories, top_level_code),
        }
        services = Services(
            config=config,
            cluster_id=self.cluster_id,
            endpoint=endpoint,
            apis={key: config.release.apis[key] for key in OFFERED},
            handler=lambda key: overrides.get(key) or read_only_handler(key),
            writer=self.writer,
            quorum=self._quorum,
            log=self.cursor.log,
            authorizer=Authorizer(config),
            mutation_quotas=ControllerMutationQuotas(1, 1),
            now_ms=wall_clock(),
            unsent=UnsentResponses(),
            gate=gate,
        )
        services.features.load(self.cursor.image)
        self.writer.subscribe(services.features.update)
        return services
