"""Detects that dual write has stopped while the cluster is idle. Pure.

From 3.5 on, Kafka's controller stores its offset in /migration after every record, including the NoOpRecords of an idle
log. If the response to one such write is lost, the controller never learns the znode's new version, and all its later
writes fail. With such a controller, a /migration offset that stays behind a growing log indicates a fault.

Until such a controller has ended its sync, /migration keeps the offset of the copy or of an earlier leader. That is no
fault, but the controller sends nothing to the brokers yet, so dual write does not count as working either.

Kafka 3.4 makes no idle writes. Neither does pykraft's controller, because they would trigger a test's ZooKeeper
interception rules.

pykraft's controller is recognised by the order of the keys in /migration, which needs no additional request or znode.
Every release of pykraft uses the same order, with and without `like_kafka`, whereas Kafka uses the order of a Scala
hash map.

Source: KRaftMigrationDriver.java, ZkData.scala (3.9).
"""

import re
from typing import Final

from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.core.migration.states import EMPTY

IDLE_WRITES_SINCE: Final = MetadataVersion.IBP_3_5_IV0
"""Kafka controllers that support this metadata.version update /migration even while the cluster is idle."""
RECORDS_IN_FLIGHT_MAX: Final = 2
"""The number of records by which /migration may trail the log before a stall of dual write is suspected."""

_KEY: Final = re.compile(rb'"(\w+)"\s*:')


def is_written_by_pykraft(migration_data: bytes | None) -> bool:
    """Return whether the data of /migration has its keys in the order in which pykraft's controller writes them."""
    return _KEY.findall(migration_data or b"") == _KEY.findall(EMPTY.encode())


class OffsetWatch:
    """Measures how long the offset in /migration has been stuck while an update was due."""

    def __init__(self) -> None:
        self._offset: int | None = None
        self._since_s = 0.0

    def observe(self, overdue_offset: int | None, now_s: float) -> float | None:
        """Return for how many seconds /migration has been stuck at `overdue_offset`.

        Pass None if no update of /migration is due. That resets the timer and returns None.
        """
        if overdue_offset != self._offset:
            self._offset, self._since_s = overdue_offset, now_s
        return None if overdue_offset is None else now_s - self._since_s
