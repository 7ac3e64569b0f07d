"""Finds the leaders that may have come back with an empty disk, where a trimmed log can neither prove nor refute it.

The proof of `empty-leader` is a registration that lacks a log directory of the previous one. If Kafka has deleted the
previous one, a sign remains: the controller elects no replica in an unknown directory, so the broker must first assign
the replica to its new one. An ordinary restart changes no assignment. The same sign counts if the loss of one of
several directories is proven, but no remaining record shows which replicas it held.
"""

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from pykraft.core.image.fast_forward import PartitionStep
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import (
    DIRECTORY_MIGRATING,
    DIRECTORY_UNASSIGNED,
    NO_LEADER,
    BrokerRegistration,
    PartitionRegistration,
)
from pykraft.core.image.partition_tallies import PartitionKey
from pykraft.toolkit.log.diagnosis.broker_health import SAME_OPERATION_MS, BrokerHealth
from pykraft.toolkit.log.diagnosis.problems import Mark
from pykraft.toolkit.log.timeline.partial_image import UNKNOWN, is_partial

_NO_DIRECTORY: Final = DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED


class _Outage(NamedTuple):
    """A partition that has no leader, or may have none. `suspects` got another directory at `assigned_ms`.

    `began` and `last_leader` are set if the records show the loss of the leader. UNKNOWN stands for any suspect.
    """

    began: Mark | None = None
    last_leader: int = UNKNOWN
    suspects: frozenset[int] = frozenset()
    assigned_ms: int = 0


class UnprovenLeaders:
    """Follows the partitions of a trimmed log. `found` has the leader of each partition that is in doubt."""

    def __init__(self) -> None:
        self.found: dict[PartitionKey, int] = {}
        self._outages: dict[PartitionKey, _Outage] = {}
        self._restarted_leaders: dict[PartitionKey, int] = {}
        """The partitions whose leader may have lost a log directory, if no record shows where their replica was."""
        self._first_registered: set[int] = set()
        self._losses: dict[int, int] = {}
        """The offset of the latest registration with which each broker has provably lost a directory."""

    def forget_events(self) -> None:
        """Forget the elections so far."""
        self.found = {}

    def add_first_registration(self, broker: BrokerRegistration, image: MetadataImage, *, has_lost_disk: bool) -> None:
        """Note the start of a broker whose previous registration is deleted."""
        self._first_registered.add(broker.id)
        self._add_led_partitions(broker.id, image)
        for topic in image.topics_by_id.values():
            for number, state in topic.partitions.items():
                key = topic.id, number
                if has_lost_disk and _may_be_elected(broker.id, state) and not _names_directory(broker.id, state):
                    if state.leader == broker.id:
                        self.found[key] = broker.id
                    else:
                        outage = self._outages.get(key, _Outage())
                        self._outages[key] = outage._replace(suspects=outage.suspects | {broker.id})

    def add_loss(self, broker_id: int, image: MetadataImage, mark: Mark) -> None:
        """Note a registration that lacks a directory of the previous one."""
        self._losses[broker_id] = mark.offset
        self._add_led_partitions(broker_id, image)

    def _add_led_partitions(self, broker_id: int, image: MetadataImage) -> None:
        """Note the partitions that a broker still leads, because it was back before it was fenced."""
        for topic in image.topics_by_id.values():
            for number, state in topic.partitions.items():
                if state.leader == broker_id and _hides_directories(state):
                    self._restarted_leaders[topic.id, number] = broker_id

    def add_steps(
        self, steps: Iterable[PartitionStep], image: MetadataImage, brokers: Mapping[int, BrokerHealth]
    ) -> None:
        """Follow changes of partitions."""
        outages = self._outages
        for offset, time_ms, topic, number, before, after in steps:
            is_assigned = after.directories != before.directories
            if not (is_assigned or outages or after.leader < 0 or before.leader < 0):
                continue
            key = topic.id, number
            if is_assigned and after.replicas == before.replicas:
                self._assign(key, before, after, time_ms, image, brokers)
            elif is_assigned:
                self._reassign(key, before, after, image)
            if after.leader == NO_LEADER != before.leader:
                outages[key] = outages.get(key, _Outage())._replace(
                    began=Mark(offset, time_ms), last_leader=before.leader
                )
            elif after.leader >= 0 and after.leader != before.leader:
                self._elect(key, before, after, time_ms, image, brokers)
            elif after.leader != NO_LEADER and after.isr != before.isr and key in outages:
                # Only a leader changes the ISR, and a replica that has left it returns with all messages.
                outages[key] = outages[key]._replace(suspects=frozenset())

    def _assign(
        self,
        key: PartitionKey,
        before: PartitionRegistration,
        after: PartitionRegistration,
        time_ms: int,
        image: MetadataImage,
        brokers: Mapping[int, BrokerHealth],
    ) -> None:
        if self._restarted_leaders.pop(key, None) == before.leader:
            self.found[key] = before.leader
        if before.leader >= 0:
            return
        outage = self._outages.get(key, _Outage())
        suspects = {
            each
            for each in before.replicas
            if _may_be_elected(each, before) and not self._has_kept_disks(each, outage, brokers)
            if _hides_directories(before) or (_has_moved(each, before, after) and _lacks(each, before, image))
        }
        if suspects:
            self._outages[key] = outage._replace(suspects=outage.suspects | suspects, assigned_ms=time_ms)

    def _reassign(
        self, key: PartitionKey, before: PartitionRegistration, after: PartitionRegistration, image: MetadataImage
    ) -> None:
        """Follow a change of the replicas, which repeats the directories of those that stay."""
        leader = self._restarted_leaders.pop(key, None)
        if leader == before.leader and leader in after.replicas and _lacks(leader, after, image):
            self.found[key] = leader

    def _elect(
        self,
        key: PartitionKey,
        before: PartitionRegistration,
        after: PartitionRegistration,
        time_ms: int,
        image: MetadataImage,
        brokers: Mapping[int, BrokerHealth],
    ) -> None:
        outage, leader = self._outages.pop(key, _Outage()), after.leader
        if before.leader >= 0 or (len(after.isr) > 1 and before.leader == UNKNOWN):
            return
        is_failover = before.leader == UNKNOWN and after.isr != before.isr and leader not in self._first_registered
        if is_failover and time_ms - outage.assigned_ms > SAME_OPERATION_MS:
            return
        if leader in outage.suspects or (
            UNKNOWN in outage.suspects and not self._has_kept_disks(leader, outage, brokers)
        ):
            self.found[key] = leader
        elif leader in self._first_registered and _hides_directories(after):
            # With several directories, a later assignment is as likely to be a move between them.
            broker = image.brokers.get(leader)
            if broker is not None and len(broker.directories) == 1:
                self._restarted_leaders[key] = leader

    def _has_kept_disks(self, broker_id: int, outage: _Outage, brokers: Mapping[int, BrokerHealth]) -> bool:
        """Return whether the log shows that a broker has lost no directory since it led the partition."""
        since = brokers[broker_id].directories_since if broker_id in brokers else None
        if since is None or outage.began is None:
            return False
        kept_from = max(since.offset, self._losses.get(broker_id, -1))
        return kept_from <= outage.began.offset and outage.last_leader in (broker_id, UNKNOWN)


def _hides_directories(state: PartitionRegistration) -> bool:
    return not state.directories and is_partial(state)


def _names_directory(broker_id: int, state: PartitionRegistration) -> bool:
    return bool(state.directories) and broker_id in state.replicas and state.directory(broker_id) not in _NO_DIRECTORY


def _may_be_elected(broker_id: int, state: PartitionRegistration) -> bool:
    electable = state.isr + state.elr + state.last_known_elr
    return broker_id == UNKNOWN or broker_id in electable or UNKNOWN in electable


def _has_moved(broker_id: int, before: PartitionRegistration, after: PartitionRegistration) -> bool:
    return before.directory(broker_id) != after.directory(broker_id)


def _lacks(broker_id: int, state: PartitionRegistration, image: MetadataImage) -> bool:
    """Return whether a replica is in a directory that its broker has not registered, or may not have."""
    broker = image.brokers.get(broker_id)
    is_registered = broker is not None and state.directory(broker_id) in broker.directories
    return _names_directory(broker_id, state) and not is_registered
