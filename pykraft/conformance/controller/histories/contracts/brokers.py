"""The contracts of the APIs with which brokers register, leave, and report their state."""

from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any

from pykraft.conformance.case import above
from pykraft.conformance.controller.histories.contracts.entry import (
    Entry,
    first_problem,
    listed,
    result_for,
    stale_sender,
)
from pykraft.conformance.controller.histories.generator.brokers import offset_before_registration
from pykraft.conformance.controller.histories.state import Subject
from pykraft.conformance.controller.histories.step import Check, Step, has, same
from pykraft.core.image.metadata_version import FEATURE_NAME
from pykraft.core.image.model import NO_LEADER, Endpoint
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.uuids import Uuid


def _has_left(step: Step, partitions: Iterable[Subject]) -> Iterator[Check]:
    """Check that the step's broker leads none of the partitions, and is in no ISR that has other members."""
    broker_id = step.request.broker_id
    for subject in partitions:
        if (state := step.after.partitions.get(subject)) is not None:
            yield Check(subject, "leader", f"not {broker_id}", state.leader, state.leader != broker_id)
            is_out = broker_id not in state.isr or len(state.isr) == 1
            yield Check(subject, "isr", f"without {broker_id}", state.isr, is_out)


def registration(step: Step) -> Iterator[Entry]:
    """Yield the only entry of BrokerRegistration. A new incarnation must begin fenced, and lead no partition."""
    request, old, image = step.request, step.broker, step.before.image
    subject, hosted = Subject("broker", request.broker_id), step.before.hosted_by(request.broker_id)
    is_restart = old is not None and old.incarnation_id != request.incarnation_id
    has_directories = image.metadata_version.is_directory_assignment_supported
    taken: set[Uuid] = set()
    for broker in image.brokers.values():
        if broker is not old:
            taken.update(broker.directories)

    def effects() -> Iterator[Check]:
        new = step.after.facts.get(subject)
        listeners = {Endpoint(each.name, each.host, each.port, each.security_protocol) for each in request.listeners}
        yield from has(subject, new, epoch=step.response.broker_epoch, incarnation_id=request.incarnation_id)
        if old is None or is_restart:
            yield from has(subject, new, fenced=True, in_controlled_shutdown=False)
            yield from has(subject, new, rack=request.rack, listeners=listeners)
            yield from _has_left(step, hosted)
            if has_directories:
                yield from has(subject, new, directories=set(request.log_dirs))
        if old is not None:
            yield from has(subject, new, epoch=above(old.epoch if is_restart else old.epoch - 1))

    problems = {
        "the cluster id is wrong": request.cluster_id != step.cluster_id,
        "another incarnation is unfenced": is_restart and old is not None and not old.fenced,
        "the broker does not support the metadata.version": any(
            each.name == FEATURE_NAME and each.min_supported_version > image.metadata_version
            for each in request.features
        ),
    }
    has_bad_directories = has_directories and (not request.log_dirs or not taken.isdisjoint(request.log_dirs))
    must_wait = is_restart and step.response.error_code == ErrorCode.DUPLICATE_BROKER_REGISTRATION
    yield Entry(
        subject,
        step.response,
        first_problem(problems),
        effects,
        scope=hosted,
        is_optional=must_wait or has_bad_directories,
    )


def heartbeat(step: Step) -> Iterator[Entry]:
    """Yield the only entry of BrokerHeartbeat. Replicas that it makes unavailable must give up their leaderships."""
    request, response, old = step.request, step.response, step.broker
    subject, hosted = Subject("broker", request.broker_id), step.before.hosted_by(request.broker_id)

    def effects() -> Iterator[Check]:
        assert old is not None
        new, online = step.after.facts.get(subject), set(old.directories) - set(request.offline_log_dirs)
        yield from has(subject, new, epoch=old.epoch, rack=old.rack, listeners=set(old.listeners), directories=online)
        if not request.want_shut_down:
            yield from has(subject, new, fenced=response.is_fenced, in_controlled_shutdown=False)
            yield same(subject, "shouldShutDown", False, response.should_shut_down)
            is_behind = request.current_metadata_offset <= offset_before_registration(old)
            if request.want_fence or (old.fenced and is_behind):
                yield same(subject, "isFenced", True, response.is_fenced)
            elif not old.fenced and not is_behind:
                yield same(subject, "isFenced", False, response.is_fenced)
        elif old.fenced:
            yield from has(subject, new, fenced=True)
        if not old.fenced and (response.is_fenced or response.should_shut_down):
            yield from _has_left(step, hosted)
        if request.offline_log_dirs:
            yield from _has_left(step, (key for key, each in hosted.items() if not step.after.is_online(each, old.id)))

    # Unfencing any broker is an occasion to elect leaders for all partitions that have none.
    leaderless = [key for key, each in step.before.partitions.items() if each.leader == NO_LEADER]
    yield Entry(subject, response, stale_sender(step), effects, scope=[*hosted, *leaderless])


def unregistration(step: Step) -> Iterator[Entry]:
    """Yield the only entry of UnregisterBroker, which may also change the broker's partitions."""
    subject, hosted = Subject("broker", step.request.broker_id), step.before.hosted_by(step.request.broker_id)

    def effects() -> Iterator[Check]:
        yield same(subject, "is registered", False, subject in step.after.facts)
        yield from _has_left(step, hosted)

    yield Entry(subject, step.response, None if step.broker else "the broker is not registered", effects, hosted)


def directory_assignments(step: Step) -> Iterator[Entry]:
    """Yield an entry for each partition of AssignReplicasToDirs."""
    broker_id = step.request.broker_id

    def by_place(directories: Iterable[Any]) -> dict[tuple[Uuid, Uuid, int], Any]:
        found = {}
        for directory in directories:
            for topic in directory.topics:
                for partition in topic.partitions:
                    found[directory.id, topic.topic_id, partition.partition_index] = partition
        return found

    def effects(subject: Subject, directory: Uuid) -> Iterator[Check]:
        state = step.after.partitions.get(subject)
        if state is not None and broker_id in state.replicas:
            yield same(subject, f"directory of {broker_id}", directory, state.directory(broker_id))
            if not step.after.is_online(state, broker_id):
                yield from _has_left(step, [subject])

    results = by_place(listed(step, "directories"))
    for place in by_place(step.request.directories):
        directory, topic_id, number = place
        subject = Subject("partition", (step.before.name_of(topic_id), number))
        state = step.before.partitions.get(subject)
        problem = stale_sender(step) if state and broker_id in state.replicas else "the broker has no such replica"
        yield Entry(subject, result_for(step, results, place), problem, partial(effects, subject, directory))


def producer_ids(step: Step) -> Iterator[Entry]:
    """Yield the only entry of AllocateProducerIds, whose block must be unused before and marked as used after."""
    subject, response = Subject("producer ids of broker", step.request.broker_id), step.response

    def effects() -> Iterator[Check]:
        next_before = step.before.image.producer_ids.next_producer_id
        next_after = step.after.image.producer_ids.next_producer_id
        yield same(subject, "producerIdStart", above(max(next_before, 0) - 1), response.producer_id_start)
        yield same(subject, "producerIdLen", above(0), response.producer_id_len)
        last = response.producer_id_start + response.producer_id_len - 1
        yield same(subject, "next producer id in the log", above(last), next_after)

    is_active = step.before.is_active(step.request.broker_id)
    yield Entry(subject, response, stale_sender(step), effects, is_optional=not is_active)
