"""Reads the inputs of a migration's status from the metadata log, the quorum, ZooKeeper and its brokers."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Final

import trio
from msgspec.structs import replace

from pykraft.client.metadata_log import FetchError, LogReader, fetch
from pykraft.client.quorum import NodeRequestError, QuorumFacts, connected_to_leader, describe_controllers
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import ZkMigrationState
from pykraft.log.batch import BatchHeader, iter_headers, whole_batches
from pykraft.log.errors import LogError
from pykraft.migration.refused_logs import EpochStart
from pykraft.migration.zk_contents import PlainPasswords
from pykraft.migration_tools.directory_history import DirectoryHistory
from pykraft.migration_tools.leader_history import LeaderHistory
from pykraft.migration_tools.past_registrations import whole_history
from pykraft.migration_tools.status import (
    DUAL_WRITE_LAG_MAX,
    StatusFacts,
    contradicts,
    has_claimed_zookeeper,
    identifying_offsets,
    is_ahead_of_log,
    is_copy_due,
    is_of_another_log,
    is_written_to_zookeeper,
)
from pykraft.migration_tools.zk_survey import ReadStored, stored_metadata, zookeeper_facts
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.security.client import ClientSecurity
from pykraft.server.migration.jobs import check_copy
from pykraft.zookeeper.errors import RequestFailedError
from pykraft.zookeeper.port import ZooKeeperPort
from pykraft.zookeeper.znodes import ZnodeError

CONTROLLER_TIMEOUT_S: Final = 60.0
"""The limit for all reads from one controller, including its log."""
BROKER_TIMEOUT_S: Final = 5.0
READ_AGAIN_AFTER_S: Final = 0.5
"""The time that a controller gets to claim ZooKeeper after its election, or to record a copy in /migration."""


class LeadersLog:
    """The committed metadata log of the quorum at `controllers`, each HOST:PORT. Later reads fetch only new records."""

    def __init__(self, controllers: Sequence[str], security: ClientSecurity | None = None) -> None:
        self._controllers, self._security = controllers, security
        self._reader: LogReader | None = None
        self._for_zookeeper: list[int] = []
        self.directories = DirectoryHistory()
        self.leaders = LeaderHistory()
        self.epoch_starts: list[EpochStart] = []
        self._accepted_id: tuple[str, int] | None = None
        """A cluster id, and the epoch whose leader has accepted it."""
        self._before_snapshot: dict[int, EpochStart | None] = {}
        """The records that were fetched by their offsets; None for one that the leader has deleted."""

    async def read(self) -> tuple[QuorumFacts, MetadataImage]:
        """Return the quorum's state and the committed image, which later reads update. Raises NodeRequestError."""
        reader, self._reader = self._reader, None  # After an error, start over: the quorum may have been replaced.
        async with connected_to_leader(self._controllers, CONTROLLER_TIMEOUT_S, self._security) as (node, quorum):
            if reader is None or quorum.high_watermark < reader.next_offset:
                self._for_zookeeper.clear()
                self.directories = DirectoryHistory()
                self.leaders = LeaderHistory()
                self._accepted_id = None
                reader = LogReader(self._remember)
            image = await reader.read(node, quorum)
        self._reader = reader
        self.leaders.epoch_start_offset = reader.epoch_start_offset
        epoch_starts = [_first_record(header) for header in reader.first_batches]
        if not epoch_starts or epoch_starts != self.epoch_starts:
            self._before_snapshot.clear()  # This may be another log.
        self.epoch_starts = epoch_starts
        return quorum, image

    async def image(self) -> MetadataImage:
        """Return the committed image, as `read` does. Raises NodeRequestError."""
        return (await self.read())[1]

    async def before_snapshot(self, offsets: Collection[int], image: MetadataImage) -> list[EpochStart]:
        """Return the records at those `offsets` that a snapshot has hidden from `read`. Raises NodeRequestError.

        The result is in order, and begins after the last of these offsets that the leader has deleted.
        """
        first_read = self.epoch_starts[0].offset if self.epoch_starts else image.offset + 1
        found: list[EpochStart] = []
        for offset in sorted((each for each in offsets if 0 < each < first_read), reverse=True):
            if offset not in self._before_snapshot:
                self._before_snapshot[offset] = await self._record_at(offset, image.epoch)
            if (record := self._before_snapshot[offset]) is None:
                break
            found.insert(0, record)
        return found

    async def _record_at(self, offset: int, newest_epoch: int) -> EpochStart | None:
        """A Fetch that names the newest epoch gets a snapshot only for deleted records, or from the log's start."""
        async with connected_to_leader(self._controllers, CONTROLLER_TIMEOUT_S, self._security) as (node, now):
            try:
                partition = await fetch(node, now.leader_epoch, offset, newest_epoch, 0)
                headers = iter_headers(whole_batches(partition.records or b""))
                return next((_first_record(header) for _, header in headers), None)
            except (FetchError, LogError) as error:
                raise NodeRequestError(f"the metadata log of {node.address} cannot be read: {error}") from error

    async def other_cluster_id(self, cluster_id: str, quorum: QuorumFacts) -> str | None:
        """Return None if the quorum has this cluster id, and otherwise its own. Raises NodeRequestError.

        Every release checks the id of a Fetch first. The result is empty if the controllers do not describe their
        cluster, as before 3.7.
        """
        if self._accepted_id == (cluster_id, quorum.leader_epoch):
            return None
        async with connected_to_leader(self._controllers, CONTROLLER_TIMEOUT_S, self._security) as (node, now):
            try:
                await fetch(node, now.leader_epoch, now.high_watermark, now.leader_epoch, 0, cluster_id)
            except FetchError as error:
                if error.error_code == ErrorCode.INCONSISTENT_CLUSTER_ID:
                    described = await describe_controllers(node)
                    return "" if described is None or described.error_code else described.cluster_id
        self._accepted_id = cluster_id, quorum.leader_epoch
        return None

    async def read_history(self, image: MetadataImage) -> None:
        """Complete `directories` up to the last image, if a snapshot has hidden records. Raises NodeRequestError."""
        if self.directories.has_unread_past and self.directories.unknown(image):
            whole = await whole_history(self._controllers, self._security, image.offset + 1) or self.directories
            whole.supersede(self.directories)
            self.directories = whole

    def _remember(self, record: Message, offset: int) -> None:
        self.directories.add(record, offset)
        self.leaders.add(record, offset)
        if is_written_to_zookeeper(record):
            self._for_zookeeper.append(offset)

    def unwritten(self, written_to: int) -> int:
        """Count the records after this offset that ZooKeeper must receive. The offset must never decrease."""
        self._for_zookeeper = [offset for offset in self._for_zookeeper if offset > written_to]
        return len(self._for_zookeeper)


def _first_record(batch: BatchHeader) -> EpochStart:
    return EpochStart(batch.leader_epoch, batch.base_offset, batch.max_timestamp_ms)


async def status_facts(
    log: LeadersLog,
    port: ZooKeeperPort | None,
    *,
    expected: frozenset[int] = frozenset(),
    lag_max: int = DUAL_WRITE_LAG_MAX,
    with_history: bool = False,
    read_stored: ReadStored = stored_metadata,
) -> StatusFacts:
    """Read the state of the quorum from `log`, and the state of ZooKeeper if there is a `port`.

    `expected` and `lag_max` are copied to the result. Only `with_history` are the records before the newest snapshot
    searched for formatted directories. Raises NodeRequestError, ZnodeError, ZooKeeperError.
    """

    async def read() -> StatusFacts:
        return replace(
            await _read_once(log, port, read_stored, with_history=with_history), expected=expected, lag_max=lag_max
        )

    facts = await read()
    if facts.zookeeper is None:
        return facts
    is_failing_over = facts.image.zk_migration_state is ZkMigrationState.MIGRATION and not has_claimed_zookeeper(facts)
    if is_failing_over or facts.is_log_behind or contradicts(facts.image, facts.zookeeper):
        await trio.sleep(READ_AGAIN_AFTER_S)  # The migration may have gone on meanwhile.
        facts = await read()
    return facts


async def with_copy_checked(facts: StatusFacts, port: ZooKeeperPort) -> StatusFacts:
    """Add the znode on which the copy fails, if the copy is due. That reads all metadata. Raises ZooKeeperError."""
    if is_copy_due(facts):
        try:
            with suppress(RequestFailedError):  # The controller may have other rights.
                await check_copy(port, PlainPasswords())
        except ZnodeError as error:
            return replace(facts, copy_failure=str(error))
    return facts


async def _read_once(
    log: LeadersLog, port: ZooKeeperPort | None, read_stored: ReadStored, *, with_history: bool
) -> StatusFacts:
    quorum, image = await log.read()
    zookeeper, other_cluster_id, is_log_behind = None, None, False
    before_snapshot: list[EpochStart] = []
    if port is not None:
        before_copy = image.zk_migration_state is ZkMigrationState.PRE_MIGRATION
        zookeeper = await zookeeper_facts(
            port, before_copy=before_copy, ask_timeout_s=BROKER_TIMEOUT_S, read_stored=read_stored
        )
    # ZooKeeper was written while the log was read: what counts is the offset that it has afterwards.
    stored = None if zookeeper is None else zookeeper.migration
    unwritten = log.unwritten(-1 if stored is None else stored.kraft_metadata_offset)
    if zookeeper is not None and image.zk_migration_state is not ZkMigrationState.POST_MIGRATION:
        if zookeeper.cluster_id is not None:
            other_cluster_id = await log.other_cluster_id(zookeeper.cluster_id, quorum)
        if is_ahead_of_log(zookeeper, image, quorum.leader_id, quorum.leader_epoch):
            quorum, image = await log.read()
            is_log_behind = is_ahead_of_log(zookeeper, image, quorum.leader_id, quorum.leader_epoch)
        is_log_behind |= is_of_another_log(zookeeper, image, log.epoch_starts)
        before_snapshot = await log.before_snapshot(identifying_offsets(zookeeper), image)
    if with_history:
        await log.read_history(image)
    return StatusFacts(
        image=image,
        leader_id=quorum.leader_id,
        voters={voter: max(0, quorum.high_watermark - end) for voter, end in quorum.voters.items()},
        zookeeper=zookeeper,
        unwritten=unwritten,
        formatted=log.directories.formatted(image),
        maybe_formatted=log.directories.unknown(image),
        leader_epoch=quorum.leader_epoch,
        observers=frozenset(quorum.observers),
        history=log.leaders,
        other_cluster_id=other_cluster_id,
        is_log_behind=is_log_behind,
        epoch_starts=log.epoch_starts,
        before_snapshot=before_snapshot,
    )
