"""Reports the current problems and past faults of brokers."""

from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from pykraft.common.wording import counted, some
from pykraft.core.image.model import DIRECTORY_LOST, BrokerRegistration
from pykraft.protocol.uuids import Uuid, uuid_to_text
from pykraft.toolkit.log.diagnosis.addresses import shared_addresses
from pykraft.toolkit.log.diagnosis.broker_health import FLAP_GAP_MS, REPEATS_MIN, TOGETHER_MS, Event, Stop
from pykraft.toolkit.log.diagnosis.health import Moment
from pykraft.toolkit.log.diagnosis.problems import Explanation, Problem, Repeats, Subject, repeated
from pykraft.toolkit.log.records.formatting import brokers_text

NAMES_SHOWN_MAX: Final = 10
_CHECK_CONTROLLER: Final = "Check the active controller for pauses, overload and errors, and the network to it."
_CHECK_SESSION: Final = "Look for crashes, long GC pauses and network faults, and check broker.session.timeout.ms."


def broker_problems(moment: Moment) -> Iterator[Problem]:
    """Yield the current problems and past faults of the brokers that are being diagnosed."""
    health = moment.health.brokers.health
    for address, brokers in shared_addresses(moment.image):
        if not moment.brokers.isdisjoint(brokers):
            since = max(health[key].registered for key in brokers)
            cause = f"{brokers_text(brokers)} advertise {address}, so clients and followers reach only one of them"
            repair = "Give each broker its own address in advertised.listeners, and restart it."
            explanation = Explanation("shared-address", "{has} shared an address since {when}", cause, repair)
            yield explanation.of(*(Subject(since, broker=key) for key in brokers))
    offline = _offline_replicas(moment)
    states = (each.example.state for each in moment.health.unhealthy(moment.image))
    out_of_sync = {key for state in states for key in state.replicas if key not in state.isr}
    together = _fenced_together(moment)
    yield from _common_causes(moment, together)
    for broker in moment.registrations():
        if broker.is_migrating_zk_broker and moment.image.has_finalized_migration:
            yield _left_in_zookeeper_mode(broker).of(Subject(moment.undated, broker=broker.id))
        elif broker.fenced and broker.id not in together:
            explanation = Explanation("fenced-broker", "{has} been fenced since {when}", *_why_fenced(moment, broker))
            since = health[broker.id].since
            if health[broker.id].stop is Stop.UNKNOWN:  # Kafka 4.0 fences a fenced broker again.
                since = since._replace(time_ms=0)
            yield explanation.of(Subject(since, broker=broker.id))
        yield from _failed_directories(moment, broker, offline[broker.id])
        for event in Event:
            repeats = moment.health.brokers.events.get((broker.id, event))
            if event is Event.LAG and broker.id in out_of_sync and repeats is not None and repeats.times == 1:
                continue  # The broker still lags, which the findings about its partitions report.
            if repeats is not None and (past := _past(moment, broker, event, repeats)) is not None:
                yield past.of(Subject(repeats.first, broker=broker.id))


def _left_in_zookeeper_mode(broker: BrokerRegistration) -> Explanation:
    """Describe a broker, fenced or not, that is still registered in ZooKeeper mode after a finalized migration."""
    if broker.fenced:
        return Explanation(
            "leftover-broker",
            "{is} fenced, and still registered in ZooKeeper mode",
            "the migration is finalized, so it can only return in KRaft mode",
            "Start it in KRaft mode. If it is gone for good, reassign its replicas and remove it with"
            f" `kafka-cluster unregister --id {broker.id}`.",
        )
    return Explanation(
        "zookeeper-mode-broker",
        "{is} still in ZooKeeper mode",
        "the migration is finalized, so it gets no metadata, and partitions of which it becomes the leader take no"
        " writes",
        "Restart it in KRaft mode.",
    )


def _fenced_together(moment: Moment) -> frozenset[int]:
    """If all running brokers lost their sessions at once, return those that are still fenced; else an empty set."""
    wave, health = moment.health.brokers.wave, moment.health.brokers.health
    if wave is None or wave.fenced != wave.brokers or len(wave.brokers) == 1:
        return frozenset()
    if all(health[key].stop in (Stop.UNCLEAR, Stop.UNKNOWN) for key in wave.brokers):
        return frozenset()  # They may have been stopped cleanly.
    lost = Stop.UNPLANNED, Stop.UNCLEAR, Stop.UNKNOWN
    return frozenset(
        key for key in wave.brokers & moment.brokers if health[key].stop in lost and not health[key].starts
    )


def _common_causes(moment: Moment, together: frozenset[int]) -> Iterator[Problem]:
    """Yield one problem for each cause that several brokers suffer from."""
    tracker, at_once = moment.health.brokers, f"all running brokers lost their sessions within {TOGETHER_MS // 1000} s"
    if together:
        repair = f"{_CHECK_CONTROLLER} If the brokers are down, start them."
        explanation = Explanation("fenced-broker", "{has} been fenced since {when}", at_once, repair)
        yield explanation.of(*(Subject(tracker.health[key].since, broker=key) for key in together))
    if marks := tracker.mass_fencings:
        kind, recent, every = "past-mass-fencing", None, Repeats(marks[0], marks[-1], len(marks))
        for mark in marks:
            if (recent := repeated(recent, mark, FLAP_GAP_MS)).times >= REPEATS_MIN:
                kind = "mass-fencing"
        cause = f"{at_once} and came back without a restart{_often(moment, every)}, which points at the controller"
        yield Explanation(kind, "had all its brokers fenced at {when}", cause, _CHECK_CONTROLLER).of(Subject(marks[0]))
    if rolled := {key: each for key in moment.brokers if (each := tracker.events.get((key, Event.RESTARTS)))}:
        times, last = min(each.times for each in rolled.values()), max(each.last for each in rolled.values())
        cause = f"at least {times} restarts in a row show no sign of a crash, last at {last.text(moment.now_ms)}"
        repair = "Unless you did that, find what restarts the brokers, such as an operator that keeps seeing a change."
        yield Explanation("repeated-stops", "{has} been restarted repeatedly from {when} on", cause, repair).of(
            *(Subject(each.first, broker=key) for key, each in rolled.items())
        )


def _often(moment: Moment, repeats: Repeats) -> str:
    if repeats.times > 1:
        return f" ({repeats.times} times in {repeats.span}, last at {repeats.last.text(moment.now_ms)})"
    return ""


def _why_fenced(moment: Moment, broker: BrokerRegistration) -> tuple[str, str]:
    image, health = moment.image, moment.health.brokers.health[broker.id]
    unregister = f"`kafka-cluster unregister --id {broker.id}`"
    if health.starts is not None and health.starts.times >= REPEATS_MIN:
        cause = (
            f"it has started {health.starts.times} times in {health.starts.span}, last at"
            f" {health.starts.last.text(moment.now_ms)}, and something ends the process before it is ready"
        )
        return (
            cause,
            "Look for a liveness probe or a memory limit that ends its log recovery, and read the end of its log.",
        )
    if health.starts is not None:
        return (
            "it has registered, but has not finished starting",
            "Wait for its log recovery, and check that it can fetch the metadata log.",
        )
    cause, repair = {
        Stop.UNPLANNED: (
            "the controller gets no heartbeats from it",
            "Start it, or check its link to the controllers.",
        ),
        Stop.UNCLEAR: ("it was stopped or lost its session", "Start it, or check its link to the controllers."),
    }.get(health.stop, (moment.health.earlier_cause, "Start it, or check its link to the controllers."))
    if broker.in_controlled_shutdown:
        cause, repair = "it shut down in a controlled way", "Start it, or unregister it if it is gone for good."
    states = (state for topic in image.topics_by_id.values() for state in topic.partitions.values())
    heir = next(
        (
            each
            for each in image.brokers.values()
            if not each.fenced and each.listeners and each.listeners == broker.listeners
        ),
        None,
    )
    if heir is not None:
        cause += f", and broker {heir.id} now has its address"
        repair = f"If {heir.id} has replaced it, reassign its replicas and remove it with {unregister}."
    elif image.topics_by_id and not any(broker.id in state.replicas for state in states):
        repair = f"It has no replicas: if it is gone for good, remove it with {unregister}. Otherwise start it."
    return cause, repair


def _offline_replicas(moment: Moment) -> defaultdict[int, dict[Uuid, list[str]]]:
    """Return, by broker and directory, the replicas that are out of service since their directory is not online."""
    found = defaultdict[int, dict[Uuid, list[str]]](dict)
    for example, members in moment.health.unhealthy(moment.image):
        for key, directory in zip(example.state.replicas, example.state.directories, strict=False):
            broker = moment.image.brokers.get(key)
            if broker is not None and not broker.has_online_directory(directory):
                found[key].setdefault(directory, []).extend(f"{each.topic}-{each.number}" for each in members)
    return found


def _failed_directories(
    moment: Moment, broker: BrokerRegistration, offline: dict[Uuid, list[str]]
) -> Iterator[Problem]:
    health = moment.health.brokers.health[broker.id]
    failed = dict(health.failed)
    if not broker.fenced and not health.registered.time_ms:  # The failure may be older than the log.
        failed = dict.fromkeys(offline.keys() - {DIRECTORY_LOST}, health.registered) | failed
    for directory, since in sorted(failed.items()):
        names = sorted(offline.get(directory, ()))
        held = f"its replicas of {some(names, NAMES_SHOWN_MAX)}" if names else "none of its present replicas"
        cause = f"the directory with the id {uuid_to_text(directory)} held {held}"
        repair = (
            "Find that directory.id in the meta.properties of its log.dirs, repair or replace the disk, and restart."
        )
        predicate = "{has} had a failed log directory since {when}"
        if directory not in dict(health.failed):
            predicate = "{has} lacked a log directory, which failed or was replaced, since {when}"
            repair += " If it was replaced, the broker only has to assign those replicas to its new directory."
        yield Explanation("failed-directory", predicate, cause, repair).of(Subject(since, broker=broker.id))


def _past(moment: Moment, broker: BrokerRegistration, event: Event, repeats: Repeats) -> Explanation | None:
    """Explain a broker's past events of one kind, or return None if they need no finding of their own."""
    events, health = moment.health.brokers.events, moment.health.brokers.health[broker.id]
    last = f"last at {repeats.last.text(moment.now_ms)}"
    often, are_crashes = _often(moment, repeats), repeats == events.get((broker.id, Event.CRASH))
    is_current = repeats.times == 1 and broker.fenced and repeats.last == health.since and not are_crashes
    match event:
        case Event.FLAPPING:
            what = "crashed or was killed, and started again" if are_crashes else "was fenced"
            cause = f"it {what} {repeats.times} times in {repeats.span} without a controlled shutdown, {last}"
            return Explanation("flapping-broker", "began to flap at {when}", cause, _CHECK_SESSION)
        case Event.FENCING if not is_current and repeats != events.get((broker.id, Event.FLAPPING)):
            cause = f"it had not begun a controlled shutdown{often}"
            predicate = "started again after a crash at {when}" if are_crashes else "lost its session at {when}"
            return Explanation("past-fencing", predicate, cause, "Read its log from that time.")
        case Event.UNCLEAR_STOP if repeats.times >= REPEATS_MIN and (broker.id, Event.RESTARTS) not in events:
            cause = f"it led nothing, so the log cannot tell whether it was stopped or lost its session{often}"
            return Explanation(
                "repeated-stops", "was restarted repeatedly from {when} on", cause, "None, if you stopped it."
            )
        case Event.FAILED_STARTS:
            cause = f"it registered {counted(repeats.times, 'time')} in {repeats.span} before it was ready"
            repair = "Check that liveness probes and memory limits allow for its log recovery."
            return Explanation("failed-starts", "needed several starts from {when} on", cause, repair)
        case Event.LAG:
            cause = f"it was not fenced, but lagged or could not reach a leader{often}"
            repair = "Check its disks, the network between the brokers, and replica.lag.time.max.ms."
            return Explanation("lagging-replica", "fell out of sync at {when}", cause, repair)
        case Event.REPLACED_DIRECTORY:
            cause = f"it registered without a log directory that it had before{often}"
            return Explanation(
                "replaced-directory", "lost a disk at {when}", cause, "Check that its volumes are persistent."
            )
        case Event.FAILED_DIRECTORY:
            cause = f"the broker has been restarted since{often}"
            return Explanation(
                "past-directory-failure", "had a failed log directory at {when}", cause, "Check that disk."
            )
    return None
