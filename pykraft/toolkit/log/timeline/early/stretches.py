"""Replays the records before a snapshot. Damage splits them into stretches, and only causes a warning."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.log.errors import CorruptLogError
from pykraft.toolkit.log.errors import RecordError, warn_once
from pykraft.toolkit.log.files.reader import BatchLocation, Progress, Replay, StoredLog
from pykraft.toolkit.log.files.seek import next_batch
from pykraft.toolkit.log.timeline.early.rewind import Rewind
from pykraft.toolkit.log.timeline.partial_image import PartialImage
from pykraft.toolkit.log.timeline.playback import Entry, RecordPlayer, Watch
from pykraft.toolkit.log.timeline.points import Window

STRETCHES_MAX: Final = 20


@dataclass(slots=True)
class Stretch:
    """The consecutive readable records from `start` to offset `last`, and the `image` that they are applied to."""

    log: StoredLog
    start: BatchLocation
    last: int
    image: PartialImage

    def entries(self, window: Window, progress: Progress | None, watch: Watch | None = None) -> Iterator[Entry]:
        """Replay the records up to the end of `window`, and yield their changes. Raises OSError."""
        player, last = RecordPlayer(Replay(self.image)), min(self.last, window.last)
        if self.start.offset > last:
            return
        batches = Window(last=last, last_ms=window.last_ms).batches(self.log, progress, self.start, joined=True)
        try:
            for logged in batches if watch is None else watch(batches, self.image):
                yield from player.play(logged, last)
        except (CorruptLogError, RecordError) as damage:
            _warn_of_damage(damage, last)


def stretches_before(log: StoredLog, snapshot: MetadataImage, progress: Progress | None) -> Iterator[Stretch]:
    """Yield the readable stretches of the records before a snapshot: one, unless they are damaged. Raises OSError."""
    if not log.has_records_up_to(snapshot.offset):
        return
    start: BatchLocation | None = BatchLocation(log.segments[0], 0, log.start_offset)
    count = 0
    while start is not None:
        stretch, damage = _stretch_at(start, log, snapshot, progress)
        yield stretch
        if damage is None:
            return
        count += 1
        start = _after(damage, log, snapshot.offset) if count < STRETCHES_MAX else None
        _warn_of_damage(damage, snapshot.offset if start is None else start.offset - 1)


def _stretch_at(
    start: BatchLocation, log: StoredLog, snapshot: MetadataImage, progress: Progress | None
) -> tuple[Stretch, CorruptLogError | RecordError | None]:
    """Read from `start` to the snapshot or to the next damage, and return that stretch and the damage."""
    rewind, last, damage = Rewind(), snapshot.offset, None
    try:
        for logged in Window(last=last).batches(log, progress, start, joined=True):
            rewind.add(logged, last)
    except (CorruptLogError, RecordError) as error:
        last, damage = error.offset - 1, error
    return Stretch(log, start, last, rewind.image(snapshot, start.offset - 1, is_adjacent=damage is None)), damage


def _after(damage: CorruptLogError | RecordError, log: StoredLog, last: int) -> BatchLocation | None:
    """Return the first intact batch after the damage, or None if none begins by offset `last`."""
    for path in log.segments[log.segments.index(damage.path) :]:
        found = next_batch(path, damage.position if path == damage.path else 0, range(damage.offset + 1, last + 1))
        if found is not None:
            position, header = found
            return BatchLocation(path, position, header.base_offset)
    return None


def _warn_of_damage(damage: CorruptLogError | RecordError, last: int) -> None:
    warn_once(
        f"the events at offsets {damage.offset} to {last} are left out: {damage.path}, byte {damage.position}:"
        f" {damage.reason}"
    )
