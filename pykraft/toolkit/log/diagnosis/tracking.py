"""Feeds a replay to a HealthTracker, beginning with the records before a trimmed log's oldest snapshot."""

from collections.abc import Iterable

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.partition_tallies import PartitionKey
from pykraft.core.raft.voter_set import VoterSet
from pykraft.toolkit.log.diagnosis.health import HealthTracker
from pykraft.toolkit.log.diagnosis.partition_health import Loss
from pykraft.toolkit.log.errors import warn_once
from pykraft.toolkit.log.files.reader import Progress, StoredLog
from pykraft.toolkit.log.timeline.early.stretches import stretches_before
from pykraft.toolkit.log.timeline.playback import Entry, Watch
from pykraft.toolkit.log.timeline.points import Window


class Tracking:
    """Tracks the health of a cluster through one log. Events count from the first change inside `window` on."""

    def __init__(self, window: Window, static_min_isr: int = 1) -> None:
        self._window, self._static_min_isr = window, static_min_isr
        self._is_inside = False

    def begin(
        self,
        log: StoredLog,
        image: MetadataImage,
        voters: VoterSet | None,
        progress: Progress | None,
        watch: Watch | None = None,
    ) -> HealthTracker:
        """Return a tracker for a replay's first image, with the events of any records before it. Raises OSError.

        Records that damage separates from the image contribute only their elections that may have lost messages. The
        other events depend on states that these records do not show.
        """
        losses: list[dict[PartitionKey, Loss]] = [{}, {}]
        unread = None
        if log.size and log.start_offset <= image.offset and not log.has_records_up_to(image.offset):
            unread = range(log.start_offset, image.offset + 1)
        for stretch in stretches_before(log, image, progress):
            health = HealthTracker(stretch.image, None, self._static_min_isr)
            health.partitions.unclean, health.partitions.empty_leaders = losses
            health.unread = unread and range(unread.start, stretch.start.offset)
            self.follow(health, stretch.entries(Window(), progress, watch), stretch.image)
            if stretch.image.offset == image.offset and stretch.image.brokers.keys() == image.brokers.keys():
                health.resume(stretch.image, image, voters)
                return health
            unread = range(log.start_offset, image.offset + 1)
            if (last := stretch.image.offset) >= stretch.start.offset:
                warn_once(
                    f"{log.root}: of the events from offset {stretch.start.offset} up to offset {last}, only unclean"
                    " elections and leaders with an empty disk are reported. `pykraft log history` lists the other"
                    " changes"
                )
            losses = [
                {key: loss for key, loss in each.items() if key[0] in image.topics_by_id}
                for each in (health.partitions.unclean, health.partitions.empty_leaders)
            ]
        health = HealthTracker(image, voters, self._static_min_isr)
        health.partitions.unclean, health.partitions.empty_leaders = losses
        health.unread = unread
        return health

    def follow(self, health: HealthTracker, entries: Iterable[Entry], image: MetadataImage) -> None:
        """Pass the changes that are being applied to `image` to the tracker."""
        first, _, first_ms, _ = self._window
        for entry in entries:
            if not self._is_inside:
                marks = [each[:2] for each in entry] if isinstance(entry, list) else [(image.offset, entry.time_ms)]
                inside = next((at for at, each in enumerate(marks) if each[0] >= first and each[1] >= first_ms), None)
                if inside is not None:
                    if isinstance(entry, list):
                        health.add(entry[:inside], image)
                        del entry[:inside]
                    health.forget_events()
                    self._is_inside = True
            health.add(entry, image)
        if not self._is_inside:
            health.forget_events()
