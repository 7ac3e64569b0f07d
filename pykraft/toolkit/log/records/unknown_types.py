"""Skips and counts records whose type Apache Kafka does not define, such as those of a vendor's distribution."""

from collections import Counter
from pathlib import Path
from typing import Final

from pykraft.core.log.batch import Batch
from pykraft.core.log.no_ops import NO_OP_VALUE
from pykraft.protocol.api_tables import RECORDS
from pykraft.toolkit.log.errors import log
from pykraft.toolkit.log.records.record_text import UnreadableRecordError, frame_of

REMEDY: Final = "--skip-unknown leaves out the record types that Apache Kafka does not define"
TYPES_SHOWN_MAX: Final = 10


class SkippedValue(bytes):
    """An encoded NoOpRecord that replaces a record of unknown type, so that later offsets stay the same."""


SKIPPED: Final = SkippedValue(NO_OP_VALUE)


def unknown_type(value: bytes) -> int | None:
    """Return the type of a well-framed record if Apache Kafka does not define it, otherwise None."""
    try:
        key = frame_of(value)[0]
    except UnreadableRecordError:
        return None
    return None if key in RECORDS else key


class UnknownTypes:
    """Counts the skipped records of one log. A record that is read again is not counted again."""

    def __init__(self) -> None:
        self._counts = Counter[int]()
        self._counted_until: dict[Path, int] = {}

    def without(self, batch: Batch, path: Path) -> Batch:
        """Return a batch of the file `path` with SKIPPED in the place of each record of an unknown type."""
        types = [] if batch.control_types else [unknown_type(value) for value in batch.values]
        if types.count(None) == len(types):
            return batch
        if batch.header.base_offset >= self._counted_until.get(path, 0):
            self._counted_until[path] = batch.header.next_offset
            self._counts.update(key for key in types if key is not None)
        values = [value if key is None else SKIPPED for key, value in zip(types, batch.values, strict=True)]
        return batch._replace(values=values)

    def report(self, path: Path) -> None:
        """Log a warning that counts, by type, the records that were skipped since the previous call."""
        counts, self._counts = self._counts, Counter()
        if counts:
            types = ", ".join(f"{count} of type {key}" for key, count in counts.most_common(TYPES_SHOWN_MAX))
            log.warning("%s: skipped %d record(s) of unknown types: %s", path, counts.total(), types)
