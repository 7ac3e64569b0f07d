"""Serves a recorded metadata log to live brokers, to which it looks like an active controller.

Fetch and FetchSnapshot return the recorded bytes: all of them, up to an offset, or at the recorded speed times a
factor. A registration gets the epoch that the log has for the broker, a heartbeat gets what the broker wants. Nothing
is ever written, and no other request is offered.
"""

from __future__ import annotations

from bisect import bisect_right
from dataclasses import dataclass
from typing import Final, TypeVar

import msgspec
import trio

from pykraft.controller.authorizer import Authorizer
from pykraft.controller.configs.controller_config import ControllerConfig
from pykraft.controller.errors import ApiError
from pykraft.controller.mutation_quotas import ControllerMutationQuotas
from pykraft.gate import Gate
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import Endpoint
from pykraft.log.epochs import EpochCache, OffsetAndEpoch
from pykraft.log_tools.edit import Editor, Edits
from pykraft.log_tools.recorded import RecordedLog
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData
from pykraft.protocol.messages.broker_registration_response import BrokerRegistrationResponseData
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.protocol.messages.fetch_response import FetchResponseData
from pykraft.raft import responses, voter_set
from pykraft.raft.divergence import Valid, Verdict, fetch_verdict
from pykraft.raft.events import RaftRequest, RaftResponse
from pykraft.raft.requests import FETCH_BYTES_MAX
from pykraft.security.settings import SecurityProtocol
from pykraft.server.clock import wall_clock
from pykraft.server.events import Emit
from pykraft.server.network.connection_limits import ConnectionLimits
from pykraft.server.network.listener import BoundListener, Listener, bind
from pykraft.server.registry import handler, top_level_code
from pykraft.server.scheduler import Scheduling
from pykraft.server.services import (
    Handler,
    MetadataWriter,
    Operation,
    ReadImage,
    RequestContext,
    Services,
)
from pykraft.server.unsent import UnsentResponses

OFFERED: Final = (
    ApiKey.FETCH, ApiKey.API_VERSIONS, ApiKey.FETCH_SNAPSHOT, ApiKey.BROKER_REGISTRATION, ApiKey.BROKER_HEARTBEAT,
)  # fmt: skip

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class ReplaySettings:
    """How to serve: `leader_id` is the voter id that brokers see; `pace` 1 is the recorded speed, None all at once;
    records after `until` are left out."""

    cluster_id: str
    leader_id: int
    host: str = "127.0.0.1"
    port: int = 0
    listener_name: str = "CONTROLLER"
    until: int | None = None
    pace: float | None = None


class ServedLog:
    """The batches of a recorded log in memory, visible up to `end_offset`; implements `LogFacts`."""

    def __init__(self, recorded: RecordedLog, until: int | None) -> None:
        self.directory = recorded.root
        self.start_offset = self.end_offset = recorded.start_offset
        self._epochs = EpochCache()
        self._bases: list[int] = []
        self._batches: list[bytes] = []
        self._ends: list[int] = []
        self.timestamps_ms: list[int] = []
        same = Editor(Edits())
        for logged in recorded.batches():
            header = logged.batch.header
            if until is not None and header.next_offset - 1 > until:
                break
            self._epochs.assign(header.leader_epoch, header.base_offset)
            self._bases.append(header.base_offset)
            self._ends.append(header.next_offset)
            self.timestamps_ms.append(header.max_timestamp_ms)
            self._batches.append(b"".join(same.batch(logged.batch)))
        self.last_offset = self._ends[-1] if self._ends else self.start_offset
        self._snapshots = [found.end for found in recorded.checkpoints]

    @property
    def last_epoch(self) -> int:
        return self._epochs.latest or (self._snapshots[-1].epoch if self._snapshots else 0)

    @property
    def snapshots(self) -> list[OffsetAndEpoch]:
        """The snapshots up to the visible end of the log."""
        return [found for found in self._snapshots if found.offset <= max(self.end_offset, self.start_offset)]

    @property
    def earliest_snapshot(self) -> OffsetAndEpoch | None:
        return next(iter(self.snapshots), None)

    @property
    def latest_snapshot(self) -> OffsetAndEpoch | None:
        return next(iter(self.snapshots[::-1]), None)

    def end_offset_for_epoch(self, epoch: int) -> OffsetAndEpoch:
        found = self._epochs.end_offset_for(epoch, self.end_offset)
        return OffsetAndEpoch(self.end_offset, self.last_epoch) if found is None else found

    def show(self, batches: int) -> None:
        """Make the first `batches` batches visible."""
        self.end_offset = self._ends[batches - 1] if batches else self.start_offset

    def read(self, offset: int, bytes_max: int) -> bytes:
        """Visible batches from the one that holds `offset`: at least one, otherwise at most `bytes_max`."""
        first = bisect_right(self._bases, offset) - 1
        found: list[bytes] = []
        for number in range(max(first, 0), len(self._batches)):
            batch = self._batches[number]
            if self._ends[number] > self.end_offset or (found and len(batch) > bytes_max):
                break
            found.append(batch)
            bytes_max -= len(batch)
        return b"".join(found)


class ServedQuorum:
    """The quorum of a recorded log: its last leader stays leader, and everything visible is committed."""

    kraft_version = 0
    leads = True

    def __init__(self, served: ServedLog, leader: responses.Leader, cluster_id: str) -> None:
        self._log = served
        self._leader = leader
        self._cluster_id = cluster_id
        self._moved = trio.Event()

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
        """Return the response to a Fetch; no other request of the quorum is offered."""
        assert isinstance(request, FetchRequestData)
        if request.cluster_id is not None and request.cluster_id != self._cluster_id:
            return FetchResponseData(error_code=ErrorCode.INCONSISTENT_CLUSTER_ID)
        if not responses.fetches_metadata_partition(request):
            return FetchResponseData(error_code=ErrorCode.INVALID_REQUEST)
        wanted = request.topics[0].partitions[0]
        if wanted.current_leader_epoch != self.epoch:
            is_old = wanted.current_leader_epoch < self.epoch
            error = ErrorCode.FENCED_LEADER_EPOCH if is_old else ErrorCode.UNKNOWN_LEADER_EPOCH
            return self._response(api_version, error)
        verdict = fetch_verdict(self._log, wanted.fetch_offset, wanted.last_fetched_epoch)
        if not isinstance(verdict, Valid):
            return self._response(api_version, ErrorCode.NONE, verdict)
        if wanted.fetch_offset >= self._log.end_offset:
            with trio.move_on_after(max(0, request.max_wait_ms) / 1000):
                await self._moved.wait()
        response = self._response(api_version, ErrorCode.NONE)
        if wanted.fetch_offset < self._log.end_offset:
            partition = response.responses[0].partitions[0]
            partition.records = self._log.read(wanted.fetch_offset, min(request.max_bytes, FETCH_BYTES_MAX))
        return response

    async def change_voters(self, request: object, writer: MetadataWriter) -> None:
        raise _no_changes()

    async def upgrade_kraft_version(self, writer: MetadataWriter) -> None:
        raise _no_changes()

    def _response(self, api_version: int, error: ErrorCode, verdict: Verdict | None = None) -> FetchResponseData:
        leader = self._leader if api_version >= 17 else msgspec.structs.replace(self._leader, endpoint=None)
        return responses.fetch(
            leader, error, log_start_offset=self._log.start_offset, high_watermark=self._log.end_offset, verdict=verdict
        )


class RecordedMetadata:
    """The image of a recorded log: it can be read but not changed."""

    def __init__(self, image: MetadataImage) -> None:
        self._image = image

    async def read(self, fn: ReadImage[T], /, scheduling: Scheduling = Scheduling.INLINE) -> T:
        return await trio.to_thread.run_sync(fn, self._image) if scheduling is Scheduling.THREAD else fn(self._image)

    async def write(self, op: Operation[T], /, **options: object) -> T:
        raise _no_changes()


def _no_changes() -> ApiError:
    return ApiError(ErrorCode.NOT_CONTROLLER, "This is a recorded metadata log, which takes no changes.")


class RecordedBrokers:
    """Gives a registering broker its recorded epoch, and grants the state that a heartbeat requests."""

    def __init__(self, image: MetadataImage, served: ServedLog, cluster_id: str, emit: Emit) -> None:
        self._image = image
        self._log = served
        self._cluster_id = cluster_id
        self._emit = emit
        self._end_when_registered: dict[int, int] = {}

    async def register(
        self, context: RequestContext, request: BrokerRegistrationRequestData
    ) -> BrokerRegistrationResponseData:
        if request.cluster_id != self._cluster_id:
            return BrokerRegistrationResponseData(error_code=ErrorCode.INCONSISTENT_CLUSTER_ID)
        recorded = self._image.brokers.get(request.broker_id)
        self._end_when_registered[request.broker_id] = self._log.end_offset
        self._emit("broker_registered", broker_id=request.broker_id, recorded=recorded is not None)
        return BrokerRegistrationResponseData(broker_epoch=self._log.end_offset if recorded is None else recorded.epoch)

    async def heartbeat(
        self, context: RequestContext, request: BrokerHeartbeatRequestData
    ) -> BrokerHeartbeatResponseData:
        needed = self._end_when_registered.get(request.broker_id, self._log.end_offset)
        caught_up = request.current_metadata_offset + 1 >= needed
        return BrokerHeartbeatResponseData(
            is_caught_up=caught_up, is_fenced=request.want_fence or not caught_up,
            should_shut_down=request.want_shut_down,
        )  # fmt: skip


class ReplayServer:
    """The server. `run` serves until cancelled; `address` is set once it has started."""

    def __init__(self, recorded: RecordedLog, settings: ReplaySettings, emit: Emit) -> None:
        self.address = ""
        self._settings = settings
        self._emit = emit
        self._log = ServedLog(recorded, settings.until)
        self._image = recorded.image(settings.until)

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Listen and serve until cancelled. Raises ListenError."""
        settings = self._settings
        sockets = await bind(settings.host, settings.port)
        port = sockets[0].socket.getsockname()[1]
        self.address = f"{settings.host}:{port}"
        leader = responses.Leader(settings.leader_id, self._log.last_epoch, (settings.host, port))
        quorum = ServedQuorum(self._log, leader, settings.cluster_id)
        endpoint = Endpoint(settings.listener_name, settings.host, port, SecurityProtocol.PLAINTEXT)
        services = self._services(quorum, endpoint)
        services.features.load(self._image)
        listener = Listener(services, [BoundListener(sockets, endpoint)], ConnectionLimits(services.config))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._show, quorum)
            nursery.start_soon(listener.serve)
            self._emit(
                "ready", node_id=leader.id, cluster_id=settings.cluster_id, listener=self.address,
                epoch=leader.epoch, end_offset=self._log.last_offset,
            )  # fmt: skip
            task_status.started()

    def _services(self, quorum: ServedQuorum, endpoint: Endpoint) -> Services:
        config = ControllerConfig()
        brokers = RecordedBrokers(self._image, self._log, self._settings.cluster_id, self._emit)
        own = {
            ApiKey.BROKER_REGISTRATION: Handler(brokers.register, top_level_code),
            ApiKey.BROKER_HEARTBEAT: Handler(brokers.heartbeat, top_level_code),
        }
        return Services(
            config=config,
            cluster_id=self._settings.cluster_id,
            endpoint=endpoint,
            apis={key: config.release.apis[key] for key in OFFERED},
            handler=lambda key: own.get(key) or handler(key),
            writer=RecordedMetadata(self._image),
            quorum=quorum,
            log=self._log,
            authorizer=Authorizer(config),
            mutation_quotas=ControllerMutationQuotas(1, 1),
            now_ms=wall_clock(),
            unsent=UnsentResponses(),
            gate=Gate(),
        )

    async def _show(self, quorum: ServedQuorum) -> None:
        """Make the batches visible, all at once or one after the other."""
        times = self._log.timestamps_ms
        pace = self._settings.pace
        if pace is None:
            self._log.show(len(times))
        else:
            begun = trio.current_time()
            for number, moment_ms in enumerate(times):
                await trio.sleep_until(begun + (moment_ms - times[0]) / 1000 / pace)
                self._log.show(number + 1)
                quorum.log_moved()
        quorum.log_moved()
        self._emit("served", end_offset=self._log.end_offset)
