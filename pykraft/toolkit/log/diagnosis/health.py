"""Tracks the health of brokers, topics, partitions and the quorum during a replay, for the CLI and the web UI alike."""

from collections.abc import Collection, Hashable, Iterator, Sequence
from copy import copy
from itertools import chain
from operator import attrgetter
from typing import Any, Final, NamedTuple

from pykraft.core.controller.partition_change import active_brokers
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import BrokerRegistration, ResourceType, ZkMigrationState
from pykraft.core.image.partition_tallies import PartitionKey
from pykraft.core.raft.voter_set import VoterSet
from pykraft.toolkit.log.diagnosis.addresses import shared_addresses
from pykraft.toolkit.log.diagnosis.broker_health import BrokerHealth, BrokerTracker
from pykraft.toolkit.log.diagnosis.min_isr import MIN_ISR
from pykraft.toolkit.log.diagnosis.partition_health import PartitionHealth, PartitionTracker
from pykraft.toolkit.log.diagnosis.problems import Mark, Subject
from pykraft.toolkit.log.diagnosis.quorum_health import QuorumTracker
from pykraft.toolkit.log.diagnosis.topic_health import TopicTracker
from pykraft.toolkit.log.diagnosis.unproven_leaders import UnprovenLeaders
from pykraft.toolkit.log.diagnosis.verdicts import Verdicts
from pykraft.toolkit.log.timeline.partial_image import UNKNOWN, UNKNOWN_INCARNATION, PartialImage
from pykraft.toolkit.log.timeline.playback import Entry, Step

_PLACEMENT: Final = attrgetter("leader", "replicas", "adding_replicas", "removing_replicas")
_ROLES: Final = attrgetter("leader", "replicas", "isr", "adding_replicas", "directories")


class Alike(NamedTuple):
    """A group of unhealthy partitions, and one of them that stands for all."""

    example: PartitionHealth
    members: Collection[PartitionHealth]


class HealthTracker:
    """Tracks the cluster's health during a replay, starting from an image and the `voters` of its snapshot.

    `static_min_isr` is the min.insync.replicas in the brokers' properties files, which is not in the log.
    """

    def __init__(self, image: MetadataImage, voters: VoterSet | None = None, static_min_isr: int = 1) -> None:
        self.earlier_cause = "the log does not go back to the cause"
        """The cause that is reported for a problem that already exists in the first image."""
        self.partitions, self.brokers, self.quorum = PartitionTracker(static_min_isr), BrokerTracker(), QuorumTracker()
        self.topics, self.unproven = TopicTracker(), UnprovenLeaders()
        self.problem_verdicts: Verdicts[PartitionKey, Any, Subject] = Verdicts()
        self.risk_verdicts: Verdicts[str, Any, Sequence[int | None]] = Verdicts()
        self._alike: Verdicts[PartitionKey, Hashable, PartitionHealth] = Verdicts()
        self.unread: range | None = None
        """The offsets before the first image that the log has records of, if not all of them could be tracked."""
        self._is_trimmed = image.offset >= 0
        self.migration_since = start = Mark(image.offset, 0)
        self._has_shared_address = any(shared_addresses(image))
        self._set_voters(voters)
        for key, broker in image.brokers.items():
            shutdown = start if broker.in_controlled_shutdown else None
            known = start if broker.directories and broker.incarnation_id != UNKNOWN_INCARNATION else None
            self.brokers.health[key] = BrokerHealth(
                start, start, broker.directories, shutdown=shutdown, directories_since=known
            )
        self.partitions.review(image.topics_by_id.values(), image, start)

    def resume(self, partial: PartialImage, snapshot: MetadataImage, voters: VoterSet | None) -> None:
        """Continue on a snapshot, after the records before it were tracked on the image `partial`."""
        self._set_voters(voters)
        self.partitions.resume(partial, snapshot)
        for each in (self.problem_verdicts, self.risk_verdicts, self._alike):
            each.clear()

    def _set_voters(self, voters: VoterSet | None) -> None:
        if voters is not None:
            self.quorum.voter_set, self.quorum.voters = voters, tuple(voters.ids)

    def copy(self) -> HealthTracker:
        """Return an independent copy of this tracker."""
        other = _copied(self)
        other.partitions, other.brokers, other.quorum, other.topics = (
            _copied(self.partitions),
            _copied(self.brokers),
            _copied(self.quorum),
            _copied(self.topics),
        )
        other.unproven = _copied(self.unproven)
        other.partitions.min_isr.clear()
        return other

    def forget_events(self) -> None:
        """Clear past events, such as elections and outages, but keep current states."""
        for each in (self.partitions, self.brokers, self.quorum, self.topics, self.unproven):
            each.forget_events()

    def add(self, entry: Entry, image: MetadataImage) -> None:
        """Track one replayed change, or a list of partition changes. `image` is the state afterwards."""
        self._touch(entry, image)
        if isinstance(entry, list):
            self.partitions.add_steps(entry, image, self._drop)
            self.topics.add_steps(entry)
            if self._is_trimmed:
                self.unproven.add_steps(entry, image, self.brokers.health)
            return
        mark = Mark(entry.offset, entry.time_ms)
        self.quorum.add(entry)
        if entry.delta.zk_migration_state not in (None, image.zk_migration_state):
            self.migration_since = mark
        if entry.delta.brokers and entry.delta.topics:  # A transaction may have elected these brokers.
            self.partitions.leading_none.clear()
        for key, before in entry.delta.brokers.items():
            self._add_broker(key, before, image, mark)
        if entry.delta.configs or entry.delta.topics:
            self._add_topics(entry, mark)
            self.topics.add(entry)

    def unhealthy(self, image: MetadataImage) -> list[Alike]:
        """Return the unhealthy partitions, valid until the next change, in groups of like partitions.

        The partitions of a group have the same leader, replicas, ISR, adding replicas and directories, and are alike in
        being offline or under-replicated.
        """

        def examine(key: PartitionKey) -> Iterator[tuple[Hashable, PartitionHealth]]:
            if (health := self.partitions.health_of(key, image)) is not None:
                yield (_ROLES(health.state), bool(health.under_replicated), bool(health.offline)), health

        groups = self._alike.groups(self.partitions.unhealthy_keys, examine, open_transaction_of(image))
        return [Alike(next(iter(each.values())), each.values()) for each in groups.values()]

    def _touch(self, entry: Entry, image: MetadataImage) -> None:
        """Drop the verdicts that a change can affect. `topic_risks` itself notices what matters of a registration."""
        of_partitions = self.problem_verdicts, self._alike
        if isinstance(entry, list):
            for each in of_partitions:
                each.touch((topic.id, number) for _, _, topic, number, _, _ in entry)
            self.risk_verdicts.touch(step[2].name for step in entry if _PLACEMENT(step[4]) != _PLACEMENT(step[5]))
            return
        delta = entry.delta
        configured = [each.name for each in delta.configs if each.type == ResourceType.TOPIC]
        self.risk_verdicts.touch(chain(configured, (each.name for each in delta.topics.values())))
        if is_cluster_wide := bool(delta.features) or len(configured) < len(delta.configs):
            self.risk_verdicts.clear()
        for each in of_partitions:
            if is_cluster_wide or delta.brokers:
                each.clear()
            each.touch(_touched_partitions(delta, configured, image))

    def _drop(self, key: int, mark: Mark) -> None:
        if not self._has_shared_address:  # Otherwise the follower is not to blame.
            self.brokers.drop(key, mark)

    def _add_broker(self, key: int, before: BrokerRegistration | None, image: MetadataImage, mark: Mark) -> None:
        after = image.brokers.get(key)
        has_led: bool | None = False
        is_first = before is not None and after is not None and _is_first_registration(before, after)
        lacks_past = is_first and before is not None and not _has_stopped(before)
        if lacks_past:
            before = None
        if (
            before is not None
            and after is not None
            and after.fenced
            and not (before.fenced or before.in_controlled_shutdown)
        ):
            has_led = self._has_led(key, image, mark)
        if after is None or after.fenced:
            # This record follows the partition changes that it causes, so they prove nothing about the next broker.
            self.partitions.led_until_ms.pop(UNKNOWN, None)
        self._has_shared_address = any(shared_addresses(image))
        old = self.brokers.health.get(key)
        if is_first and after and after.directories and isinstance(image, PartialImage):
            self.brokers.add_directories(key, self.partitions.proven_directories(key, image))
        lost = self.brokers.add(key, before, after, mark, has_led=has_led, running=active_brokers(image))
        if lost and after and old:
            is_all = lost == old.directories and not is_first  # The records may not name every earlier directory.
            self.partitions.lose_directories(after, lost, is_all, image, mark)
        if is_first and after and after.directories and after.fenced:
            self.unproven.add_first_registration(after, image, has_lost_disk=bool(lost))
        elif lost:
            self.unproven.add_loss(key, image, mark)
        if lacks_past:
            self.brokers.undate(key)

    def _has_led(self, key: int, image: MetadataImage, fenced: Mark) -> bool | None:
        """Return whether a broker led a partition until it was fenced, or None if a trimmed log does not show that."""
        led_until_ms = self.partitions.led_until_ms
        if led_until_ms.get(key) == fenced.time_ms or self.partitions.is_leader(key, image):
            return True
        if led_until_ms.get(UNKNOWN) == fenced.time_ms:
            may_name_same_leader = (
                image.metadata_version.is_leader_epoch_bump_required_on_isr_shrink
                or image.zk_migration_state is ZkMigrationState.MIGRATION
            )
            return None if may_name_same_leader else True
        is_first_record = isinstance(image, PartialImage) and not self.brokers.health[key].since.time_ms
        return None if is_first_record else False

    def _add_topics(self, step: Step, mark: Mark) -> None:
        image, partitions = step.image, self.partitions
        changed = [
            resource
            for resource, before in step.delta.configs.items()
            if before.get(MIN_ISR) != image.configs.get(resource, {}).get(MIN_ISR)
        ]
        for resource in changed:
            partitions.min_isr.forget(resource)
        for topic_id, change in step.delta.topics.items():
            if change.removed is not None:
                partitions.remove(change.removed)
                continue
            topic = image.topics_by_id[topic_id]
            for number, before in change.partitions.items():
                own = Mark(step.offset_of(topic_id, number), step.time_ms)
                partitions.add(topic, number, before, topic.partitions[number], image, own)
        if any(resource.type == ResourceType.BROKER for resource in changed):
            partitions.review(image.topics_by_id.values(), image, mark)
        elif changed:
            partitions.review(filter(None, (image.topics_by_name.get(each.name) for each in changed)), image, mark)


class Moment(NamedTuple):
    """The cluster's state at one offset of its log, with the `topics` and registered `brokers` to diagnose."""

    health: HealthTracker
    image: MetadataImage
    now_ms: int
    topics: Collection[str]
    brokers: frozenset[int]

    @property
    def undated(self) -> Mark:
        """A start marker for problems with an unknown start: the current offset, without a timestamp."""
        return Mark(self.image.offset, 0)

    @property
    def has_all_topics(self) -> bool:
        """Whether every topic is being diagnosed."""
        return len(self.topics) == len(self.image.topics_by_name)

    def registrations(self) -> Iterator[BrokerRegistration]:
        """Yield the brokers to examine, by id."""
        return (self.image.brokers[key] for key in sorted(self.brokers))

    def broker(self, key: int) -> Subject:
        """Return a broker as the subject of a finding that has no known start time."""
        return Subject(self.undated, broker=key)


def open_transaction_of(image: MetadataImage) -> int | None:
    """Return the offset of an image inside a transaction, whose changes have not touched any verdict yet; else None."""
    return image.offset if image.in_transaction else None


def _touched_partitions(delta: MetadataDelta, configured: list[str], image: MetadataImage) -> Iterator[PartitionKey]:
    for topic_id, change in delta.topics.items():
        yield from ((topic_id, number) for number in (change.removed or change).partitions)
    for topic in filter(None, map(image.topics_by_name.get, configured)):
        yield from ((topic.id, number) for number in topic.partitions)


def _is_first_registration(before: BrokerRegistration, after: BrokerRegistration) -> bool:
    """Return whether a broker registers, and a trimmed log no longer has its previous registration."""
    return before.incarnation_id == UNKNOWN_INCARNATION != after.incarnation_id


def _has_stopped(broker: BrokerRegistration) -> bool:
    """Return whether a remaining record of a trimmed log shows the broker's fencing or controlled shutdown."""
    return broker.epoch != UNKNOWN and (broker.fenced or broker.in_controlled_shutdown)


def _copied[T](tracker: T) -> T:
    """Copy a tracker and each of its attributes. Shallow copies suffice, because the dicts' values never change."""
    other = copy(tracker)
    vars(other).update({name: copy(value) for name, value in vars(tracker).items()})
    return other
