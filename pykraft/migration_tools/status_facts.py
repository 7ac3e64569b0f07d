"""Reads the inputs of a migration's status from the metadata log, the quorum, ZooKeeper and its brokers."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import trio

from pykraft.client.metadata_log import LogReader
from pykraft.client.quorum import QuorumFacts, connected_to_leader
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import ZkMigrationState
from pykraft.migration_tools.directory_history import DirectoryHistory
from pykraft.migration_tools.leader_history import LeaderHistory
from pykraft.migration_tools.past_registrations import whole_history
from pykraft.migration_tools.status import (
    DUAL_WRITE_LAG_MAX,
    StatusFacts,
    ZooKeeperFacts,
    contradicts,
    is_written_to_zookeeper,
)
from pykraft.migration_tools.zk_survey import zookeeper_facts
from pykraft.protocol.message import Message
from pykraft.security.client import ClientSecurity
from pykraft.zookeeper.port import ZooKeeperPort

CONTROLLER_TIMEOUT_S: Final = 60.0
"""The limit for all reads from one controller, including its log."""
BROKER_TIMEOUT_S: Final = 5.0
READ_AGAIN_AFTER_S: Final = 0.5
"""The time that a controller gets to record in /migration a copy that it has just committed."""


class LeadersLog:
    """The committed metadata log of the quorum at `controllers`, each HOST:PORT. Later reads fetch only new records."""

    def __init__(self, controllers: Sequence[str], security: ClientSecurity | None = None) -> None:
        self._controllers, self._security = controllers, security
        self._reader: LogReader | None = None
        self._for_zookeeper: list[int] = []
        self.directories = DirectoryHistory()
        self.leaders = LeaderHistory()

    async def read(self) -> tuple[QuorumFacts, MetadataImage]:
        """Return the quorum's state and the committed image, which later reads update. Raises NodeRequestError."""
        reader, self._reader = self._reader, None  # After an error, start over: the quorum may have been replaced.
        async with connected_to_leader(self._controllers, CONTROLLER_TIMEOUT_S, self._security) as (node, quorum):
            if reader is None or quorum.high_watermark < reader.next_offset:
                self._for_zookeeper.clear()
                self.directories = DirectoryHistory()
                self.leaders = LeaderHistory()
                reader = LogReader(self._remember)
            image = await reader.read(node, quorum)
        self._reader = reader
        self.leaders.epoch_start_offset = reader.epoch_start_offset
        return quorum, image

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


async def leaders_image(controllers: Sequence[str], security: ClientSecurity | None = None) -> MetadataImage:
    """Read the committed image from the leader among `controllers`, each HOST:PORT. Raises NodeRequestError."""
    return (await LeadersLog(controllers, security).read())[1]


async def status_facts(
    log: LeadersLog,
    port: ZooKeeperPort | None,
    *,
    expected: frozenset[int] = frozenset(),
    lag_max: int = DUAL_WRITE_LAG_MAX,
    with_history: bool = False,
) -> StatusFacts:
    """Read the state of the quorum from `log`, and the state of ZooKeeper if there is a `port`.

    `expected` and `lag_max` are copied to the result. Only `with_history` are the records before the newest snapshot
    searched for formatted directories. Raises NodeRequestError, ZnodeError, ZooKeeperError.
    """

    async def read_both() -> tuple[QuorumFacts, MetadataImage, ZooKeeperFacts | None]:
        quorum, image = await log.read()
        if with_history:
            await log.read_history(image)
        if port is None:
            return quorum, image, None
        before_copy = image.zk_migration_state is ZkMigrationState.PRE_MIGRATION
        return quorum, image, await zookeeper_facts(port, before_copy=before_copy, ask_timeout_s=BROKER_TIMEOUT_S)

    quorum, image, facts = await read_both()
    if facts is not None and contradicts(image, facts):  # The migration may have gone on between the two reads.
        await trio.sleep(READ_AGAIN_AFTER_S)
        quorum, image, facts = await read_both()
    # ZooKeeper was written while the log was read: what counts is the offset that it has afterwards.
    stored = -1 if facts is None or facts.migration is None else facts.migration.kraft_metadata_offset
    return StatusFacts(
        image=image,
        leader_id=quorum.leader_id,
        voters={voter: max(0, quorum.high_watermark - end) for voter, end in quorum.voters.items()},
        zookeeper=facts,
        expected=expected,
        unwritten=log.unwritten(stored),
        lag_max=lag_max,
        formatted=log.directories.formatted(image),
        maybe_formatted=log.directories.unknown(image),
        leader_epoch=quorum.leader_epoch,
        observers=frozenset(quorum.observers),
        history=log.leaders,
    )
