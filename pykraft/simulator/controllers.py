"""A simulated migrating controller: the real server code on top of a simulated Raft voter."""

import random
from collections.abc import Iterator, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from pathlib import Path
from typing import Any, ClassVar, Final, Protocol, cast

import trio

from pykraft.config.listeners import ConfiguredVoter
from pykraft.core.controller.configs.controller_config import STANDARD_AUTHORIZER, ControllerConfig
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.core.image.model import Endpoint
from pykraft.core.log.batch import Batch, decode_batch, encode_control_batch
from pykraft.core.log.metadata_log import MetadataLog
from pykraft.core.raft.events import Effect, HighWatermarkAdvanced, LeaderChanged
from pykraft.gate import Gate
from pykraft.protocol.message import Message
from pykraft.server.migration.broker_channels import BrokerConnection
from pykraft.server.migration.session import Migration
from pykraft.server.node import LEADER_CHANGES_MAX, Node
from pykraft.server.quorum.commits import require_leader, wait_committed
from pykraft.server.quorum.driver import QuorumDriver
from pykraft.server.unsent import UnsentResponses
from pykraft.simulator.disk import Disk, Record
from pykraft.simulator.invariants import InvariantError, Invariants
from pykraft.simulator.process import ClientWrites, Process, Waits, World
from pykraft.zookeeper.gated_port import BreakablePort

CLUSTER_ID: Final = "X-9PC9aZTaKjyjLnbX3gmA"
TOKEN_SECRET: Final = "secret-of-the-simulation"
SESSION_TIMEOUT_MS: Final = 3_000
LEADER_CHANGE: Final = 2


class MigrationWorld(World, Protocol):
    """The clock, network and ZooKeeper that a simulation provides to a migrating controller."""

    batches: dict[int, Batch | None]
    """Maps a simulated record's unique value to the real record batch that ends with that record.

    A record that is not the last of its batch maps to None.
    """

    def wall_ms(self) -> int:
        """The time in ms since 1970."""

    def act(self, process: Process) -> None:
        """Let a process handle its queued events."""

    async def ask(self, voter_id: int, request: Message) -> Any:
        """Send a request to another controller and return the response. Raises VoterUnreachableError."""

    def zookeeper(self, node_id: int) -> BreakablePort:
        """Open a ZooKeeper session for a controller."""

    def connect(self, host: str, port: int, *details: object) -> AbstractAsyncContextManager[BrokerConnection]:
        """Return a context manager that connects to the simulated broker at this address."""


class SimulatedLog:
    """Presents a simulated disk to the controller's code as a `MetadataLog`."""

    directory: ClassVar = Path("/nonexistent/log")
    """A path that does not exist, so that the controller finds no bootstrap checkpoint."""
    start_offset: ClassVar = 0
    latest_snapshot: ClassVar = None

    def __init__(self, disk: Disk, batches: dict[int, Batch | None]) -> None:
        self._disk = disk
        self._batches = batches

    @property
    def end_offset(self) -> int:
        return self._disk.end_offset

    @property
    def epochs(self) -> list[tuple[int, int]]:
        """Each leader epoch with the offset of its first record."""
        first_offsets: dict[int, int] = {}
        for offset in range(self.end_offset):
            first_offsets.setdefault(self._disk.records[offset].epoch, offset)
        return list(first_offsets.items())

    def epoch_timestamps_ms(self) -> dict[int, int]:
        """The timestamp of the first batch of each leader epoch."""
        return {epoch: next(self.iter_batches(offset)).header.max_timestamp_ms for epoch, offset in self.epochs}

    def iter_batches(
        self, position: int = 0, *, progress: object = None, skip_no_ops: bool = False, end_offset: int | None = None
    ) -> Iterator[Batch]:
        """Yield the complete batches from the offset `position` on."""
        for offset in range(position, self.end_offset if end_offset is None else end_offset):
            batch = self._batches[self._disk.records[offset].value]
            if batch is not None:
                yield batch


class Controller(Process):
    """One incarnation of a simulated controller.

    It runs a real server `Node`, and acts as that node's quorum driver.
    """

    kraft_version: ClassVar = 0
    is_voter: ClassVar = True
    has_others: ClassVar = True
    """Tells the server's `Node` that the quorum has other voters.

    It is true even for a single voter, so that the node starts its standby and maintenance tasks before it is elected.
    """

    def __init__(
        self,
        world: MigrationWorld,
        node_id: int,
        voters: tuple[int, ...],
        disk: Disk,
        invariants: Invariants,
        *,
        pre_votes: bool,
    ) -> None:
        super().__init__(world, node_id, voters, disk, invariants, pre_votes=pre_votes)
        self._migration_world = world
        self._written: dict[int, Sequence[Batch]] = {}
        self._progress = trio.Event()
        self._send, self._changes = trio.open_memory_channel[LeaderChanged](LEADER_CHANGES_MAX)
        self.killed = trio.CancelScope()
        config = ControllerConfig(
            node_id=node_id,
            metadata_version=MetadataVersion.IBP_3_9_IV0,
            zookeeper_connect="simulated",
            zookeeper_metadata_migration_enable=True,
            controller_quorum_voters=tuple(ConfiguredVoter(each, "controller", each) for each in voters),
            broker_session_timeout_ms=SESSION_TIMEOUT_MS,
            authorizer_class_name=STANDARD_AUTHORIZER,
            delegation_token_secret_key=TOKEN_SECRET,
        )
        rng = random.Random(world.new_value())
        # The casts are safe: the simulation sends only metadata changes, which need no other members.
        self.server = Node(
            config,
            cluster_id=CLUSTER_ID,
            log=cast("MetadataLog", SimulatedLog(disk, world.batches)),
            quorum=cast("QuorumDriver", self),
            now_ms=world.wall_ms,
            endpoints=[Endpoint("CONTROLLER", "controller", node_id, 0)],
            migration=partial(Migration, port=world.zookeeper(node_id), connect=world.connect),
            rng=rng,
            emit=self._emit,
            gate=Gate(),
            unsent=UnsentResponses(),
        )
        assert self.server.migration is not None
        self.writer, self.migration = self.server.writer, self.server.migration.runner

    async def serve(self) -> None:
        """Run until `killed` is cancelled."""
        with self.killed:
            async with trio.open_nursery() as nursery:
                await self.server.run(nursery, self._changes)

    def _emit(self, event: str, **fields: object) -> None:
        match event:
            case "migration_state":
                self._migration_world.note(self.node_id, f"migration: {fields['previous']} → {fields['state']}")
            case "migration_waiting":
                self._migration_world.note(self.node_id, f"migration waits: {fields['reason']}")

    # -- the quorum, as writer and standby see it ------------------------------------------------------------------

    @property
    def follows(self) -> bool:
        return self.quorum.follows

    @property
    def voter_ids(self) -> tuple[int, ...]:
        return self.quorum.voters.ids

    @property
    def high_watermark(self) -> int | None:
        return self.quorum.high_watermark

    async def wait_progress(self) -> None:
        """Wait until the leader changes or the high watermark advances."""
        await self._progress.wait()

    def announcement(self) -> None:
        """Return None: the simulated quorum is static, so no request is needed to update this node's voter entry."""

    async def announce(self, request: Message) -> int:
        """Send a request to the quorum's leader and return the response's error code."""
        assert self.quorum.leader_id is not None
        response = await self._migration_world.ask(self.quorum.leader_id, request)
        return int(response.error_code)

    async def append(self, batches: Sequence[bytes]) -> None:
        """Append batches as the leader, and wait until they are committed."""
        decoded = [decode_batch(each) for each in batches]
        epoch, end_offset = decoded[0].header.leader_epoch, decoded[-1].header.next_offset
        require_leader(self.quorum, epoch)
        value = self._migration_world.new_value()
        self._written[value] = decoded
        self.take(ClientWrites(value))
        self._migration_world.act(self)
        await wait_committed(self.quorum, epoch, end_offset, self.wait_progress)

    def _write(self, value: int) -> Waits:
        batches = self._written.pop(value)
        first, epoch = batches[0].header.base_offset, batches[0].header.leader_epoch
        if not self.quorum.leads_epoch(epoch):
            return None
        if first != self.disk.end_offset:
            raise InvariantError(f"node {self.node_id} writes at {first}, and its log ends at {self.disk.end_offset}")
        records = []
        for batch in batches:
            for offset in range(batch.header.base_offset, batch.header.next_offset):
                record = Record(epoch, self._migration_world.new_value())
                self._migration_world.batches[record.value] = batch if offset + 1 == batch.header.next_offset else None
                records.append(record)
        return (yield from self._append(records))

    def _append(self, records: Sequence[Record]) -> Waits:
        """Append records to the simulated disk.

        A record that is missing from `MigrationWorld.batches` is a control record of this leader, so a LeaderChange
        batch is created for it first.
        """
        for offset, record in enumerate(records, self.disk.end_offset):
            if record.value not in self._migration_world.batches:
                now_ms = self._migration_world.wall_ms()
                control = encode_control_batch(
                    [(LEADER_CHANGE, b"\0")], base_offset=offset, leader_epoch=record.epoch, timestamp_ms=now_ms
                )
                self._migration_world.batches[record.value] = decode_batch(control)
        return super()._append(records)

    def _apply_effect(self, effect: Effect) -> None:
        super()._apply_effect(effect)
        if isinstance(effect, LeaderChanged):
            self._send.send_nowait(effect)
        if isinstance(effect, LeaderChanged | HighWatermarkAdvanced):
            self._progress.set()
            self._progress = trio.Event()
