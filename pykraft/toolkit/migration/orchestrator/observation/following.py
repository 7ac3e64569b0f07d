"""Compares what a broker knows with the active controller's log. Pure.

The log and ZooKeeper say what the controller has decided. A broker in migration mode learns of that only over a
connection that the controller opens with its own identity, and only after ZooKeeper's controller has resigned.

- A broker *lags* if it lacks something that the log has. That is normal for a moment.
- It is *cut off* once it has lacked the same thing for a while.
- It is *proven* to follow if it does not lag and knows something that only the active controller can have sent. Equal
  metadata alone proves nothing, since an earlier controller may have sent it.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import chain, islice
from typing import Final, NamedTuple

import msgspec

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import PartitionRegistration
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import finding_id
from pykraft.toolkit.migration.orchestrator.observation.broker_views import BrokerView, PartitionView
from pykraft.toolkit.migration.progress.links import Link
from pykraft.toolkit.migration.progress.status import StatusFacts, has_claimed_zookeeper

SAMPLED_TOPICS_MAX: Final = 100
"""The number of recently changed topics that are checked to see whether a broker's metadata lags.

A sample suffices, because a broker gets its metadata in order.
"""


class Symptom(NamedTuple):
    """A sign that a broker lacks metadata, and the connection (`link`) over which that should arrive.

    `text` completes "broker 1 …". `known` is the broker's view of the partition, which distinguishes a stuck broker
    from one that is always slightly behind.
    """

    link: Link
    text: str
    known: PartitionView | None = None


class Lag(NamedTuple):
    """A broker's metadata lag, described by its oldest `symptom`.

    `is_cut_off` means that the lag is not transient. `is_beyond_doubt` means that it has lasted so long that a rollback
    stops waiting for the broker, even at the cost of an outage.
    """

    symptom: Symptom
    is_cut_off: bool = False
    is_beyond_doubt: bool = False


class Following(msgspec.Struct, frozen=True, kw_only=True):
    """The result of checking whether each broker receives metadata from the active controller.

    `unproven` and `unqueried` map broker ids to the reason why the check was inconclusive or impossible. `provable`
    has the unproven brokers about which a new topic would tell now.

    `at_risk` and `outages` are set only in a rollback. `at_risk` maps partitions to the broker whose messages the next
    leader may lack. `outages` maps each KRaft-mode broker to the partitions that become unwritable if it stops.
    """

    lags: Mapping[int, Lag] = {}
    unproven: Mapping[int, str] = {}
    unqueried: Mapping[int, str] = {}
    provable: frozenset[int] = frozenset()
    at_risk: Mapping[str, int] = {}
    outages: Mapping[int, Sequence[str]] = {}

    @property
    def cut_off(self) -> set[int]:
        return {broker_id for broker_id, lag in self.lags.items() if lag.is_cut_off}


UNPROVEN_ID: Final = finding_id(Code.NOT_COMPARED, "following")
"""The id with which an operator accepts a restart without a proof that the other brokers follow the controller."""

FENCED: Final = Symptom(Link.BROKER_TO_CONTROLLER, "is fenced")
_NOT_FETCHING: Final = Symptom(Link.BROKER_TO_CONTROLLER, "has not fetched the metadata log from this controller")


def sampled_topics(status: StatusFacts) -> list[str]:
    """Return up to SAMPLED_TOPICS_MAX topics to query the brokers about, those with the latest leader changes first."""
    topics = status.image.topics_by_id
    ids = dict.fromkeys(chain(reversed(status.history.leader_changes), topics))
    return list(islice((topics[topic_id].name for topic_id in ids if topic_id in topics), SAMPLED_TOPICS_MAX))


def all_topics(status: StatusFacts) -> list[str]:
    """Return all topic names, with the most recently changed last, because their updates may still be in flight."""
    changes = status.history.changes
    topics = sorted(status.image.topics_by_id.values(), key=lambda topic: changes.get(topic.id, -1))
    return [topic.name for topic in topics]


def changed_topics(status: StatusFacts, since_offset: int) -> set[str]:
    """Return the topics with a partition change since `since_offset`, or whose last change has an unknown offset."""
    topics, changes = status.image.topics_by_id, status.history.changes
    return {topic.name for topic in topics.values() if changes.get(topic.id, since_offset) >= since_offset}


def hosted_topics(image: MetadataImage) -> dict[int, set[str]]:
    """Return the topics of which each broker has a replica."""
    hosted: dict[int, set[str]] = {}
    for topic in image.topics_by_name.values():
        for partition in topic.partitions.values():
            for broker_id in partition.replicas:
                hosted.setdefault(broker_id, set()).add(topic.name)
    return hosted


def symptoms(status: StatusFacts, broker_id: int, view: BrokerView | None, topics: Sequence[str]) -> Iterator[Symptom]:
    """Yield the signs that a running broker lags behind the controller. `view` is None if it cannot be queried."""
    registration = status.image.brokers.get(broker_id)
    if registration is None or registration.fenced:
        yield FENCED
        return
    if broker_id not in status.observers:
        yield _NOT_FETCHING
    if view is None:
        return
    link = Link.BROKER_TO_CONTROLLER
    if registration.is_migrating_zk_broker:
        # A controller sends nothing to the brokers before it has claimed ZooKeeper.
        link = Link.CONTROLLER_TO_BROKER if has_claimed_zookeeper(status) else Link.CONTROLLER_TO_ZOOKEEPER
    if not view.has_metadata:
        yield Symptom(link, "has received no metadata since its start")
    elif view.has_kraft_controller is False:
        yield Symptom(link, "still reports the old ZooKeeper-mode controller as active")
    else:
        for name in topics:
            if name in view.hidden:
                continue
            for number, partition in status.image.topics_by_name[name].partitions.items():
                known = view.partitions.get((name, number))
                if is_outdated(broker_id, known, partition):
                    yield Symptom(link, f"does not know the leader and ISR of {name}-{number}", known)


def is_outdated(broker_id: int, known: PartitionView | None, partition: PartitionRegistration) -> bool:
    """Whether a broker's view of a partition, `known`, is missing or stale compared with the metadata log.

    A later leader epoch is not stale, because the broker is queried after the log is read.
    """
    if known is None or known.leader_epoch < partition.leader_epoch:
        return True
    is_equal = known.is_leader == (partition.leader == broker_id) and known.isr == set(partition.isr)
    return known.leader_epoch == partition.leader_epoch and not is_equal


def is_proven(status: StatusFacts, broker_id: int, view: BrokerView | None) -> bool:
    """Whether there is proof that an up-to-date broker gets its metadata from the currently active controller."""
    registration = status.image.brokers[broker_id]
    if not registration.is_migrating_zk_broker:
        return True  # It fetches the log from this controller.
    if view is None:
        return False
    history = status.history
    is_first_controller = history.copy_offset >= history.epoch_start_offset
    if is_first_controller and view.has_kraft_controller:
        return True
    in_charge_from = max(history.copy_offset, history.epoch_start_offset)
    has_restarted = registration.epoch >= in_charge_from  # A broker's epoch is the offset of its registration.
    known_ids = {status.image.topics_by_name[name].id for name, _ in view.partitions}
    return has_restarted or any(history.leader_changes.get(topic_id, -1) >= in_charge_from for topic_id in known_ids)
