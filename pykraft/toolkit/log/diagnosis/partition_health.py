"""Tracks when each unhealthy partition became unhealthy, and which leader elections may have lost messages."""

from collections.abc import Callable, Iterable
from enum import Enum, auto
from typing import Final, NamedTuple

from pykraft.core.image.fast_forward import PartitionStep
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import (
    DIRECTORY_LOST,
    DIRECTORY_MIGRATING,
    DIRECTORY_UNASSIGNED,
    NO_LEADER,
    BrokerRegistration,
    PartitionRegistration,
    ResourceType,
    TopicImage,
)
from pykraft.core.image.partition_tallies import PartitionKey
from pykraft.protocol.uuids import Uuid
from pykraft.toolkit.log.diagnosis.min_isr import MIN_ISR, MinIsrSettings
from pykraft.toolkit.log.diagnosis.problems import Mark, Repeats, repeated
from pykraft.toolkit.log.timeline.changes import is_recovery, is_unclean
from pykraft.toolkit.log.timeline.partial_image import UNKNOWN, PartialImage

_NOT_CACHED: Final = 2**31


class PartitionHealth(NamedTuple):
    """An unhealthy partition, with the start of each condition, such as being offline.

    `last_leader` is the leader before the partition went offline. `emptied` lists the electable replicas whose brokers
    restarted without the replica's log directory. `earlier_states` has the last state in which each replica was in sync
    under a leader, the latest first.
    """

    topic: str
    number: int
    state: PartitionRegistration
    under_replicated: Mark | None
    offline: Mark | None
    under_min_isr: Mark | None
    reassigning: Mark | None
    last_leader: int
    emptied: tuple[int, ...]
    earlier_states: tuple[PartitionRegistration, ...]


class Loss(NamedTuple):
    """A partition's leader elections that may have lost messages. `leader` is the winner of the latest one."""

    topic: str
    elections: Repeats
    leader: int
    in_sync: tuple[int, ...]


class Departure(Enum):
    """How a partition lost its leader."""

    FAILURE = auto()
    HASTY_SHUTDOWN = auto()
    """The leader did a controlled shutdown without waiting for a running follower to catch up."""
    PLANNED_SHUTDOWN = auto()


class Outages(NamedTuple):
    """A partition's unplanned outages. `began` records their starts, and `end` the end of the latest one."""

    topic: str
    began: Repeats
    end: Mark
    last_leader: int
    departure: Departure


class _Conditions(NamedTuple):
    offline: Mark | None = None
    under_min_isr: Mark | None = None
    reassigning: Mark | None = None
    last_leader: int = NO_LEADER
    departure: Departure = Departure.FAILURE
    emptied: tuple[tuple[int, Uuid], ...] = ()
    """(broker id, directory id) for each electable replica whose broker came back without that log directory."""


_NONE: Final = _Conditions()


class PartitionTracker:
    """Tracks partition health during a log replay. Memory use grows with the cluster's size, not the log's length."""

    def __init__(self, static_min_isr: int) -> None:
        self.min_isr = MinIsrSettings(static_min_isr)
        self.unclean: dict[PartitionKey, Loss] = {}
        self.empty_leaders: dict[PartitionKey, Loss] = {}
        self.outages: dict[PartitionKey, Outages] = {}
        self.led_until_ms: dict[int, int] = {}
        """When each broker last lost a leadership."""
        self.leading_none: set[int] = set()
        """The brokers that `is_leader` has found to lead no partition, until their next election."""
        self._under_replicated: dict[PartitionKey, tuple[int, int]] = {}
        self._conditions: dict[PartitionKey, _Conditions] = {}
        self._earlier_states: dict[PartitionKey, tuple[PartitionRegistration, ...]] = {}
        self._recovered: dict[PartitionKey, tuple[int, PartitionRegistration]] = {}
        """The offset and state that `log recover` wrote, for each partition that no broker has led since."""

    def unhealthy_keys(self) -> Iterable[PartitionKey]:
        """Return the partitions that may be unhealthy, about in the order in which they became so."""
        return self._under_replicated | self._conditions

    def health_of(self, key: PartitionKey, image: MetadataImage) -> PartitionHealth | None:
        """Describe a partition that is offline, under-replicated, under min ISR or being reassigned; else None."""
        state, since = image.partition(*key), self._under_replicated.get(key)
        offline, under_min_isr, reassigning, last_leader, _, emptied = self._conditions.get(key, _NONE)
        if state is None or not (since or offline or under_min_isr or reassigning):
            return None
        return PartitionHealth(
            image.topics_by_id[key[0]].name,
            key[1],
            state,
            None if since is None else Mark(*since),
            offline,
            under_min_isr,
            reassigning,
            last_leader,
            _still_empty(emptied, image),
            self._earlier_states.get(key, ()),
        )

    def is_leader(self, broker_id: int, image: MetadataImage) -> bool:
        """Return whether a broker leads a partition. A replay does not keep the image's own counts up to date."""
        leaders = (state.leader for topic in image.topics_by_id.values() for state in topic.partitions.values())
        if broker_id not in self.leading_none and broker_id in leaders:
            return True
        self.leading_none.add(broker_id)
        return False

    def forget_events(self) -> None:
        """Forget the elections and outages so far."""
        self.unclean, self.empty_leaders, self.outages = {}, {}, {}

    def add_steps(
        self, steps: Iterable[PartitionStep], image: MetadataImage, on_drop: Callable[[int, Mark], None]
    ) -> None:
        """Track many partition changes, with a fast path for ISR changes and elections from the ISR.

        `on_drop` is called with a follower that left an ISR while the leader stayed the same.
        """
        under_replicated, conditions, highest = self._under_replicated, self._conditions, self.min_isr.highest.get
        led_until_ms, last_dropped, last_drop_ms = self.led_until_ms, NO_LEADER, 0
        earlier_states = self._earlier_states
        for offset, time_ms, topic, number, before, after in steps:
            isr, leader, was = after.isr, after.leader, before.isr
            size, is_plain = (
                len(isr),
                not (
                    after.adding_replicas
                    or after.removing_replicas
                    or (conditions and (topic.id, number) in conditions)
                ),
            )
            if leader != before.leader:
                led_until_ms[before.leader] = time_ms
                self.leading_none.discard(leader)
            elif size > len(was):
                if is_plain and size == len(after.replicas):  # The most frequent change: all are in sync again.
                    under_replicated.pop(key := (topic.id, number), None)
                    earlier_states.pop(key, None)
                    continue
            else:
                # A follower leaves many ISRs at one moment, and `on_drop` needs only the first of them.
                repeats_last_drop = time_ms == last_drop_ms and last_dropped in was and last_dropped not in isr
                if not repeats_last_drop and after.replicas == before.replicas:
                    for follower in was:
                        if follower not in isr:
                            last_dropped, last_drop_ms = follower, time_ms
                            on_drop(follower, Mark(offset, time_ms))
                            break
            if not is_plain or size < highest(topic.name, _NOT_CACHED) or (leader not in was and leader != UNKNOWN):
                self.add(topic, number, before, after, image, Mark(offset, time_ms))
            elif size < len(after.replicas):
                under_replicated.setdefault(key := (topic.id, number), (offset, time_ms))
                earlier = earlier_states.get(key)
                earlier_states[key] = _with_latest(before, earlier) if earlier else (before,)
            else:
                under_replicated.pop((topic.id, number), None)

    def add(
        self,
        topic: TopicImage,
        number: int,
        before: PartitionRegistration | None,
        state: PartitionRegistration,
        image: MetadataImage,
        mark: Mark,
    ) -> None:
        """Follow the change of one partition from `before` to `state`."""
        key, leader = (topic.id, number), state.leader
        self.leading_none.discard(leader)
        old = self._conditions.pop(key, _NONE)
        last_leader, departure, emptied = old[3:]
        if before is not None and (before.leader, leader) == (UNKNOWN, NO_LEADER) and before.replicas != state.replicas:
            before, mark = None, Mark(mark.offset, 0)  # A reassignment repeats that an offline partition has no leader.
        if before is not None and is_recovery(before, state):
            self._recovered[key] = mark.offset, state
        if before is not None and before.leader != leader:
            is_recovered_leader = key in self._recovered and self._follow_recovery(key, before.leader, leader, image)
            self.led_until_ms[before.leader] = mark.time_ms
            if before.leader != NO_LEADER:
                last_leader = _last_leader(before, state)
                departure = _departure(last_leader, before, image)
            if leader in _still_empty(emptied, image):
                self.empty_leaders[key] = _loss(self.empty_leaders.get(key), topic, before, leader, mark)
            elif is_unclean(before, state) and not is_recovered_leader:
                self.unclean[key] = _loss(self.unclean.get(key), topic, before, leader, mark)
            if old.offline and departure is not Departure.PLANNED_SHUTDOWN and last_leader != NO_LEADER:
                began = repeated(self.outages[key].began if key in self.outages else None, old.offline)
                self.outages[key] = Outages(topic.name, began, mark, last_leader, departure)
        if emptied and leader != NO_LEADER:  # A replica that has left the ISR returns only with all messages.
            emptied = tuple(each for each in emptied if each[0] != leader and each[0] in state.isr + state.elr)
        if len(state.isr) == len(state.replicas):
            self._earlier_states.pop(key, None)
        elif before is not None and before.leader != NO_LEADER:
            self._earlier_states[key] = _with_latest(before, self._earlier_states.get(key, ()))
        if state.is_under_replicated:
            self._under_replicated.setdefault(key, mark)
        else:
            self._under_replicated.pop(key, None)
        is_under_min = len(state.isr) < self.min_isr.effective(topic.name, state, image)
        if leader == NO_LEADER or is_under_min or state.is_reassigning or emptied:
            self._conditions[key] = _Conditions(
                (old.offline or mark) if leader == NO_LEADER else None,
                (old.under_min_isr or mark) if is_under_min else None,
                (old.reassigning or mark) if state.is_reassigning else None,
                last_leader,
                departure,
                emptied,
            )

    def _follow_recovery(self, key: PartitionKey, old_leader: int, leader: int, image: MetadataImage) -> bool:
        """Return whether this is the partition's first election after `log recover`, won by an eligible replica.

        With ELR, Kafka marks such an election as unclean if the broker had crashed before the recovery.
        """
        offset, recovered = self._recovered[key]
        old = image.brokers.get(old_leader)
        new = image.brokers.get(leader)
        has_led = old is not None and old.epoch > offset and not old.fenced
        if has_led or (new is not None and new.epoch > offset):
            del self._recovered[key]
        return not has_led and leader in recovered.isr + recovered.elr + recovered.last_known_elr

    def review(self, topics: Iterable[TopicImage], image: MetadataImage, mark: Mark) -> None:
        """Re-evaluate the health of these topics' partitions, because a config may have changed."""
        for topic in topics:
            for number, state in topic.partitions.items():
                self.add(topic, number, state, state, image, mark)

    def resume(self, partial: PartialImage, snapshot: MetadataImage) -> None:
        """Take the states from the snapshot that a replay on a partial image has reached.

        A condition loses its time if it seemed to begin while it depended on an unknown value.
        """
        min_isr_known_from: dict[str | None, int] = {
            resource.name if resource.type == ResourceType.TOPIC else None: offset
            for (resource, name), offset in partial.configs_known_from.items()
            if name == MIN_ISR
        }
        self.min_isr.clear()
        self.review(snapshot.topics_by_id.values(), snapshot, Mark(snapshot.offset, 0))
        for key, since in self._under_replicated.items():
            self._under_replicated[key] = _proven(Mark(*since), partial.replicas_known_from.get(key, -1))
        topics = partial.topics_by_id | snapshot.topics_by_id
        for key, old in self._conditions.items():
            known_from, name = partial.replicas_known_from.get(key, -1), topics[key[0]].name
            all_known_from = max(known_from, min_isr_known_from.get(name, -1), min_isr_known_from.get(None, -1))
            self._conditions[key] = old._replace(
                under_min_isr=old.under_min_isr and _proven(old.under_min_isr, all_known_from),
                reassigning=old.reassigning and _proven(old.reassigning, known_from),
            )

    def remove(self, topic: TopicImage) -> None:
        """Forget a deleted topic."""
        for number in topic.partitions:
            for each in (self._under_replicated, self._conditions, self.unclean, self.empty_leaders, self.outages):
                each.pop((topic.id, number), None)
            self._recovered.pop((topic.id, number), None)
            self._earlier_states.pop((topic.id, number), None)

    def proven_directories(self, broker_id: int, image: PartialImage) -> set[Uuid]:
        """Return log directories that a broker had before its first registration in a trimmed log.

        A partition can still name a directory that was lost long ago. So it counts only if the remaining records have
        created its topic, or if the broker was its last leader in them.
        """
        found = {
            state.directory(broker_id)
            for topic in image.topics_by_id.values()
            for number, state in topic.partitions.items()
            if state.directories and broker_id in state.replicas
            if topic.id in image.created_topic_ids or broker_id == self._latest_leader((topic.id, number), state)
        }
        return found - {DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, DIRECTORY_LOST}

    def _latest_leader(self, key: PartitionKey, state: PartitionRegistration) -> int:
        return self._conditions.get(key, _NONE).last_leader if state.leader == NO_LEADER else state.leader

    def lose_directories(
        self, broker: BrokerRegistration, lost: tuple[Uuid, ...], is_all: bool, image: MetadataImage, mark: Mark
    ) -> None:
        """Record which of a broker's electable replicas are empty because it lost the log directories `lost`."""
        for topic in image.topics_by_id.values():
            for number, state in topic.partitions.items():
                if broker.id in state.replicas and broker.id in state.isr + state.elr + state.last_known_elr:
                    key, own = (topic.id, number), state.directory(broker.id)
                    if own not in lost and not is_all:
                        continue
                    if state.leader == broker.id:  # It was back before it was fenced.
                        self.empty_leaders[key] = _loss(self.empty_leaders.get(key), topic, state, broker.id, mark)
                        continue
                    old = self._conditions.get(key, _NONE)
                    emptied = {**dict(old.emptied), broker.id: own if own in lost else lost[0]}
                    self._conditions[key] = old._replace(emptied=tuple(emptied.items()))


def _with_latest(
    latest: PartitionRegistration, earlier: tuple[PartitionRegistration, ...]
) -> tuple[PartitionRegistration, ...]:
    """Put `latest` first, and keep only those earlier states that are still the last with some replica in the ISR."""
    kept, seen = [latest], {*latest.isr}
    for state in earlier:
        if not seen.issuperset(state.isr):
            kept.append(state)
            seen.update(state.isr)
    return (*kept,)


def _proven(since: Mark, known_from: int) -> Mark:
    return since if since.offset > known_from else Mark(known_from, 0)


def _last_leader(before: PartitionRegistration, after: PartitionRegistration) -> int:
    """Return the leader before a change. If no record has named it, the partition's other fields may show it."""
    if before.leader != UNKNOWN:
        return before.leader
    candidates = (each[0] for each in (before.isr, before.replicas, after.last_known_elr) if len(each) == 1)
    return max(candidates, default=UNKNOWN)


def _departure(leader_id: int, before: PartitionRegistration, image: MetadataImage) -> Departure:
    if leader_id == UNKNOWN and any(each.in_controlled_shutdown and not each.fenced for each in image.brokers.values()):
        return Departure.PLANNED_SHUTDOWN  # Nothing proves a fault.
    leader = image.brokers.get(leader_id)
    if leader is None or not leader.in_controlled_shutdown:
        return Departure.FAILURE
    brokers = (image.brokers[key] for key in before.replicas if key in image.brokers)
    is_another_running = any(not broker.fenced and not broker.in_controlled_shutdown for broker in brokers)
    return Departure.HASTY_SHUTDOWN if is_another_running else Departure.PLANNED_SHUTDOWN


def _still_empty(emptied: tuple[tuple[int, Uuid], ...], image: MetadataImage) -> tuple[int, ...]:
    """Return the brokers in `emptied` that still lack their lost directory; a disk may have been mounted again."""
    return tuple(key for key, lost in emptied if key in image.brokers and lost not in image.brokers[key].directories)


def _loss(earlier: Loss | None, topic: TopicImage, before: PartitionRegistration, leader: int, mark: Mark) -> Loss:
    in_sync = before.isr or before.elr or before.last_known_elr
    if UNKNOWN in in_sync:
        in_sync = ()
    return Loss(topic.name, repeated(None if earlier is None else earlier.elections, mark), leader, in_sync)
