"""Diagnoses an excerpt: a text dump that lacks some records, for example because it was filtered with grep.

The normal diagnosis replays the log and examines the resulting image. For an excerpt that image can be wrong, since a
missing record may have changed anything. This module therefore builds no image, and reports only what the records at
hand prove, whatever the gaps contain.

A value, such as an ISR, is known from the record that sets it up to the next gap in the offsets, where it is forgotten.
For example, a record that sets a partition's leader to -1 proves that the partition was offline then. If no gap
follows, the finding says that this lasts to the end of the excerpt. Otherwise it says that a missing record may have
ended it.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Any, Final

from pykraft.common.wording import counted
from pykraft.core.controller.configs.topic_values import topic_integer
from pykraft.core.image.model import NO_LEADER, LeaderRecoveryState, ResourceType
from pykraft.core.image.partition_tallies import PartitionKey
from pykraft.core.log.batch import ControlRecordType
from pykraft.core.log.no_ops import NO_OP_VALUE
from pykraft.protocol.message import Message
from pykraft.protocol.record_frame import decode_record
from pykraft.protocol.records.abort_transaction_record import AbortTransactionRecord
from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.fence_broker_record import FenceBrokerRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.unfence_broker_record import UnfenceBrokerRecord
from pykraft.protocol.records.unregister_broker_record import UnregisterBrokerRecord
from pykraft.protocol.uuids import Uuid, uuid_to_text
from pykraft.toolkit.log.diagnosis.broker_health import FLAP_GAP_MS, REPEATS_MIN
from pykraft.toolkit.log.diagnosis.min_isr import MIN_ISR
from pykraft.toolkit.log.diagnosis.problems import Explanation, Mark, Problem, Repeats, Subject, repeated
from pykraft.toolkit.log.diagnosis.quorum_health import QuorumTracker
from pykraft.toolkit.log.diagnosis.silences import Silences, quorum_outages
from pykraft.toolkit.log.files.text.coverage import Coverage
from pykraft.toolkit.log.files.text.excerpt import fields_set_by
from pykraft.toolkit.log.files.text.parser import TextRecord
from pykraft.toolkit.log.records.formatting import brokers_text
from pykraft.toolkit.log.timeline.points import Window

NOT_ENDED: Final = "no missing record has ended it"
READ_ALL: Final = "Diagnose the whole log before you change anything: the excerpt does not show the cause."


def proven_problems(coverage: Coverage, window: Window, is_chosen: Callable[[str], bool] | None) -> list[Problem]:
    """Return the problems that an incomplete log proves: bad states at the window's end, and events within it."""
    facts = _Facts(is_exact=coverage.is_exact)
    for record in coverage.records:
        if record.offset <= window.last:
            facts.add(record, is_inside=record.offset >= window.first and record.timestamp_ms >= window.first_ms)
    facts.reach(window.last + 1)
    problems: dict[Explanation, Problem] = {}
    for explanation, subject in (*facts.states(), *facts.events()):
        if is_chosen is None or (subject.topic is not None and is_chosen(subject.topic)):
            problems.setdefault(explanation, explanation.of()).subjects.append(subject)
    return [*problems.values()]


def proven_outages(coverage: Coverage, window: Window) -> Iterator[Problem]:
    """Yield the quorum outages for which the excerpt has both the last record before and the first record after."""
    silences, elections = Silences(), 0
    if coverage.is_exact:
        for record in coverage.records:
            if record.timestamp_ms and record.offset <= window.last:
                # A gap can hide epochs, and lines without their batch have none, so only the elections seen count.
                elections += record.control_type == ControlRecordType.LEADER_CHANGE
                silences.add(record.offset, record.timestamp_ms, elections, is_no_op=record.value == NO_OP_VALUE)
    yield from quorum_outages(silences.within(window), "; that was planned if all brokers had been shut down")


class _Facts:
    """Collects the states and events that the records of an incomplete log prove."""

    def __init__(self, *, is_exact: bool) -> None:
        self._is_exact, self._offset = is_exact, -1
        self._known_from = 0
        """The first offset after the latest gap in the text dump. State from before it may be out of date."""
        self._names: dict[Uuid, str] = {}
        self._values = defaultdict[PartitionKey, dict[str, Any]](dict)
        self._min_isrs: dict[str, int] = {}
        self._changed: dict[PartitionKey, Mark] = {}
        self._offline: dict[PartitionKey, Mark] = {}
        self._fenced: dict[int, tuple[Mark, int]] = {}
        """Maps each fenced broker's id to when it was fenced and its broker epoch at that time."""
        self._unclean: dict[PartitionKey, tuple[Mark, int]] = {}
        self._outages: dict[PartitionKey, Mark] = {}
        self._lost_sessions: dict[int, Repeats] = {}
        self._quorum = QuorumTracker()

    def reach(self, offset: int) -> None:
        """Advance to `offset`. If records before it may be missing, discard the state that they could have changed."""
        if offset > self._offset + 1 or not self._is_exact:
            self._known_from, self._min_isrs = offset, {}
            self._values.clear()
        self._offset = offset

    def add(self, record: TextRecord, *, is_inside: bool) -> None:
        self.reach(record.offset)
        mark = Mark(record.offset, record.timestamp_ms if self._is_exact else 0)
        if record.control_type is None and record.value and record.value != NO_OP_VALUE:
            self._apply(decode_record(record.value).message, mark)
        elif record.control_type == ControlRecordType.LEADER_CHANGE and mark.time_ms and is_inside:
            self._quorum.add_election(mark)
        if not is_inside:
            self._unclean, self._outages, self._lost_sessions = {}, {}, {}

    def _apply(self, message: Message, mark: Mark) -> None:
        match message:
            case PartitionRecord() | PartitionChangeRecord():
                self._change(message, mark)
            case TopicRecord():
                self._names[message.topic_id] = message.name
            case RemoveTopicRecord():
                self._min_isrs = {}
                for each in (self._values, self._offline, self._unclean, self._outages):
                    for key in [key for key in each if key[0] == message.topic_id]:
                        del each[key]
            case ConfigRecord(resource_type=ResourceType.TOPIC, value=value) if message.name == MIN_ISR:
                self._min_isrs[message.resource_name] = topic_integer({MIN_ISR: value or ""}, MIN_ISR) or 0
            case AbortTransactionRecord():
                self._offline, self._min_isrs = {}, {}
                self._values.clear()
            case _:
                self._apply_to_broker(message, mark)

    def _apply_to_broker(self, message: Message, mark: Mark) -> None:
        match message:
            case (
                FenceBrokerRecord(id=key, epoch=epoch)
                | BrokerRegistrationChangeRecord(broker_id=key, broker_epoch=epoch, fenced=1)
            ):
                self._fenced[key] = mark, epoch
            case (
                UnfenceBrokerRecord(id=key, epoch=epoch)
                | BrokerRegistrationChangeRecord(broker_id=key, broker_epoch=epoch, fenced=-1)
            ):
                since, fenced_epoch = self._fenced.pop(key, (mark, None))
                if fenced_epoch == epoch and since.time_ms:
                    self._lost_sessions[key] = repeated(self._lost_sessions.get(key), since, FLAP_GAP_MS)
            case RegisterBrokerRecord(fenced=True) if self._is_exact and not mark.time_ms:  # It is in the snapshot.
                self._fenced[message.broker_id] = mark, message.broker_epoch
            case RegisterBrokerRecord() | UnregisterBrokerRecord():  # Every start is fenced at first.
                self._fenced.pop(message.broker_id, None)

    def _change(self, record: PartitionRecord | PartitionChangeRecord, mark: Mark) -> None:
        key, new = (record.topic_id, record.partition_id), fields_set_by(record)
        values, leader = self._values[key], new.get("leader")
        if leader == NO_LEADER:
            self._offline[key] = mark
        elif leader is not None:
            if (since := self._offline.pop(key, None)) is not None:
                self._outages[key] = since
            if (
                isinstance(record, PartitionChangeRecord)
                and record.leader_recovery_state == LeaderRecoveryState.RECOVERING
            ):
                self._unclean[key] = mark, leader
        elif len(new.get("isr", ())) > 1 and "leader" not in values and key in self._offline:
            self._outages[key] = self._offline.pop(key)  # Only a leader can have added a replica.
        live_isr = new["isr"] if len(new.get("isr", ())) > 1 else ()
        for broker in (leader, *live_isr):
            if broker in self._fenced and self._fenced[broker][0].offset < self._known_from:
                del self._fenced[broker]  # A missing record must have unfenced it.
        # Without a new assignment, whoever has been in the ISR is still a replica.
        holders = new.get("replicas") or [*values.get("holders", ()), *new.get("isr", ())]
        values.update(new, holders={*holders})
        self._changed[key] = mark

    def _subject(self, key: PartitionKey, mark: Mark) -> Subject:
        return Subject(mark, self._names.get(key[0]) or uuid_to_text(key[0]), key[1])

    def _explanation(
        self, kind: str, predicate: str, cause: str, repair: str = READ_ALL, assumed: str | None = None
    ) -> Explanation:
        return Explanation(
            kind, f"{predicate} at {'{when}' if self._is_exact else 'some time'}", cause, repair, assumed
        )

    def _state(self, kind: str, predicate: str, mark: Mark) -> Explanation:
        if mark.offset >= self._known_from:
            return self._explanation(kind, predicate, "that lasts to the end of the excerpt")
        return self._explanation(kind, predicate, "a missing record may have ended that", assumed=NOT_ENDED)

    def states(self) -> Iterator[tuple[Explanation, Subject]]:
        for key, mark in self._offline.items():
            yield self._state("offline-partition", "had no leader", mark), self._subject(key, mark)
        for broker, (mark, _) in self._fenced.items():
            yield self._state("fenced-broker", "had been fenced", mark), Subject(mark, broker=broker)
        for key, values in self._values.items():
            subject = self._subject(key, self._changed[key])
            if values.get("adding_replicas") or values.get("removing_replicas"):
                yield self._state("stuck-reassignment", "had an unfinished reassignment", subject.since), subject
            elif "isr" in values and key not in self._offline and (out := sorted(values["holders"] - {*values["isr"]})):
                cause, needed = f"the ISR lacks {brokers_text(out)}", self._min_isrs.get(subject.topic or "", 0)
                if len(values["isr"]) < needed:
                    cause += f", and {MIN_ISR} is {needed}"
                kind = "under-min-isr" if len(values["isr"]) < needed else "under-replicated"
                yield (
                    self._explanation(kind, f"had only {counted(len(values['isr']), 'replica')} in sync", cause),
                    subject,
                )

    def events(self) -> Iterator[tuple[Explanation, Subject]]:
        for key, (mark, leader) in self._unclean.items():
            cause = f"broker {leader} became leader although it may have lacked messages"
            repair = "Check consumers for offset resets."
            yield (
                self._explanation("unclean-election", "had an unclean election", cause, repair),
                self._subject(key, mark),
            )
        for key, mark in self._outages.items():
            cause, repair = "a later record shows a leader again", "None, if you had stopped its brokers."
            yield self._explanation("past-outage", "had no leader", cause, repair), self._subject(key, mark)
        for broker, (first, _, times) in self._lost_sessions.items():
            kind = "flapping-broker" if times >= REPEATS_MIN else "past-fencing"
            how_often = f", and that happened at least {times} times" if times > 1 else ""
            cause = f"the same process came back{how_often}"
            yield self._explanation(kind, "lost a session", cause), Subject(first, broker=broker)
        if self._quorum.storm is not None:
            elections = self._quorum.storm.elections
            cause = f"the quorum elected at least {elections.times} leaders in {elections.span}"
            yield self._explanation("election-storm", "was in an election storm", cause), Subject(elections.first)
