"""Follows the committed metadata log of a quorum, and keeps what a migration's status needs of its history."""

import math
from collections.abc import Collection, Iterator, Sequence
from typing import Final

from pykraft.client.leader_proof import proven_leader
from pykraft.client.metadata_log import FetchError, LogReader, fetch
from pykraft.client.quorum import LeaderSearch, NodeRequestError, QuorumFacts, describe_controllers
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import FEATURE_NAME
from pykraft.core.log.batch import Batch, BatchHeader, iter_batches, whole_batches
from pykraft.core.log.errors import LogError
from pykraft.core.migration.refused_logs import EpochStart
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.message import Message
from pykraft.protocol.record_frame import decode_record
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.security.client import ClientSecurity
from pykraft.toolkit.migration.log_history.directory_history import DirectoryHistory
from pykraft.toolkit.migration.log_history.idle_writes import OffsetWatch
from pykraft.toolkit.migration.log_history.leader_history import LeaderHistory
from pykraft.toolkit.migration.log_history.past_records import whole_history
from pykraft.toolkit.migration.log_history.single_delta import SingleDelta
from pykraft.toolkit.migration.log_history.unwritten import Change, Unwritten, subject_of

CONTROLLER_TIMEOUT_S: Final = 60.0
"""The total timeout for the requests to one controller, including the fetch of its log."""
HIDDEN_RECORDS_MAX: Final = 500_000
"""The maximum number of already snapshotted records to fetch in order to find the changes that ZooKeeper lacks."""
VOTER_SILENCE_S_MAX: Final = 10.0
"""A voter is reported as silent after this long without a Fetch. A healthy voter fetches twice a second."""


class LeadersLog:
    """The committed metadata log of the quorum at `controllers`, each HOST:PORT. Later reads fetch only new records."""

    def __init__(self, controllers: Sequence[str], security: ClientSecurity | None = None) -> None:
        self.search, self.security = LeaderSearch(controllers, security), security
        self._reader: LogReader | None = None
        self.unwritten = Unwritten()
        self.offset_watch = OffsetWatch()
        self.claim_watch = OffsetWatch()
        self.metadata_level_max = 0
        """The highest level of metadata.version that the active controller supports, which tells its release."""
        self.produce_versions: dict[int, int] = {}
        """The highest version of Produce of each broker that was asked for it, which tells that broker's release."""
        self.has_warned_of_closed_znodes = False
        self.silent_voters: dict[int, float] = {}
        """The seconds since the last Fetch of each voter that has not fetched for VOTER_SILENCE_S_MAX."""
        self._quorum: QuorumFacts | None = None
        self.directories = DirectoryHistory()
        self.leaders = LeaderHistory()
        self.delta = SingleDelta()
        self._has_unread_past = False
        """Whether a snapshot was loaded since the last attempt to read the whole log."""
        self.epoch_starts: list[EpochStart] = []
        self._accepted_id: tuple[str, int] | None = None
        """The last (cluster id, leader epoch) for which the leader accepted a Fetch with that cluster id."""
        self._before_snapshot: dict[int, EpochStart | None] = {}
        """A cache of the records fetched from before the snapshot, by offset; None if the leader has deleted one."""

    async def read(self) -> tuple[QuorumFacts, MetadataImage]:
        """Return the quorum's state and the committed image, which later reads update. Raises NodeRequestError."""
        reader, self._reader = self._reader, None  # After an error, start over: the quorum may have been replaced.
        async with self.search.connected(CONTROLLER_TIMEOUT_S) as (node, quorum):
            if reader is None or quorum.high_watermark < reader.next_offset:
                self.unwritten = Unwritten()
                self.directories = DirectoryHistory()
                self.leaders = LeaderHistory()
                self.delta = SingleDelta()
                self._accepted_id = None
                reader = LogReader(lambda record, offset: self._remember(record, offset, reader))
            first_unread = reader.next_offset
            image = await reader.read(node, quorum)
        self._reader, self._quorum = reader, quorum
        self.metadata_level_max = node.feature_levels_max.get(FEATURE_NAME, 0)
        if reader.snapshot_end_offset > first_unread:
            self.unwritten.hide(range(first_unread, reader.snapshot_end_offset))
        self.leaders.epoch_start_offset = reader.epoch_start_offset
        epoch_starts = [_first_record(header) for header in reader.first_batches]
        if not epoch_starts or epoch_starts != self.epoch_starts:
            self._before_snapshot.clear()  # This may be another log.
        self.epoch_starts = epoch_starts
        self.silent_voters = _silent_voters(quorum, epoch_starts[-1].timestamp_ms if epoch_starts else quorum.now_ms)
        return quorum, image

    async def prove_leader(self) -> None:
        """Find a leader that a majority currently follows, and use it for the next reads. Raises NodeRequestError."""
        self.search.last_leader = await proven_leader(self.search.addresses, self.security)

    async def image(self) -> MetadataImage:
        """Return the committed image, as `read` does. Raises NodeRequestError."""
        return (await self.read())[1]

    async def before_snapshot(self, offsets: Collection[int], image: MetadataImage) -> list[EpochStart]:
        """Fetch the leader epoch and timestamp for each of `offsets` that is older than the loaded snapshot.

        The result is in offset order, and omits offsets that the leader has deleted. Raises NodeRequestError.
        """
        first_read = self.epoch_starts[0].offset if self.epoch_starts else image.offset + 1
        found: list[EpochStart] = []
        for offset in sorted((each for each in offsets if 0 < each < first_read), reverse=True):
            if offset not in self._before_snapshot:
                batches = await self._batches_at(offset, image.epoch)
                self._before_snapshot[offset] = _first_record(batches[0].header) if batches else None
            if (record := self._before_snapshot[offset]) is None:
                break
            found.insert(0, record)
        return found

    async def is_end_of_copy(self, offset: int, image: MetadataImage) -> bool:
        """Return whether the record at `offset` ends the initial copy from ZooKeeper. Raises NodeRequestError."""
        if offset > self.leaders.copy_offset + 1:  # Only the end of the transaction follows the new migration state.
            return False
        batches = await self._batches_at(offset, image.epoch)  # After a snapshot, `copy_offset` is only an upper limit.
        records = dict(_records_in(batches[0])) if batches else {}
        return isinstance(records.get(offset), ZkMigrationStateRecord | EndTransactionRecord)

    async def _batches_at(self, offset: int, newest_epoch: int) -> list[Batch]:
        """Fetch the batches at `offset` from the leader. Raises NodeRequestError.

        Returns an empty list if the leader responds with a snapshot id instead. Since the request carries the newest
        epoch, that happens only for deleted records and for the start of the log.
        """
        async with self.search.connected(CONTROLLER_TIMEOUT_S) as (node, now):
            try:
                partition = await fetch(node, now.leader_epoch, offset, newest_epoch, 0)
                return list(iter_batches(whole_batches(partition.records or b"")))
            except (FetchError, LogError) as error:
                raise NodeRequestError(f"the metadata log of {node.address} cannot be read: {error}") from error

    async def other_cluster_id(self, cluster_id: str, quorum: QuorumFacts) -> str | None:
        """Return the quorum's cluster id if it differs from `cluster_id`, otherwise None. Raises NodeRequestError.

        The test is a Fetch, whose cluster id every release checks first. The result is empty if the controllers do not
        report their id, as before Kafka 3.7.
        """
        if self._accepted_id == (cluster_id, quorum.leader_epoch):
            return None
        async with self.search.connected(CONTROLLER_TIMEOUT_S) as (node, now):
            try:
                await fetch(node, now.leader_epoch, now.high_watermark, now.leader_epoch, 0, cluster_id)
            except FetchError as error:
                if error.error_code == ErrorCode.INCONSISTENT_CLUSTER_ID:
                    described = await describe_controllers(node)
                    return "" if described is None or described.error_code else described.cluster_id
        self._accepted_id = cluster_id, quorum.leader_epoch
        return None

    async def read_history(self, image: MetadataImage) -> None:
        """Read the log before the snapshot if it may show how brokers' log directories were created.

        Updates `directories`. Raises NodeRequestError.
        """
        if self.directories.has_unread_past and self.directories.unknown(image):
            await self._read_past(image)

    @property
    def hides_deletions(self) -> bool:
        """Whether a snapshot has replaced records since the copy that the leader may still have."""
        return self._has_unread_past and self.delta.lacks_records

    async def read_deletions(self) -> MetadataImage:
        """Return the committed image, and bring `delta` up to it with all records that the leader has.

        The records before the snapshot are fetched only once. Raises NodeRequestError.
        """
        image = await self.image()
        if self.hides_deletions:
            await self._read_past(image)
        return image

    async def _read_past(self, image: MetadataImage) -> None:
        whole = await whole_history(self.search, self.security, image.offset + 1)
        directories = self.directories if whole is None else whole.directories
        directories.supersede(self.directories)
        self.directories, self._has_unread_past = directories, False
        if whole is None:
            return
        followed_from = 0 if self.delta.snapshot_offset is None else self.delta.snapshot_offset + 1
        if whole.first_offset <= followed_from:
            self.delta = whole.delta
        else:
            # Only `delta` has seen the records that are trimmed now, and only the search has seen the later snapshot.
            for topic, keys in whole.delta.stale_configs.items():
                self.delta.stale_configs.setdefault(topic, set()).update(keys)

    async def read_hidden_changes(self, image: MetadataImage) -> None:
        """Fetch the changes that ZooKeeper still lacks and that were only seen as part of a snapshot.

        Does nothing if they are too many or the leader has deleted them. Raises NodeRequestError.
        """
        hidden, changes = self.unwritten.hidden, list[Change]()
        if not 0 < len(hidden) <= HIDDEN_RECORDS_MAX:
            return
        offset = hidden.start
        while offset < hidden.stop:
            if not (batches := await self._batches_at(offset, image.epoch)):
                return
            changes += (each for batch in batches for each in _changes_in(batch) if offset <= each.offset < hidden.stop)
            offset = batches[-1].header.next_offset
        self.unwritten.reveal(changes)

    def oldest_change_age_s(self) -> float:
        """Return how long the oldest change has been waiting to be written to ZooKeeper, by the leader's clock.

        Only the active controller's epoch counts. Returns infinity if the start time is unknown because of a snapshot.
        """
        if self.unwritten.hidden or self._quorum is None:
            return math.inf
        if not self.unwritten.changes:
            return 0.0
        _, epoch, since_ms, _ = self.unwritten.changes[0]
        if epoch != self._quorum.leader_epoch:
            if len(self.epoch_starts) <= 1:
                return math.inf
            since_ms = self.epoch_starts[-1].timestamp_ms
        return (self._quorum.now_ms - since_ms) / 1000

    def _remember(self, record: Message, offset: int, reader: LogReader | None) -> None:
        self.directories.add(record, offset)
        self.leaders.add(record, offset)
        is_of_snapshot = reader is not None and reader.batch is None
        if is_of_snapshot and offset != self.delta.snapshot_offset:
            self.delta, self._has_unread_past = SingleDelta(offset), True
        # The search of the past can have begun at a snapshot that is ahead of the reader.
        is_covered = self.delta.snapshot_offset is not None and offset <= self.delta.snapshot_offset
        if is_of_snapshot or not is_covered:
            self.delta.add(record, offset)
        if reader is not None and reader.batch is not None and (change := _change(record, offset, reader.batch)):
            self.unwritten.changes.append(change)


def _change(record: Message, offset: int, batch: BatchHeader) -> Change | None:
    subject = subject_of(record)
    return None if subject is None else Change(offset, batch.leader_epoch, batch.max_timestamp_ms, subject)


def _changes_in(batch: Batch) -> Iterator[Change]:
    """Return the records of a batch that change something in ZooKeeper. Raises NodeRequestError."""
    return filter(None, (_change(record, offset, batch.header) for offset, record in _records_in(batch)))


def _records_in(batch: Batch) -> Iterator[tuple[int, Message]]:
    """Yield the metadata records of a batch with their offsets. Raises NodeRequestError."""
    for offset, value in enumerate(() if batch.header.is_control else batch.values, batch.header.base_offset):
        try:
            yield offset, decode_record(value).message
        except ProtocolError as error:
            raise NodeRequestError(f"offset {offset} of the metadata log cannot be read: {error}") from error


def _silent_voters(quorum: QuorumFacts, leads_since_ms: int) -> dict[int, float]:
    silences_s = {
        voter: (quorum.now_ms - (leads_since_ms if fetch_ms < 0 else fetch_ms)) / 1000
        for voter, fetch_ms in quorum.last_fetch_ms.items()
        if voter != quorum.leader_id
    }
    return {voter: silence_s for voter, silence_s in silences_s.items() if silence_s > VOTER_SILENCE_S_MAX}


def _first_record(batch: BatchHeader) -> EpochStart:
    return EpochStart(batch.leader_epoch, batch.base_offset, batch.max_timestamp_ms)
