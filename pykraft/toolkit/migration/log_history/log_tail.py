"""Follows the end of the metadata log, so that its last records are known after the controllers have stopped.

One Fetch always waits at the leader, which responds as soon as it has appended a record. That is before the record is
committed, and so before a client is told of it. Records beyond the high watermark therefore count too: the news of
their commit may never arrive. A record is missed only if the leader appends it, commits it and stops between two
Fetch requests.
"""

from collections.abc import Sequence
from typing import Final

import trio

from pykraft.client.metadata_log import LogReader, UnusableLogError
from pykraft.client.quorum import LeaderSearch, NodeRequestError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.message import Message
from pykraft.security.client import ClientSecurity
from pykraft.toolkit.migration.log_history.changed_entities import ChangedEntities
from pykraft.toolkit.migration.log_history.leaders_log import CONTROLLER_TIMEOUT_S

RECONNECT_PAUSE_S: Final = 0.1


class LogTail:
    """The metadata of the quorum at `controllers` up to the end of its log. Changes are tracked after `from_offset`."""

    def __init__(self, controllers: Sequence[str], security: ClientSecurity | None, from_offset: int) -> None:
        self._search, self._from_offset = LeaderSearch(controllers, security), from_offset
        self._fetched = trio.Event()
        self._problem = ""
        """Why no Fetch is waiting at the leader, after an error."""
        self._start_over()

    def _start_over(self) -> None:
        self._reader = LogReader(self._remember)
        self._has_caught_up = False
        self.changes = ChangedEntities()

    @property
    def image(self) -> MetadataImage:
        """The metadata after the last record that was read. It changes while `follow` runs."""
        return self._reader.image

    def has_all_changes_after(self, offset: int) -> bool:
        """Whether the log was read to its end, and no snapshot has hidden a record after `offset` from `changes`."""
        return self._has_caught_up and self._reader.snapshot_end_offset <= offset + 1

    async def follow(self) -> None:
        """Fetch from whichever controller leads, until cancelled."""
        while True:
            try:
                async with self._search.connected(CONTROLLER_TIMEOUT_S) as (node, quorum):
                    self._problem = ""
                    while True:
                        self._has_caught_up |= 0 <= quorum.high_watermark <= self._reader.next_offset
                        self._fetched.set()
                        self._fetched = trio.Event()
                        node.extend_deadline(CONTROLLER_TIMEOUT_S)
                        await self._reader.read_uncommitted(node, quorum.leader_epoch)
                        self.image.take_delta()  # The content of a snapshot is no change.
                        self._has_caught_up |= quorum.high_watermark < 0 and self.image.epoch == quorum.leader_epoch
            except NodeRequestError as error:
                self._problem = str(error)
                if isinstance(error, UnusableLogError):
                    self._start_over()
            await trio.sleep(RECONNECT_PAUSE_S)

    async def wait_for(self, offset: int) -> None:
        """Wait until the record at `offset` is read and the leader is being followed. Raises NodeRequestError."""
        while self._problem or not self._has_caught_up or self._reader.next_offset <= offset:
            with trio.move_on_after(CONTROLLER_TIMEOUT_S) as waited:
                await self._fetched.wait()
            if waited.cancelled_caught:
                raise NodeRequestError(f"the metadata log cannot be followed: {self._problem or 'no leader responds'}")

    def _remember(self, _record: Message, offset: int) -> None:
        is_of_snapshot = self._reader.batch is None
        if not is_of_snapshot and (delta := self.image.take_delta()) is not None and offset > self._from_offset:
            self.changes.add(self.image, delta)
