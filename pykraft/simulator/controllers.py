"""A simulated controller that migrates a cluster: a voter, and around it the same code as in a server."""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence
from contextlib import AbstractAsyncContextManager
from functools import partial
from pathlib import Path
from typing import Any, ClassVar, Final, Protocol, cast

import trio

from pykraft.controller.configs.controller_config import ConfiguredVoter, ControllerConfig
from pykraft.controller.controller_registration import missing_registration
from pykraft.image.metadata_version import MetadataVersion
from pykraft.image.model import Endpoint
from pykraft.log.batch import Batch, decode_batch, encode_control_batch
from pykraft.log.metadata_log import MetadataLog
from pykraft.migration.propagator import Propagator
from pykraft.protocol.message import Message
from pykraft.protocol.uuids import random_uuid
from pykraft.raft.events import Effect, HighWatermarkAdvanced, LeaderChanged
from pykraft.raft.roles import Role
from pykraft.server.maintenance import run_maintenance
from pykraft.server.migration.broker_channels import Asks, BrokerChannels
from pykraft.server.migration.runner import MigrationRunner
from pykraft.server.quorum.leadership import LeadershipTask
from pykraft.server.quorum.standby import Standby
from pykraft.server.storage import replay
from pykraft.server.writer import LeadershipLostError, Writer
from pykraft.simulator.disk import Disk, Record
from pykraft.simulator.invariants import InvariantError, Invariants
from pykraft.simulator.process import ClientWrites, Process, Waits, World
from pykraft.zookeeper.port import ZooKeeperPort

CLUSTER_ID: Final = "X-9PC9aZTaKjyjLnbX3gmA"
SESSION_TIMEOUT_MS: Final = 3_000
LEADER_CHANGES_MAX: Final = 1_000
LEADER_CHANGE: Final = 2
NOWHERE: Final = Path("/nonexistent")
"""The data directory: no log begins with a checkpoint there."""


class MigrationWorld(World, Protocol):
    """What surrounds a controller that migrates."""

    batches: dict[int, Batch | None]
    """By the value of a record, the batch that ends with it; None for the other records of a batch."""

    def wall_ms(self) -> int:
        """The time in ms since 1970."""

    def act(self, process: Process) -> None:
        """Let a process deal with what it was given."""

    async def ask(self, voter_id: int, request: Message) -> Any:
        """The answer of another controller. Raises VoterUnreachableError."""

    def zookeeper(self, node_id: int) -> ZooKeeperPort:
        """A session."""

    def connect(self, host: str, port: int, *details: object) -> AbstractAsyncContextManager[Asks]:
        """A connection to a broker."""


class SimulatedLog:
    """What a simulated disk holds, as the controller's code reads it."""

    start_offset: ClassVar = 0
    latest_snapshot: ClassVar = None

    def __init__(self, disk: Disk, batches: dict[int, Batch | None]) -> None:
        self._disk = disk
        self._batches = batches

    @property
    def end_offset(self) -> int:
        return self._disk.end_offset

    def iter_batches(self, position: int = 0, *, progress: object = None) -> Iterator[Batch]:
        """The whole batches from an offset on."""
        for offset in range(position, self.end_offset):
            record = self._disk.records[offset]
            if record.value not in self._batches:
                control = encode_control_batch(
                    [(LEADER_CHANGE, b"\0")], base_offset=offset, leader_epoch=record.epoch, timestamp_ms=0
                )
                self._batches[record.value] = decode_batch(control)
            batch = self._batches[record.value]
            if batch is not None:
                yield batch


class Controller(Process):
    """One life of a controller. `serve` runs it until it is `killed`."""

    kraft_version: ClassVar = 0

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
        self._around = world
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
        )
        rng = random.Random(world.new_value())
        log = cast("MetadataLog", SimulatedLog(disk, world.batches))
        self.writer = Writer(
            config=config,
            cluster_id=CLUSTER_ID,
            rng=rng,
            log=self,
            reload=lambda offset, end_offset: replay(log, offset, end_offset=end_offset),
            now_ms=world.wall_ms,
        )
        self._channels = BrokerChannels(
            Propagator(node_id, config.inter_broker_listener_name), self.writer, connect=world.connect
        )
        self.migration = MigrationRunner(
            port=world.zookeeper(node_id),
            writer=self.writer,
            channels=self._channels,
            config=config,
            voter_ids=frozenset(voters),
            rng=rng,
            emit=self._emit,
            now_ms=world.wall_ms,
        )
        self.writer.subscribe(self.migration.publish)
        endpoint, incarnation_id = Endpoint("CONTROLLER", "controller", node_id, 0), random_uuid(rng)
        self._leadership = LeadershipTask(
            node_id=node_id,
            incarnation_id=incarnation_id,
            endpoints=[endpoint],
            data_directory=NOWHERE,
            opened=log,
            load=partial(replay, log),
            writer=self.writer,
            followers=(),
            report_ready=lambda: None,
            on_change=self.migration.leader_changed,
            emit=self._emit,
        )
        self._standby = Standby(
            opened=log,
            quorum=self,
            writer=self.writer,
            load=partial(replay, log),
            followers=(),
            missing_registration=lambda image: missing_registration(image, config, incarnation_id, [endpoint]),
        )
        self._config = config

    async def serve(self) -> None:
        """Run until it is killed."""
        with self.killed:
            async with trio.open_nursery() as nursery:
                await nursery.start(self.writer.run)
                await nursery.start(self._channels.run)
                nursery.start_soon(self.migration.run)
                nursery.start_soon(self._standby.run)
                nursery.start_soon(run_maintenance, self.writer, self._config)
                await self._leadership.run(self._changes)

    def _emit(self, event: str, **fields: object) -> None:
        match event:
            case "migration_state":
                self._around.note(self.node_id, f"migration: {fields['previous']} → {fields['state']}")
            case "migration_waiting":
                self._around.note(self.node_id, f"migration waits: {fields['reason']}")

    # -- the quorum, as writer and standby see it ------------------------------------------------------------------

    @property
    def follows(self) -> bool:
        return self.quorum.leader_id not in (None, self.node_id)

    @property
    def voter_ids(self) -> tuple[int, ...]:
        return self.quorum.voters.ids

    @property
    def high_watermark(self) -> int | None:
        return self.quorum.high_watermark

    async def wait_progress(self) -> None:
        """As `QuorumDriver.wait_progress`."""
        await self._progress.wait()

    def announcement(self) -> None:
        """The voters are configured, and say nothing of themselves."""

    async def announce(self, request: Message) -> int:
        """As `QuorumDriver.announce`."""
        assert self.quorum.leader_id is not None
        answer = await self._around.ask(self.quorum.leader_id, request)
        return int(answer.error_code)

    async def append(self, batches: Sequence[bytes]) -> None:
        """As `QuorumDriver.append`."""
        decoded = [decode_batch(each) for each in batches]
        epoch, end_offset = decoded[0].header.leader_epoch, decoded[-1].header.next_offset
        self._check_leads(epoch)
        value = self._around.new_value()
        self._written[value] = decoded
        self.take(ClientWrites(value))
        self._around.act(self)
        while (self.high_watermark or 0) < end_offset:
            self._check_leads(epoch)
            await self._progress.wait()
        self._check_leads(epoch)

    def _check_leads(self, epoch: int) -> None:
        if self.quorum.epoch != epoch or self.quorum.role is not Role.LEADER:
            raise LeadershipLostError(f"controller {self.node_id} does not lead epoch {epoch} any more")

    def _write(self, value: int) -> Waits:
        batches = self._written.pop(value)
        first, epoch = batches[0].header.base_offset, batches[0].header.leader_epoch
        if self.quorum.epoch != epoch or self.quorum.role is not Role.LEADER:
            return None
        if first != self.disk.end_offset:
            raise InvariantError(f"node {self.node_id} writes at {first}, and its log ends at {self.disk.end_offset}")
        records = []
        for batch in batches:
            for offset in range(batch.header.base_offset, batch.header.next_offset):
                record = Record(epoch, self._around.new_value())
                self._around.batches[record.value] = batch if offset + 1 == batch.header.next_offset else None
                records.append(record)
        return (yield from self._append(records))

    def _say(self, effect: Effect) -> None:
        super()._say(effect)
        if isinstance(effect, LeaderChanged):
            self._send.send_nowait(effect)
        if isinstance(effect, LeaderChanged | HighWatermarkAdvanced):
            self._progress.set()
            self._progress = trio.Event()
