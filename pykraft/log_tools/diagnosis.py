"""What is wrong with a cluster at one point of its log: since when, why, and what would repair it."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator, Sequence
from typing import Final, NamedTuple

import msgspec

from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import NO_LEADER
from pykraft.log_tools.changes import target_replicas
from pykraft.log_tools.formatting import BAD, DAY_MS, WARN, broker_state, brokers_text, clock, counted, duration, listed
from pykraft.log_tools.history import unknown_topic
from pykraft.log_tools.playback import Playback
from pykraft.log_tools.points import Window
from pykraft.log_tools.recorded import Progress, RecordedLog
from pykraft.log_tools.witness import MIN_ISR, Mark, MinIsr, Trouble, Witness

KINDS: Final = {
    "offline-partition": BAD,
    "unclean-election": BAD,
    "under-min-isr": BAD,
    "fenced-broker": BAD,
    "flapping-broker": WARN,
    "stuck-reassignment": WARN,
    "under-replicated": WARN,
}
"""The tone of each kind of problem, the worst first."""
_UNCLEAN_ELECTION: Final = "kafka-leader-election --election-type unclean"


class Finding(msgspec.Struct, frozen=True, omit_defaults=True):
    """One problem of one partition or broker. It began at `offset` and `timestamp_ms`; the time is None if the problem
    is older than the log. `assumed` names a setting that the finding depends on and the log does not have."""

    kind: str
    offset: int
    timestamp_ms: int | None
    text: str
    repair: str
    topic: str | None = None
    partition: int | None = None
    broker: int | None = None
    assumed: str | None = None


class Member(NamedTuple):
    """A partition or a broker that has a problem. A broker has no topic."""

    topic: str | None
    number: int
    since: Mark

    @property
    def name(self) -> str:
        """The name in a sentence: `orders-7` or `Broker 3`."""
        return f"Broker {self.number}" if self.topic is None else f"{self.topic}-{self.number}"


class Problem(NamedTuple):
    """A cause and all that suffer from it. `predicate` has the fields `has` and `when`."""

    kind: str
    predicate: str
    cause: str
    repair: str
    assumed: str | None
    now_ms: int
    members: list[Member]

    @property
    def text(self) -> str:
        """One sentence for all members."""
        if len(self.members) == 1:
            return self._sentence(self.members[0].name, "has", self.members[0].since)
        return self._sentence(counted(len(self.members), "partition"), "have", min(each.since for each in self.members))

    def findings(self) -> Iterator[Finding]:
        """Yield a finding for each member."""
        for member in sorted(self.members):
            topic, number, since = member
            yield Finding(
                self.kind, since.offset, since.time_ms or None, self._sentence(member.name, "has", since), self.repair,
                topic, None if topic is None else number, number if topic is None else None, self.assumed,
            )  # fmt: skip

    def topics(self) -> list[tuple[str, list[int]]]:
        """Return the partitions by topic. Topics with few come first, since their partitions can be named."""
        found: dict[str, list[int]] = {}
        for topic, number, _ in self.members:
            if topic is not None:
                found.setdefault(topic, []).append(number)
        return sorted(((topic, sorted(each)) for topic, each in found.items()), key=lambda pair: (len(pair[1]), pair))

    def _sentence(self, subject: str, has: str, since: Mark) -> str:
        return f"{subject} {self.predicate.format(has=has, when=_when(since, self.now_ms))}: {self.cause}."


class Diagnosis(NamedTuple):
    """The problems after the record at `offset`, the worst first, and the settings that were assumed."""

    offset: int
    timestamp_ms: int
    problems: list[Problem]
    assumed: str | None

    def findings(self) -> list[Finding]:
        """Return a finding for each partition or broker of each problem."""
        return [finding for problem in self.problems for finding in problem.findings()]


def diagnose(
    log: RecordedLog, window: Window, topic: str | None, static_min_isr: int, progress: Progress | None = None
) -> Diagnosis:
    """Diagnose the cluster at the end of a window. Unclean elections and flapping count only inside the window.

    Raises SubjectError, LogError, OSError.
    """
    playback = Playback(log, window, progress, is_whole=True)
    image = playback.image
    witness, is_inside = Witness(image, static_min_isr), False

    def reach(offset: int, time_ms: int) -> None:
        nonlocal is_inside
        if offset >= window.first and time_ms >= window.first_ms:
            witness.forget_events()
            is_inside = True

    for step in playback.steps():
        assert not isinstance(step, str)
        if not isinstance(step, list):
            if not is_inside:
                reach(image.offset, step.time_ms)
            witness.add(step, playback.offset_of)
            continue
        for offset, time_ms, of_topic, number, before, after in step:
            if topic in (None, of_topic.name):
                if not is_inside:
                    reach(offset, time_ms)
                witness.add_partition(of_topic, number, before, after, image, Mark(offset, time_ms))
    if not is_inside:
        witness.forget_events()
    if topic is not None and topic not in image.topics_by_name:
        raise unknown_topic(topic, image.topics_by_name)
    found = problems(witness, image, playback.time_ms, None if topic is None else topic.__eq__)
    names = image.topics_by_name if topic is None else [topic]
    settings = (witness.min_isr(name, NO_LEADER, image) for name in names)
    assumed = next((_assumption(each) for each in settings if each.is_assumed), None)
    return Diagnosis(image.offset, playback.time_ms, found, assumed)


def problems(
    witness: Witness, image: MetadataImage, now_ms: int, is_chosen: Callable[[str], bool] | None = None
) -> list[Problem]:
    """Return the problems at the witness's last step, the worst first; only those of some topics and their brokers
    with `is_chosen`."""
    doctor = _Doctor(witness, image, now_ms)
    for (_, number), trouble in witness.troubles.items():
        if is_chosen is None or is_chosen(trouble.topic):
            doctor.examine_partition(number, trouble)
    for (_, number), unclean in witness.unclean.items():
        if is_chosen is None or is_chosen(unclean.topic):
            doctor.add(Member(unclean.topic, number, unclean.mark), doctor.unclean, *unclean[2:])
    brokers = set(image.brokers)
    if is_chosen is not None:
        topics = (topic for name, topic in image.topics_by_name.items() if is_chosen(name))
        brokers &= {each for topic in topics for state in topic.partitions.values() for each in state.replicas}
    for key in sorted(brokers):
        doctor.examine_broker(key)
    order = [*KINDS]
    return sorted(doctor.found.values(), key=lambda each: (order.index(each.kind), -len(each.members)))


def _when(mark: Mark, now_ms: int) -> str:
    if not mark.time_ms:
        return f"offset {mark.offset} or earlier"
    return clock(mark.time_ms, with_day=mark.time_ms // DAY_MS != now_ms // DAY_MS)


def _assumption(setting: MinIsr) -> str:
    return f"{MIN_ISR}={setting.value}"


def _are(ids: Sequence[int]) -> str:
    return "is" if len(ids) == 1 else "are"


class _Words(NamedTuple):
    kind: str
    predicate: str
    cause: str
    repair: str
    assumed: str | None = None


class _Doctor:
    """Groups the partitions and brokers by cause. The words for a cause are made once."""

    def __init__(self, witness: Witness, image: MetadataImage, now_ms: int) -> None:
        self._witness, self._image, self._now_ms = witness, image, now_ms
        self.found: dict[Hashable, Problem] = {}
        self._by_facts: dict[Hashable, Problem] = {}

    def add(self, member: Member, explain: Callable[..., _Words], *facts: Hashable) -> None:
        """Add a member to the problem that `explain` describes from the facts."""
        problem = self._by_facts.get((explain, facts))
        if problem is None:
            words = explain(*facts)
            key = words, member.number if member.topic is None else None  # Each broker is a problem of its own.
            problem = self._by_facts[explain, facts] = self.found.setdefault(key, Problem(*words, self._now_ms, []))
        problem.members.append(member)

    def examine_partition(self, number: int, trouble: Trouble) -> None:
        """Add the worst state of a partition, and its reassignment."""
        topic, state = trouble.topic, trouble.state
        if trouble.offline:
            last = state.isr or state.elr or state.last_known_elr or (trouble.last_leader,)
            last = tuple(each for each in last if each != NO_LEADER)
            others = tuple(each for each in state.replicas if each not in last)
            back = tuple(each for each in others if self._witness.brokers.get(each, trouble.offline) > trouble.offline)
            self.add(Member(topic, number, trouble.offline), self._offline, last, others, back)
        elif since := trouble.under_min_isr or trouble.under_replicated:
            missing = tuple([each for each in state.replicas if each not in state.isr + state.adding_replicas])
            if trouble.under_min_isr:
                setting = self._witness.min_isr(topic, state.leader, self._image)
                self.add(Member(topic, number, since), self._under_min_isr, missing, len(state.isr), setting)
            else:
                self.add(Member(topic, number, since), self._under_replicated, missing)
        if trouble.reassigning:
            waiting = tuple(each for each in target_replicas(state) if each not in state.isr)
            self.add(Member(topic, number, trouble.reassigning), self._reassigning, waiting, bool(trouble.offline))

    def examine_broker(self, key: int) -> None:
        """Add a broker that is fenced or flaps."""
        if self._image.brokers[key].fenced:
            self.add(Member(None, key, self._witness.brokers.get(key, Mark(self._image.offset, 0))), self._fenced, key)
        if flaps := self._witness.flapping.get(key):
            self.add(Member(None, key, flaps.first), self._flapping, key)

    def _down(self, ids: Sequence[int]) -> list[int]:
        return sorted(each for each in ids if broker_state(self._image.brokers.get(each)) != "unfenced")

    def _state(self, key: int, running: str) -> str:
        state = broker_state(self._image.brokers.get(key))
        return {"unfenced": running, "controlled shutdown": "in controlled shutdown"}.get(state, state)

    def _states(self, ids: Sequence[int], back: Sequence[int] = (), noun: Callable[..., str] = brokers_text) -> str:
        """Say why replicas are not in sync, such as `brokers 1 and 2 are fenced; 3 is back but not in sync`."""
        by_state: dict[str, list[int]] = {}
        for key in sorted(ids):
            running = f"{'back' if key in back else 'running'} but not in sync"
            by_state.setdefault(self._state(key, running), []).append(key)
        return "; ".join(
            f"{(listed if at else noun)(keys)} {_are(keys)} {state}"
            for at, (state, keys) in enumerate(sorted(by_state.items()))
        )

    def _bring_back(self, ids: Sequence[int]) -> str:
        down = self._down(ids)
        slow = sorted({*ids} - {*down})
        steps = [f"Start {brokers_text(down)}."] if down else []
        if slow:
            steps.append(f"If {brokers_text(slow)} cannot catch up, check replica fetchers, throttles and disks.")
        return " ".join(steps)

    def _offline(self, last: tuple[int, ...], others: tuple[int, ...], back: tuple[int, ...]) -> _Words:
        causes, repair = ["no replica is known to be in sync"], "Start all replicas."
        if last:
            last = tuple(sorted(last))
            states = " or ".join(sorted({self._state(each, "running but cannot lead") for each in last}))
            role = "was the last in-sync replica" if len(last) == 1 else "were the last in-sync replicas"
            causes = [f"{brokers_text(last)} {role} and {_are(last)} {states}"]
            down = self._down(last)
            repair = f"Start {brokers_text(down)}." if down else f"Check the log directories of {brokers_text(last)}."
        if others:
            causes.append(self._states(others, back, listed))
        if running := sorted({*others} - {*self._down(others)}):
            repair += (
                f" If that is impossible, `{_UNCLEAN_ELECTION}` elects {' or '.join(map(str, running))} and can lose"
                " messages."
            )
        return _Words("offline-partition", "{has} been offline since {when}", "; ".join(causes), repair)

    def _under_min_isr(self, missing: tuple[int, ...], in_sync: int, setting: MinIsr) -> _Words:
        needs = f"{MIN_ISR} is {'assumed to be ' if setting.is_assumed else ''}{setting.value}"
        cause = f"{needs} and {counted(in_sync, 'replica')} {'is' if in_sync == 1 else 'are'} in sync"
        repair = self._bring_back(missing)
        if missing:
            cause += f"; {self._states(missing)}"
        if in_sync + len(missing) < setting.value:
            repair = f"Lower {MIN_ISR} or add replicas: the replication factor is {in_sync + len(missing)}."
        assumed = _assumption(setting) if setting.is_assumed else None
        return _Words("under-min-isr", "{has} rejected writes with acks=all since {when}", cause, repair, assumed)

    def _under_replicated(self, missing: tuple[int, ...]) -> _Words:
        predicate = "{has} been under-replicated since {when}"
        return _Words("under-replicated", predicate, self._states(missing), self._bring_back(missing))

    def _reassigning(self, waiting: tuple[int, ...], is_offline: bool) -> _Words:
        cancel = "`kafka-reassign-partitions --cancel` ends the reassignment."
        cause, repair = self._states(waiting), f"{self._bring_back(waiting)} {cancel}"
        if is_offline:
            cause, repair = "there is no leader to copy from", "Bring the partition online first."
        elif not waiting:
            cause, repair = "all target replicas are in sync, but it has not completed", cancel
        elif not self._down(waiting):
            cause += "; the log does not show the progress of the copy"
        return _Words("stuck-reassignment", "{has} had an unfinished reassignment since {when}", cause, repair)

    def unclean(self, leader: int, in_sync: tuple[int, ...], elections: int) -> _Words:
        """Describe an unclean election."""
        cause = f"broker {leader} became leader without being in sync"
        if in_sync:
            cause += f", so messages that only {listed(sorted(in_sync))} had are lost"
        predicate = "had an unclean election at {when}"
        if elections > 1:
            predicate = f"had {elections} unclean elections, the last at {{when}}"
        repair = "Check consumers for offset resets, and produce the lost messages again."
        return _Words("unclean-election", predicate, cause, repair)

    def _fenced(self, key: int) -> _Words:
        broker, since = self._image.brokers[key], self._witness.brokers.get(key)
        cause, repair = "the controller gets no heartbeats from it", "Start it, or check its link to the controllers."
        if broker.in_controlled_shutdown:
            cause, repair = "it shut down in a controlled way", "Start it, or unregister it if it is gone for good."
        elif key in self._witness.starting:
            cause = "it has registered, but has not finished starting"
            repair = "Wait for its log recovery, and check that it can fetch the metadata log."
        elif since is None or not since.time_ms:
            cause = self._witness.earlier_cause
        return _Words("fenced-broker", "{has} been fenced since {when}", cause, repair)

    def _flapping(self, key: int) -> _Words:
        first, last, times = self._witness.flapping[key]
        cause = (
            f"it was fenced {times} times in {duration(last.time_ms - first.time_ms)} without a controlled shutdown,"
            f" last at {_when(last, self._now_ms)}"
        )
        repair = "Look for crashes, long GC pauses and network faults, and check broker.session.timeout.ms."
        return _Words("flapping-broker", "began to flap at {when}", cause, repair)
