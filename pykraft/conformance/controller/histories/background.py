"""Separates the changes of a step's request from those that happened in the background.

The log does not say what caused a record. While a request is under way, a correct controller may elect a leader or
complete a reassignment on a timer, and a real broker may report on a partition that was placed on it. These changes are
recognized by a partition's old and new state, because a controller may write them with either type of record.
"""

import dataclasses
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import pairwise

from msgspec.structs import replace

from pykraft.conformance.controller.effects import NOT_FENCED, effect_of
from pykraft.conformance.controller.histories.contracts.entry import Entry, applied_entries, scope_of
from pykraft.conformance.controller.histories.state import State, Subject, own_image
from pykraft.conformance.controller.histories.step import Step
from pykraft.core.image.errors import ReplayError
from pykraft.core.image.model import NO_LEADER, PartitionRegistration
from pykraft.core.image.partition_merge import change_partition, new_partition
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord


def fenced_brokers(step: Step) -> set[int]:
    """Return the history's brokers that were fenced during the step, even if they were then unfenced again."""
    effects = set(map(effect_of, step.records))
    fenced = set()
    for broker_id in step.own.broker_ids:
        old, new = step.before.image.brokers.get(broker_id), step.after.image.brokers.get(broker_id)
        ends_fenced = old and new and old.epoch == new.epoch and new.fenced and not old.fenced
        if ends_fenced or (NOT_FENCED, broker_id) in effects:
            fenced.add(broker_id)
    return fenced


def _successive_states(step: Step) -> dict[Subject, list[PartitionRegistration]]:
    """Replay the step's records, and return all states of each partition that had more than one."""
    found = defaultdict(list, {subject: [state] for subject, state in step.before.partitions.items()})
    image = step.after.image
    for record in step.records:
        if not isinstance(record, PartitionRecord | PartitionChangeRecord) or record.topic_id not in image.topics_by_id:
            continue
        topic = image.topics_by_id[record.topic_id]
        states = found[Subject("partition", (topic.name, record.partition_id))]
        old = states[-1] if states else None
        with suppress(ReplayError):  # The image lacks such a record too, and C-LOG reports it.
            if isinstance(record, PartitionRecord):
                new = new_partition(topic, record, image.offset)
            else:
                new = change_partition(topic, old, record, image.offset)
            new = replace(new, elr=tuple(sorted(new.elr)))  # As in `own_image`.
            if new != old:
                states.append(new)
    for subject, last in step.after.partitions.items():
        if found[subject][-1:] != [last]:  # A read of the log that breaks off updates the image, but loses its records.
            first = step.before.partitions.get(subject, last)
            found[subject] = [last] if first == last else [first, last]
    return {subject: states for subject, states in found.items() if len(states) > 1}


def _is_completion(old: PartitionRegistration, new: PartitionRegistration) -> bool:
    """Return whether a change ends a reassignment whose added replicas were in sync already."""
    removed = set(old.removing_replicas)
    return (
        old.is_reassigning
        and not new.is_reassigning
        and set(new.replicas) == set(old.replicas) - removed
        and set(new.isr) == set(old.isr) - removed
        and set(old.adding_replicas) - removed <= set(old.isr)
    )


class Background:
    """The changes of partitions during a step, and which of them need not come from its request."""

    def __init__(self, step: Step, entries: Sequence[Entry]) -> None:
        self._step = step
        self._codes = {each.subject: each.code for each in entries}
        self.concerned = scope_of(applied_entries(step, entries))
        """The subjects that the accepted entries of the request may change."""
        self.states = _successive_states(step)
        """The successive states of each partition that has changed."""

    def is_shared(self, subject: Subject) -> bool:
        """Return whether the controller has placed a partition on a broker that is not the history's own."""
        own, state = self._step.own, self._step.after.partitions.get(subject)
        if state is None or subject.topic != own.placed_topic:
            return False
        return not set(state.replicas) <= set(own.broker_ids)

    def changed_once(self, subject: Subject) -> bool:
        """Return whether exactly one record has changed a partition."""
        return len(self.states.get(subject, [])[1:]) == 1

    def can_explain(self, subject: Subject) -> bool:
        """Return whether a timer or a real broker can have made every change of a partition in `states`."""
        changes = pairwise(self.states[subject])
        return self.is_shared(subject) or all(self._is_routine(*each) or self._ends_outage(*each) for each in changes)

    def _is_routine(self, old: PartitionRegistration, new: PartitionRegistration) -> bool:
        """Return whether a change is a preferred election or the completion of a reassignment."""
        is_preferred = old.leader != new.leader == old.preferred_replica and set(old.isr) == set(new.isr)
        return (is_preferred and self._step.before.can_lead(old, new.leader)) or _is_completion(old, new)

    def _ends_outage(self, old: PartitionRegistration, new: PartitionRegistration) -> bool:
        """Return whether a leaderless partition gets a leader that was available before the request."""
        return old.leader == NO_LEADER and self._step.before.can_lead(old, new.leader)

    def steps_without(self) -> Iterator[Step]:
        """Yield the step without its background changes: as if they preceded the request, and as if they followed it.

        Yield nothing if no partition has changed.
        """
        if not self.states:
            return
        step = self._step
        for came_first in True, False:
            before, after = {}, {}
            for subject in self.states:
                own_states = self._states_of_request(subject, came_first=came_first)
                before[subject], after[subject] = own_states[0], own_states[-1]
            yield dataclasses.replace(step, before=self._with(step.before, before), after=self._with(step.after, after))

    def _states_of_request(self, subject: Subject, *, came_first: bool) -> list[PartitionRegistration]:
        """Return a partition's states from the one that the request found to the one that it left."""
        states = self.states[subject]
        if subject not in self._step.before.partitions:
            return states[:1] if self.is_shared(subject) else states
        if subject in self.concerned:
            changes = list(pairwise(states))
            while len(changes) > 1 and self._is_routine(*changes[0]):
                del changes[0]
            while len(changes) > 1 and self._is_routine(*changes[-1]):
                del changes[-1]
            return [changes[0][0], changes[-1][1]]
        if self.can_explain(subject) and not self._may_be_unwanted_election(subject):
            return states[-1:] if came_first else states[:1]
        return states

    def _may_be_unwanted_election(self, subject: Subject) -> bool:
        """Return whether ElectLeaders may have changed a partition that it does not name, or for which it failed."""
        states = self.states[subject]
        return (
            self._step.api is ApiKey.ELECT_LEADERS
            and self._codes.get(subject) != ErrorCode.ELECTION_NOT_NEEDED
            and not _is_completion(states[0], states[-1])
        )

    def _with(self, state: State, partitions: Mapping[Subject, PartitionRegistration]) -> State:
        own = self._step.own
        return State(own_image(state.image, own, state.image.offset, partitions), own)
