"""Decides how long a change that makes a broker read ZooKeeper is withheld from the ZooKeeper-mode brokers. Pure.

A ZooKeeper-mode broker reads a topic's config from ZooKeeper when it creates a log. If the config is not there yet, the
log gets the wrong one. If ZooKeeper does not respond, the broker blocks, and applies no further request. A new
transaction coordinator reads its topic's partition count there, and serves no producer until then.
`tests/with_kafka/kafka/test_broker_reads.py` measures these reads on real brokers.

So a change is held if it adds a topic, a partition or a replica, or if it replaces a working transaction coordinator. A
dead or stopping coordinator is replaced at once, because waiting would keep nothing working. A change is held until
both of these are true:

* ZooKeeper has all config changes and deletions that were committed for the affected topic names, up to this change.
* ZooKeeper has responded since the change.

Both conditions hold once the change has been written to ZooKeeper. If that write is slow, for example because of a
fault rule, a response to a read satisfies the second condition. Brokers get changes in order, so a held change also
delays later changes and full metadata updates.
"""

from collections import deque
from typing import Final, NamedTuple

from pykraft.core.image.delta import MetadataDelta, TopicDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import NO_LEADER, PartitionRegistration, ResourceType, TopicImage

HELD_CHANGES_MAX: Final = 10_000
"""The maximum number of separately tracked changes that wait for ZooKeeper. Further ones merge with the last."""
UNWRITTEN_NAMES_MAX: Final = 100_000
"""The maximum number of topics whose pending config writes to ZooKeeper are tracked by name.

Above this limit, every topic is assumed to have a pending write.
"""
_TRANSACTIONS_TOPIC: Final = "__transaction_state"


class _HeldChange(NamedTuple):
    """One or more metadata changes withheld from the brokers, with the end offsets of the first and the last."""

    first_offset: int
    last_offset: int
    config_offset: int
    """The metadata offset that dual write must reach for ZooKeeper to have the configs of this change's topics."""


class HeldChanges:
    """Tracks the metadata changes that are withheld from the brokers until ZooKeeper has caught up.

    An instance covers one leader epoch. All offsets are metadata log offsets.
    """

    def __init__(self) -> None:
        self._held: deque[_HeldChange] = deque()
        self._config_offsets: dict[str, int] = {}
        """For each topic name, the offset of its latest config or deletion that ZooKeeper lacks."""
        self._unnamed_config_offset = -1
        """The offset up to which every topic must be assumed to have a config change that ZooKeeper lacks."""
        self._written_offset = -1
        self._responded_offset = -1

    @property
    def first_offset(self) -> int | None:
        """The offset from which on nothing may be sent to the brokers, or None if no change is held."""
        return self._held[0].first_offset if self._held else None

    @property
    def offset_without_response(self) -> int | None:
        """The offset of the newest change withheld from the brokers, if it still awaits a response from ZooKeeper."""
        if self._held and self._held[-1].last_offset > self._responded_offset:
            return self._held[-1].last_offset
        return None

    @property
    def awaits_write(self) -> bool:
        """Whether a change is withheld from the brokers until its topic config has been written to ZooKeeper."""
        return any(change.config_offset > self._written_offset for change in reversed(self._held))

    def lacks_config(self, topic: str) -> bool:
        """Return whether a config change or a deletion of this topic name awaits its write to ZooKeeper."""
        return self._config_offsets.get(topic, self._unnamed_config_offset) > self._written_offset

    def on_change(self, image: MetadataImage, delta: MetadataDelta | None) -> bool:
        """Withhold a change from the brokers if they need ZooKeeper for it. Return whether it must await a write.

        A `delta` of None means that anything may have changed.
        """
        if delta is None:
            self._unnamed_config_offset = config_offset = image.offset
        else:
            self._note_configs(delta, image.offset)
            names = [
                change.name
                for topic_id, change in delta.topics.items()
                if change.removed is None and _needs_zookeeper(change, image.topics_by_id[topic_id])
            ]
            if not names:
                return False
            config_offset = max(self._config_offsets.get(name, self._unnamed_config_offset) for name in names)
        held = _HeldChange(image.offset, image.offset, config_offset)
        if len(self._held) >= HELD_CHANGES_MAX:
            latest = self._held.pop()
            held = _HeldChange(latest.first_offset, image.offset, max(config_offset, latest.config_offset))
        self._held.append(held)
        return config_offset > self._written_offset

    def on_written(self, offset: int) -> None:
        """Treat ZooKeeper as written up to `offset`, and release the changes that waited only for that."""
        self._written_offset = max(self._written_offset, offset)
        self._config_offsets = {name: latest for name, latest in self._config_offsets.items() if latest > offset}
        self._release()

    def on_response(self, offset: int) -> None:
        """Note that ZooKeeper has responded to a request that was sent after `offset` was committed."""
        self._responded_offset = max(self._responded_offset, offset)
        self._release()

    def _note_configs(self, delta: MetadataDelta, offset: int) -> None:
        configured = [resource.name for resource in delta.configs if resource.type == ResourceType.TOPIC]
        deleted = [change.name for change in delta.topics.values() if change.removed is not None]
        self._config_offsets |= dict.fromkeys(configured + deleted, offset)
        if len(self._config_offsets) > UNWRITTEN_NAMES_MAX:
            self._config_offsets, self._unnamed_config_offset = {}, offset

    def _release(self) -> None:
        while self._held:
            oldest = self._held[0]
            if oldest.config_offset > self._written_offset or oldest.last_offset > self._responded_offset:
                return
            self._held.popleft()


def _needs_zookeeper(change: TopicDelta, topic: TopicImage) -> bool:
    """Return whether `change` adds a replica or replaces a working transaction coordinator. `topic` is its result."""
    has_coordinators = topic.name == _TRANSACTIONS_TOPIC
    for number, before in change.partitions.items():
        after = topic.partitions[number]
        if before is None or (after.replicas != before.replicas and not set(after.replicas) <= set(before.replicas)):
            return True
        if has_coordinators and _replaces_working_leader(before, after):
            return True
    return False


def _replaces_working_leader(before: PartitionRegistration, after: PartitionRegistration) -> bool:
    """Return whether a partition gets another leader, while the old one stays in the ISR or loses its replica.

    A dead or stopping leader leaves the ISR and keeps its replica. Its registration is no evidence, because a large
    fencing moves the leaders in slices, before the record that fences the broker.
    """
    is_replaced = before.leader != after.leader and NO_LEADER not in (before.leader, after.leader)
    return is_replaced and (before.leader in after.isr or before.leader not in after.replicas)
