"""Infers from the brokers' registrations which log directories `kafka-storage format` has prepared. Pure.

A ZooKeeper-mode broker formats a new directory itself, and a KRaft broker does not start with an unformatted one. So a
directory whose id first appears in a KRaft registration was formatted by the tool. Registrations include directory ids
from metadata.version 3.7-IV2 on.
"""

from collections.abc import Iterator

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.message import Message
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.uuids import Uuid, uuid_to_text


class DirectoryHistory:
    """Tracks which log directories `kafka-storage format` has created, from the registrations in a metadata log."""

    def __init__(self) -> None:
        self._is_formatted: dict[Uuid, bool | None] = {}
        """By directory id: whether `kafka-storage format` created the directory, or None if the log
        does not show it.
        """
        self._without_ids: set[int] = set()
        self._may_have_run_in_kraft_mode: set[int] = set()
        self._offset = -1
        self.has_unread_past = False
        """Whether registrations came from a snapshot, in which case the log before it may hold earlier ones."""

    def add(self, record: Message, offset: int) -> None:
        """Track the directories in a broker registration record. A repeated offset marks a record from a snapshot."""
        is_snapshot, self._offset = offset == self._offset, offset
        if not isinstance(record, RegisterBrokerRecord):
            return
        is_kraft = not record.is_migrating_zk_broker
        self.has_unread_past |= is_snapshot
        # A broker with a formatted directory also starts in migration mode, so no mode in a snapshot proves anything.
        is_unknown = is_snapshot or (is_kraft and record.broker_id in self._without_ids)
        for directory in record.log_dirs:
            self._is_formatted.setdefault(directory, None if is_unknown else is_kraft)
        (self._without_ids.discard if record.log_dirs else self._without_ids.add)(record.broker_id)
        if is_kraft or is_snapshot:
            self._may_have_run_in_kraft_mode.add(record.broker_id)

    def supersede(self, partial: DirectoryHistory) -> None:
        """Mark this history as complete, and fill its gaps from `partial`, a history that was read earlier.

        `partial` may know how a directory was created from records that the leader has since deleted.
        """
        self.has_unread_past = False
        for directory, is_formatted in partial._is_formatted.items():
            if self._is_formatted.get(directory) is None:
                self._is_formatted[directory] = is_formatted

    def formatted(self, image: MetadataImage) -> dict[int, list[str]]:
        """Return the ids of the log directories that `kafka-storage format` created, for each broker that has any."""
        return {broker_id: found for broker_id in image.brokers if (found := [*self._with(image, broker_id, True)])}

    def unknown(self, image: MetadataImage) -> list[int]:
        """Return the brokers for which the log does not show whether `kafka-storage format` made their directories."""
        return [
            broker_id
            for broker_id in self._may_have_run_in_kraft_mode.intersection(image.brokers)
            if broker_id in self._without_ids or any(self._with(image, broker_id, None))
        ]

    def _with(self, image: MetadataImage, broker_id: int, is_formatted: bool | None) -> Iterator[str]:
        for directory in image.brokers[broker_id].directories:
            if self._is_formatted.get(directory) is is_formatted:
                yield uuid_to_text(directory)
