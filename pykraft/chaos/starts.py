"""Detects a consumer that starts reading a partition at the log end, as with auto.offset.reset=latest.

The pattern is an OffsetFetch that finds no committed offset, a ListOffsets for the latest offset, and a Fetch from that
offset. A framework that only queries the watermarks sends the same requests, but also requests the earliest offset.
This module does no IO.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from pykraft.protocol.messages.list_offsets_request import ListOffsetsRequestData
from pykraft.protocol.messages.list_offsets_response import ListOffsetsResponseData
from pykraft.protocol.messages.offset_fetch_request import OffsetFetchRequestData
from pykraft.protocol.messages.offset_fetch_response import OffsetFetchResponseData

_LATEST: Final = -1


@dataclass(slots=True)
class _Search:
    """The progress of a consumer without a committed offset in looking up where to start a partition.

    `listed_s` is the time of its last ListOffsets request.
    """

    group: str
    listed_s: float | None = None
    latest: int | None = None
    has_other_offset: bool = False


class Starts:
    """Tracks clients that have no committed offset for a partition, and are looking up where to start."""

    def __init__(self) -> None:
        self._searches: dict[tuple[str, str, int], _Search] = {}

    @property
    def is_searching(self) -> bool:
        """Whether any consumer has found no committed offset for a partition, and has yet to start fetching it."""
        return bool(self._searches)

    def on_offset_fetch(
        self,
        client: str,
        request: OffsetFetchRequestData,
        response: OffsetFetchResponseData,
        name_of: Callable[[bytes], str],
    ) -> None:
        """Record the partitions for which an OffsetFetch found no committed offset.

        `name_of` maps a topic id to its name.
        """
        for topic in response.topics:
            for old in topic.partitions:
                if not (response.error_code or old.error_code):
                    self._on_offset((client, topic.name, old.partition_index), request.group_id, old.committed_offset)
        for group in response.groups:
            for named in group.topics:
                name = named.name or name_of(named.topic_id)
                for new in named.partitions:
                    if not (group.error_code or new.error_code):
                        self._on_offset((client, name, new.partition_index), group.group_id, new.committed_offset)

    def _on_offset(self, key: tuple[str, str, int], group: str, offset: int) -> None:
        if offset < 0:
            self._searches[key] = _Search(group)
        else:
            self._searches.pop(key, None)

    def on_list_offsets(
        self, client: str, request: ListOffsetsRequestData, response: ListOffsetsResponseData, arrived_s: float
    ) -> None:
        """Record the log end offsets that ListOffsets returned to a client without a committed offset."""
        times = {(topic.name, p.partition_index): p.timestamp for topic in request.topics for p in topic.partitions}
        for topic in response.topics:
            for partition in topic.partitions:
                name = topic.name, partition.partition_index
                if (search := self._searches.get((client, *name))) is not None and not partition.error_code:
                    search.listed_s = arrived_s
                    if times.get(name) == _LATEST:
                        search.latest = next(
                            iter(partition.old_style_offsets), partition.offset
                        )  # Version 0 has a list.
                    else:
                        search.has_other_offset = True

    def on_fetch(
        self, client: str, topic: str, partition: int, offset: int, arrived_s: float, position: int | None = None
    ) -> str | None:
        """Detect a Fetch that starts at the log end because the consumer's group has no committed offset.

        Returns the group id in that case, or else None. `position` is where the client's previous Fetch ended.
        """
        search = self._searches.get((client, topic, partition))
        if search is None or search.listed_s is None or arrived_s < search.listed_s:
            return None
        del self._searches[client, topic, partition]
        may_go_on = search.has_other_offset and offset == position
        return search.group if offset == search.latest and not may_go_on else None
