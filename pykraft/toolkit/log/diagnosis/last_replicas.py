"""The rule before all advice: the last in-sync replica of an offline partition must not run without its messages.

Kafka elects such a replica even if its disk is empty, and the other replicas then delete their messages. It tries that
whenever any broker is unfenced, and at each run of the leader balancer (`handleBrokerUnfenced` and
`maybeBalancePartitionLeaders` in ReplicationControlManager). So no repair of any kind is safe until the rule is kept.
"""

from pykraft.core.image.model import NO_LEADER
from pykraft.toolkit.log.diagnosis.health import Moment
from pykraft.toolkit.log.diagnosis.partition_health import PartitionHealth
from pykraft.toolkit.log.records.formatting import brokers_text
from pykraft.toolkit.log.timeline.partial_image import UNKNOWN


def precaution(moment: Moment) -> str:
    """Return what to heed before any repair so that no message of any topic is deleted, or no text."""
    texts = _about_last_replicas(moment), _about_stopped_replicas(moment), _about_unproven_leaders(moment)
    return " ".join(filter(None, texts))


def _about_last_replicas(moment: Moment) -> str:
    last, suspects, emptied = set[int](), set[int](), set[int]()
    for example, members in moment.health.unhealthy(moment.image):
        if not example.offline or len(example.state.replicas) == 1:  # An only replica harms no other.
            continue
        for health in members:
            # Kafka elects the last known leader as soon as no eligible leader replica is left.
            electable = {*last_in_sync(health), *health.state.last_known_elr} - {UNKNOWN}
            last |= electable
            suspects.update(key for key in electable if may_run_empty(moment, key, health))
            emptied.update(health.emptied)
    if not last:
        return ""
    rule = (
        f"Start or restart {brokers_text(sorted(last))} only with the old disks, or else hold the unclean elections"
        " first: if the last in-sync replica of an offline partition returns empty, all replicas delete their messages."
    )
    if not suspects:
        return rule
    doubt = "" if suspects <= emptied else ", unless you know that the old disks are in place"
    return f"Stop {brokers_text(sorted(suspects))} now{doubt}: Kafka can elect an empty replica at any moment. {rule}"


def _about_stopped_replicas(moment: Moment) -> str:
    """Name the brokers that have been down since an election that lost messages. They may have the only copy."""
    tracker, brokers, stopped = moment.health.partitions, moment.health.brokers.health, set[int]()
    for (topic_id, number), loss in (*tracker.empty_leaders.items(), *tracker.unclean.items()):
        topic = moment.image.topics_by_id.get(topic_id)
        for key in topic.partitions[number].replicas if topic and number in topic.partitions else ():
            broker = moment.image.brokers.get(key)
            if broker is not None and broker.fenced and brokers[key].since.offset <= loss.elections.last.offset:
                stopped.add(key)
    if not stopped:
        return ""
    return (
        f"Copy the log directories of {brokers_text(sorted(stopped))} before a start, unless they are new: a replica"
        " deletes the messages that its new leader lacks."
    )


def _about_unproven_leaders(moment: Moment) -> str:
    """Name the brokers that have been down since a restart of their leader, whose disks the log does not identify."""
    brokers, stopped, leaders = moment.health.brokers.health, set[int](), set[int]()
    for health, _ in moment.health.unhealthy(moment.image):
        if (leader := brokers.get(health.state.leader)) is not None and leader.directories_since is None:
            for key in health.state.replicas:
                broker = moment.image.brokers.get(key)
                if broker is not None and broker.fenced and brokers[key].since < leader.registered:
                    stopped.add(key)
                    leaders.add(health.state.leader)
    if not stopped:
        return ""
    return (
        f"Copy the log directories of {brokers_text(sorted(stopped))} before a start if {brokers_text(sorted(leaders))}"
        " came back without the old disks, which this log cannot show."
    )


def last_in_sync(health: PartitionHealth) -> list[int]:
    """Return the replicas of an offline partition that had all its committed messages."""
    state = health.state
    return sorted({*(state.isr or state.elr or state.last_known_elr or (health.last_leader,))} - {NO_LEADER, UNKNOWN})


def may_run_empty(moment: Moment, key: int, health: PartitionHealth) -> bool:
    """Return whether broker `key` runs or is starting, and the log does not rule out that it has lost the partition."""
    broker, offline = moment.image.brokers.get(key), health.offline
    if broker is None or offline is None:
        return False
    known = moment.health.brokers.health[key]
    if broker.fenced and known.starts is None:
        return False
    if key in health.emptied or not offline.time_ms:
        return True
    has_restarted = known.starts is not None or known.registered > offline
    return has_restarted and (known.directories_since is None or known.directories_since > offline)


def most_complete_first(moment: Moment, health: PartitionHealth) -> tuple[int, ...]:
    """Return the other replicas of an offline partition, beginning with the one that was in sync most recently.

    A replica is left out if its broker has lost the directory since, or if the log does not show its place.
    """
    others = {*health.state.replicas} - {*last_in_sync(health)}
    order = []
    for state in health.earlier_states:
        for key in sorted(others.intersection(state.isr)):
            others.remove(key)
            broker = moment.image.brokers.get(key)
            has_directory = state.directories and key in state.replicas
            if broker is None or not has_directory or broker.has_online_directory(state.directory(key)):
                order.append(key)
    return (*order, *others) if len(others) == 1 else (*order,)
