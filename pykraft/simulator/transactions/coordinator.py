"""The real transaction coordinator and verifier of a simulated broker, with stand-ins for what needs trio or sockets.

Partition 0 of the simulated topic takes the place of `__transaction_state`.
"""

from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final, cast

from pykraft.broker.context import BrokerServices
from pykraft.broker.coordinator.records import KeyAndValue
from pykraft.broker.coordinator.state_partition import StatePartition
from pykraft.broker.storage.record_batch import Marker
from pykraft.broker.transactions.markers import FINAL_ERRORS, MarkerSender
from pykraft.broker.transactions.producer_ids import ProducerIds
from pykraft.broker.transactions.shard import Shard
from pykraft.broker.transactions.transaction import VERSION_2, PartitionName, Producer
from pykraft.broker.transactions.verifier import Verifier
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.log.batch import read_header
from pykraft.protocol.errors import ErrorCode
from pykraft.simulator.replication.broker import Broker
from pykraft.simulator.replication.controller import TOPIC
from pykraft.simulator.transactions.tasks import Wait, committed, lateness_ms, request, sleep, spawn, while_running

STATE_PARTITION: Final = 0
MARKER_BACKOFF_MS: Final = 50


class Coordinator:
    """A simulated broker's transaction coordinator.

    It wraps the real `Shard`, and stands in for the broker services, producer ids and marker sender that the shard
    needs. `version` is the transaction protocol version, and `peers` are the coordinators by broker id.
    """

    def __init__(
        self, broker: Broker, version: int, producer_ids: Iterator[int], peers: Mapping[int, Coordinator]
    ) -> None:
        self.node, self.version, self.peers = broker, version, peers
        self.replicas, self.config, self._world = broker.replicas, broker.replicas.config, broker.world
        self.broker, self.take = broker.state, partial(next, producer_ids)
        self._loaded: tuple[_StatePartition, Shard] | None = None
        self._verifier = _Verifier(self)
        broker.on_start = self._on_start

    def _on_start(self) -> None:
        self._loaded = None
        self.replicas.watch_leadership(self._on_leadership)

    def _on_leadership(self, topic: str, index: int, leader_epoch: int | None) -> None:
        if index == STATE_PARTITION and leader_epoch is None and self._loaded is not None:
            self._loaded[0].is_loaded, self._loaded = False, None
        elif index == STATE_PARTITION and leader_epoch is not None and self._loaded is None:
            partition = _StatePartition(self.node)
            self._loaded = partition, Shard(cast("BrokerServices", self), cast("StatePartition", partition))

    @property
    def epoch(self) -> int:
        """The epoch in which this broker believes that it is the coordinator, or -1."""
        return self._loaded[0].coordinator_epoch if self._loaded is not None and self.node.is_running else -1

    @property
    def shard(self) -> Shard:
        """The loaded transaction state. Raises ApiError NOT_COORDINATOR if this broker is not the coordinator."""
        if self._loaded is None:
            raise ApiError(ErrorCode.NOT_COORDINATOR, "")
        return self._loaded[1]

    def leader(self, index: int) -> Broker | None:
        """Return a partition's leader according to this broker's metadata; None if it is unknown or unreachable."""
        state = self.replicas.state_of(TOPIC, index)
        return None if state is None or state.leader in self.node.unreachable else self.node.peers.get(state.leader)

    async def produce(self, transactional_id: str, index: int, batch: bytes) -> int:
        """Verify and append a transactional batch, and return its offset once it is committed. Raises ApiError."""
        replica, header = self.replicas.leader(TOPIC, index), read_header(batch)
        errors = await self._verifier.verify(
            transactional_id,
            (header.producer_id, header.producer_epoch),
            {replica: header.base_sequence},
            adds=self.version >= VERSION_2,
            knows_abortable=False,
        )
        if errors:
            raise errors[replica]
        base_offset, end_offset, _ = replica.append(batch, needs_min_isr=True)
        self.node.check()
        await committed(self._world, replica, end_offset)
        return base_offset

    # -- what the shard and the verifier use ---------------------------------------------------------------------

    @property
    def image(self) -> MetadataImage:
        """The broker's metadata."""
        return self.node.image

    def part(self, cls: type[ProducerIds | MarkerSender]) -> Coordinator:
        """Return self, which stands in for both `ProducerIds` and `MarkerSender`."""
        return self

    def setting(self, key: str) -> str:
        """Return "true" for any key: the only setting that is read enables transaction verification."""
        return "true"

    async def refill(self) -> None:
        """Do nothing: `take` never runs out of producer ids."""

    async def write(
        self,
        marker: Callable[[], Marker],
        version: int,
        partitions: Collection[PartitionName],
        on_written: Callable[[Collection[PartitionName]], None],
    ) -> None:
        """Send a transaction marker to each partition, with retries, as `MarkerSender.write` does."""
        assert self._loaded is not None
        state_partition, left = self._loaded[0], set(partitions)

        async def deliver(name: PartitionName, resume: Callable[[None], None]) -> None:
            while await self._send_marker(name[1], marker(), version) not in FINAL_ERRORS:
                await sleep(self._world, MARKER_BACKOFF_MS)
            on_written([name])
            left.remove(name)
            if not left:
                resume(None)

        def begin(resume: Callable[[None], None]) -> None:
            for name in sorted(partitions):
                state_partition.start_soon(partial(deliver, name, resume))

        if partitions:
            await Wait(begin)

    async def _send_marker(self, index: int, marker: Marker, version: int) -> ErrorCode:
        async def append() -> None:
            assert leader is not None
            replica = leader.replicas.find(TOPIC, index)
            end_offset = replica.append_marker(marker, bumps_epoch=version >= VERSION_2)
            self._world.note(leader.id, f"{replica} has {marker} at offset {end_offset - 1}")
            leader.check()
            await committed(self._world, replica, end_offset)

        leader = self.leader(index)
        try:
            # In version 1 a late marker ends the next transaction, in Kafka too (KIP-890).
            await request(leader, append, self._world, may_be_late=version >= VERSION_2)
        except ApiError as error:
            return error.code
        return ErrorCode.NONE


class _StatePartition:
    """A simulated partition of `__transaction_state`, with the `StatePartition` members that the coordinator uses."""

    def __init__(self, broker: Broker) -> None:
        self._broker, self._world, self._is_running = broker, broker.world, while_running(broker)
        self._replica = broker.replicas.leader(TOPIC, STATE_PARTITION)
        self.log, self.is_loaded = self._replica.log, True

    @property
    def coordinator_epoch(self) -> int:
        return self._replica.state.leader_epoch

    def append(self, records: Sequence[KeyAndValue]) -> int:
        end_offset = self._broker.replicas.append_records(self._replica, records)
        self._broker.check()
        return end_offset

    async def wait_replicated(self, end_offset: int, timeout_s: float) -> None:
        await committed(self._world, self._replica, end_offset, timeout_s)

    def start_soon(self, run: Callable[[], Awaitable[object]]) -> None:
        spawn(self._world, run, lambda: self.is_loaded and self._is_running())

    async def sleep(self, duration_s: float) -> None:
        await sleep(self._world, int(duration_s * 1000))


class _Verifier(Verifier):
    """A transaction verifier that reaches the coordinator through the simulated network."""

    def __init__(self, own: Coordinator) -> None:
        self._own, self._services = own, cast("Any", own)

    async def _send_with_retries(
        self, transactional_id: str, producer: tuple[int, int], names: Collection[PartitionName], *, adds: bool
    ) -> dict[PartitionName, ErrorCode]:
        async def handle() -> Collection[PartitionName]:
            assert leader is not None
            coordinator = own.peers[leader.id]
            if adds:
                await coordinator.shard.add_partitions(transactional_id, Producer(*producer), names, VERSION_2)
                return names
            # In version 1 a deposed coordinator confirms a transaction that has ended, in Kafka too.
            if coordinator.epoch < own.node.controller.partitions[STATE_PARTITION].leader_epoch:
                raise ApiError(ErrorCode.NOT_COORDINATOR, "")
            return coordinator.shard.table.verified(transactional_id, Producer(*producer))

        own = self._own
        leader = own.leader(STATE_PARTITION)
        try:
            added = await request(leader, handle, own.node.world)
        except ApiError as error:
            return dict.fromkeys(names, error.code)
        await sleep(own.node.world, lateness_ms(own.node.world))
        return {name: ErrorCode.NONE if name in added else ErrorCode.INVALID_TXN_STATE for name in names}
