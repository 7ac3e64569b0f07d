"""Tells whether dual write has stopped in a cluster in which nothing changes. Pure.

From 3.5 on, Kafka's controller stores its offset in /migration after every record, including the NoOpRecords of an idle
log. If the response to one such write is lost, it never learns the znode's new version, and all its later writes fail.
So a /migration that stays behind a growing log shows a fault, but only under a controller that writes while it is idle.

Kafka 3.4 does not write then. Nor does a controller during its sync, in which /migration keeps the offset of the copy
or of an earlier leader. pykraft's controller never does, because such writes would fire a test's rules on ZooKeeper.

pykraft's controller is recognised by the order of the keys in /migration, which needs no additional request or znode.
Every release of pykraft has the same order, with and without `like_kafka`, and Kafka has that of a Scala hash map.

Source: KRaftMigrationDriver.java, ZkData.scala (3.9).
"""

from __future__ import annotations

import re
from typing import Final

from pykraft.image.metadata_version import MetadataVersion
from pykraft.migration.states import EMPTY

IDLE_WRITES_SINCE: Final = MetadataVersion.IBP_3_5_IV0
"""Kafka controllers that support this metadata.version update /migration even while the cluster is idle."""
RECORDS_IN_FLIGHT_MAX: Final = 2
"""The number of records by which /migration may trail the log before a stall of dual write is suspected."""

_KEY: Final = re.compile(rb'"(\w+)"\s*:')


def is_written_by_pykraft(migration_data: bytes | None) -> bool:
    """Return whether the data of /migration has its keys in the order in which pykraft's controller writes them."""
    return _KEY.findall(migration_data or b"") == _KEY.findall(EMPTY.encode())


class OffsetWatch:
    """Measures for how long /migration has been seen at one offset although it should have moved."""

    def __init__(self) -> None:
        self._offset: int | None = None
        self._since_s = 0.0

    def observe(self, overdue_offset: int | None, now_s: float) -> float | None:
        """Note the offset in /migration, or None if no write is due. Return the seconds since it was first seen."""
        if overdue_offset != self._offset:
            self._offset, self._since_s = overdue_offset, now_s
        return None if overdue_offset is None else now_s - self._since_s
