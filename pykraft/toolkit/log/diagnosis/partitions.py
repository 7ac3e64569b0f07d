"""Reports the problems of partitions, grouping partitions with the same cause into one problem."""

from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from itertools import count
from typing import Final, Literal, NamedTuple

from pykraft.common.wording import counted, listed
from pykraft.core.image.model import ConfigResource, PartitionRegistration, ResourceType
from pykraft.core.image.partition_tallies import PartitionKey
from pykraft.toolkit.log.diagnosis.addresses import shared_addresses
from pykraft.toolkit.log.diagnosis.health import Moment, open_transaction_of
from pykraft.toolkit.log.diagnosis.last_replicas import last_in_sync, may_run_empty, most_complete_first
from pykraft.toolkit.log.diagnosis.min_isr import MIN_ISR, MinIsr, highest_level
from pykraft.toolkit.log.diagnosis.partition_health import Departure, PartitionHealth
from pykraft.toolkit.log.diagnosis.problems import Explanation, Mark, Problem, Subject
from pykraft.toolkit.log.diagnosis.risks import THROTTLE_RATES, THROTTLED_REPLICAS, allows_unclean_elections
from pykraft.toolkit.log.diagnosis.topics import earlier_reduction
from pykraft.toolkit.log.records.formatting import DAY_MS, UNFENCED, broker_state, brokers_text, duration
from pykraft.toolkit.log.timeline.changes import target_replicas
from pykraft.toolkit.log.timeline.partial_image import UNKNOWN

_AFTER_A_LOSS: Final = "Check consumers for offset resets, and produce the lost messages again."
_START_WITH_DISKS: Final = "Start {who} only with the old disks."
_LACKS_DIRECTORY: Final = "without the replica's log directory, which has failed or was removed"
_THROTTLED: Final = "running but not in sync under a replication throttle"
SIMILAR_PROBLEMS_MAX: Final = 3
"""If more than this many problems differ only in their brokers, they are merged into one summary."""


class _Replica(NamedTuple):
    """An out-of-sync replica, with the text fragments that describe it.

    `state` completes "broker N is ...". `repair` is a template with `{who}` for the broker. In a summary, `in_general`
    replaces a `state` that names another broker.
    """

    broker: int
    state: str
    repair: str
    in_general: str = ""


_Replicas = tuple[_Replica, ...]


class _Family(NamedTuple):
    """A group of problems that differ only in the brokers involved, with all replicas that they affect."""

    members: set[Explanation]
    replicas: set[_Replica]


class _Verdict(NamedTuple):
    """A problem of a partition, which `explain(*facts)` describes. `change` is an earlier loss of replicas.

    If `family` is set, it is a function that summarizes similar problems, the replicas concerned, and further facts.
    """

    explain: Callable[..., Explanation]
    facts: tuple[Hashable, ...]
    change: str | None = None
    family: tuple[Callable[..., Explanation], _Replicas, tuple[Hashable, ...]] | None = None


_Found = tuple[_Verdict, Subject]


def partition_problems(moment: Moment) -> Iterable[Problem]:
    """Return the current problems and past outages of the partitions of the topics being diagnosed."""
    builder, examiner, tracker = _Builder(moment), _Examiner(moment), moment.health.partitions
    premise = moment.now_ms // DAY_MS, open_transaction_of(moment.image)  # A time of another day has its date.
    groups = moment.health.problem_verdicts.groups(tracker.unhealthy_keys, examiner.examine, premise)
    if not moment.has_all_topics:
        groups = {
            verdict: {key: each for key, each in subjects.items() if each.topic in moment.topics}
            for verdict, subjects in groups.items()
        }
    place = dict(zip(tracker.unhealthy_keys(), count())).__getitem__
    present = (each for each in groups.items() if each[1])
    for verdict, subjects in sorted(present, key=lambda each: min(map(place, each[1]))):
        builder.add_all(verdict, subjects.values())
    for (_, number), (topic, elections, leader, in_sync) in tracker.unclean.items():
        is_enabled = allows_unclean_elections(moment.image, topic)
        builder.add(Subject(elections.last, topic, number), _unclean, leader, in_sync, elections.times, is_enabled)
    for (_, number), (topic, elections, leader, _) in tracker.empty_leaders.items():
        builder.add(Subject(elections.last, topic, number), _empty_leader, leader)
    for (_, number), (topic, began, end, leader, departure) in tracker.outages.items():
        if all(map(moment.health.brokers.is_in_mass_fencing, (began.first, began.last))):
            continue  # No number of replicas would have helped.
        span = duration(end.time_ms - began.last.time_ms) if began.last.time_ms else ""
        builder.add(Subject(began.last, topic, number), _past_outage, leader, began.times, span, departure)
    return builder.problems()


def assumption(setting: MinIsr) -> str | None:
    """Return `min.insync.replicas=N` if the value is assumed, or None if it comes from the log."""
    return f"{MIN_ISR}={setting.value}" if setting.is_assumed else None


class _Builder:
    def __init__(self, moment: Moment) -> None:
        self._moment = moment
        self._families: dict[tuple[Callable[..., Explanation], tuple[Hashable, ...]], _Family] = {}
        self._found: dict[Explanation, Problem] = {}
        self._by_facts: dict[Hashable, Problem] = {}
        self._after_reduction: set[Explanation] = set()

    def problems(self) -> list[Problem]:
        """Return the collected problems. Large groups that differ only in their brokers get a shared summary."""
        summaries: dict[Explanation, Explanation] = {}
        for (summarize, facts), family in self._families.items():
            if len(family.members) > SIMILAR_PROBLEMS_MAX:
                general = {
                    each._replace(state=each.in_general or each.state, in_general="") for each in family.replicas
                }
                summary = summarize(tuple(sorted(general)), *facts)
                if family.members & self._after_reduction:
                    summary = summary._replace(
                        cause=f"{summary.cause}; an earlier change has left some with fewer replicas"
                    )
                summaries |= dict.fromkeys(family.members, summary)
        return [problem._replace(summary=summaries.get(explanation)) for explanation, problem in self._found.items()]

    def add(self, subject: Subject, explain: Callable[..., Explanation], *facts: Hashable) -> None:
        """Add a partition to the problem that `explain(*facts)` describes, if its topic is being diagnosed."""
        if subject.topic in self._moment.topics:
            self.add_all(_verdict(self._moment, subject, explain, facts), [subject])

    def add_all(self, verdict: _Verdict, subjects: Iterable[Subject]) -> None:
        """Add partitions to the problem of a verdict, and that problem to its family."""
        problem = self._by_facts.get(verdict[:3])
        if problem is None:
            explanation = verdict.explain(*verdict.facts)
            if verdict.change is not None:
                explanation = explanation._replace(cause=f"{explanation.cause}; {verdict.change}")
                self._after_reduction.add(explanation)
            problem = self._by_facts[verdict[:3]] = self._found.setdefault(explanation, explanation.of())
        problem.subjects.extend(subjects)
        if verdict.family is not None and verdict.family[1]:
            summarize, replicas, facts = verdict.family
            family = self._families.setdefault((summarize, facts), _Family(set(), set()))
            family.members.add(problem.explanation)
            family.replicas.update(replicas)


def _verdict(
    moment: Moment, subject: Subject, explain: Callable[..., Explanation], facts: tuple[Hashable, ...]
) -> _Verdict:
    return _Verdict(explain, facts, earlier_reduction(moment, subject) if explain in _OUTAGES else None)


class _Examiner:
    def __init__(self, moment: Moment) -> None:
        self._moment, self._image = moment, moment.image
        self._shared = {key: each for each in shared_addresses(moment.image) for key in each.brokers}

    def _lagging(
        self, subject: Subject, explain: Callable[..., Explanation], replicas: _Replicas, *facts: Hashable
    ) -> _Found:
        """Return a verdict about out-of-sync replicas, using `explain` also for the summary of similar problems."""
        verdict = _verdict(self._moment, subject, explain, (replicas, *facts))
        return _Verdict(*verdict[:3], (explain, replicas, facts)), subject

    def examine(self, key: PartitionKey) -> Iterator[_Found]:
        """Yield a verdict for a partition's worst condition, and another if it is being reassigned."""
        if (health := self._moment.health.partitions.health_of(key, self._image)) is None:
            return
        topic, number, state = health[:3]
        if health.offline:
            yield self._examine_offline(health, health.offline)
        elif since := health.under_min_isr or health.under_replicated:
            missing = self._replicas(
                health, [each for each in state.replicas if each not in state.isr + state.adding_replicas]
            )
            if health.under_min_isr:
                settings, leader = self._moment.health.partitions.min_isr, self._image.brokers.get(state.leader)
                is_sure = leader is not None and not leader.is_migrating_zk_broker and highest_level(leader) is not None
                configured = settings.configured(topic, state.leader, self._image)
                replicas = len(state.isr) + len(missing)
                too_few = replicas if replicas < settings.effective(topic, state, self._image) else None
                facts = len(state.isr), configured, too_few, is_sure
                yield self._lagging(Subject(since, topic, number), _under_min_isr, missing, *facts)
            else:
                yield self._lagging(Subject(since, topic, number), _under_replicated, missing)
        if health.reassigning:
            waiting = self._replicas(health, [each for each in target_replicas(state) if each not in state.isr])
            yield self._lagging(Subject(health.reassigning, topic, number), _reassigning, waiting, bool(health.offline))

    def _examine_offline(self, health: PartitionHealth, since: Mark) -> _Found:
        state, brokers = health.state, self._moment.health.brokers.health
        last = tuple(self._last_replica(key, health) for key in last_in_sync(health))
        others = []
        for key in sorted({*state.replicas} - {each.broker for each in last}):
            is_back = key in brokers and brokers[key].since > since
            obstacle = self._obstacle(key, state) or (f"{'back' if is_back else 'running'} but not in sync", "")
            others.append(_Replica(key, *obstacle))
        subject = Subject(since, health.topic, health.number)
        facts = last, tuple(others), most_complete_first(self._moment, health)
        verdict = _verdict(self._moment, subject, _offline, facts)
        return verdict._replace(family=(_many_offline, last, (bool(others),))), subject

    def _last_replica(self, key: int, health: PartitionHealth) -> _Replica:
        if key in health.emptied:
            return _Replica(key, "back with new log directories", _START_WITH_DISKS)
        if self._lacks_directory(key, health.state):
            return _Replica(key, _LACKS_DIRECTORY, "Do not replace that disk of {who}: repair it, and restart.")
        reason, repair = self._obstacle(key, health.state) or (
            "running, but has not been elected",
            "Run `kafka-leader-election --election-type preferred`.",
        )
        broker = self._image.brokers.get(key)
        is_up = broker is not None and (
            broker_state(broker) == UNFENCED or self._moment.health.brokers.health[key].starts is not None
        )
        return _Replica(
            key, reason, repair if is_up and not may_run_empty(self._moment, key, health) else _START_WITH_DISKS
        )

    def _lacks_directory(self, key: int, state: PartitionRegistration) -> bool:
        """Return whether the registration of broker `key` lacks the log directory of its replica."""
        broker = self._image.brokers.get(key)
        return broker is not None and key in state.replicas and not broker.has_online_directory(state.directory(key))

    def _replicas(self, health: PartitionHealth, ids: Sequence[int]) -> _Replicas:
        return tuple(self._lagging_replica(key, health) for key in sorted(ids))

    def _lagging_replica(self, key: int, health: PartitionHealth) -> _Replica:
        if obstacle := self._obstacle(key, health.state):
            return _Replica(key, *obstacle)
        return _Replica(key, *self._slowness(key, health))

    def _obstacle(self, key: int, state: PartitionRegistration) -> tuple[str, str] | None:
        """Return (reason, repair advice) if the replica on broker `key` is out of service, else None."""
        broker = self._image.brokers.get(key)
        if broker is None:
            return "not registered", "Start {who}, or reassign the replicas to other brokers."
        if broker.fenced and self._moment.health.brokers.health[key].starts:
            return "still starting", "Let {who} finish starting."
        if broker.fenced:
            return "fenced", "Start {who}."
        if broker_state(broker) != UNFENCED:
            return "in controlled shutdown", "Start {who} after the shutdown."
        if self._lacks_directory(key, state):
            return _LACKS_DIRECTORY, "Repair or replace that disk of {who}, and restart."
        return None

    def _slowness(self, key: int, health: PartitionHealth) -> tuple[str, str, str]:
        """Return (cause, repair, cause for a summary) for a running follower that is out of sync."""
        leader, image = health.state.leader, self._image
        if (shared := self._shared.get(leader)) is not None:
            cause = f"cut off from its leader, since {brokers_text(shared.brokers)} share the address {shared.address}"
            return cause, "Give each broker its own address in advertised.listeners.", ""
        for side, broker in enumerate((leader, key)):
            rates = (
                image.configs.get(ConfigResource(ResourceType.BROKER, each), {}).get(THROTTLE_RATES[side])
                for each in (str(broker), "")
            )
            if image.topic_configs(health.topic).get(THROTTLED_REPLICAS[side]) and (
                rate := next(filter(None, rates), None)
            ):
                cause = f"running but not in sync, and {THROTTLE_RATES[side]} of broker {broker} is {rate}"
                return cause, "If {who} cannot catch up, raise or remove the throttle.", _THROTTLED
        return "running but not in sync", "If {who} cannot catch up, check replica fetchers, throttles and disks.", ""


def _grouped(replicas: _Replicas, field: Literal["state", "repair"]) -> list[tuple[str, list[int]]]:
    found: dict[str, set[int]] = {}
    for each in replicas:
        found.setdefault(getattr(each, field), set()).add(each.broker)
    return sorted((text, sorted(ids)) for text, ids in found.items())


def _are(ids: Sequence[object]) -> str:
    return "is" if len(ids) == 1 else "are"


def _states(replicas: _Replicas, noun: Callable[..., str] = brokers_text) -> str:
    """Say why replicas are not in sync, such as `brokers 1 and 2 are fenced; 3 is back but not in sync`."""
    groups = enumerate(_grouped(replicas, "state"))
    return "; ".join(f"{(listed if at else noun)(ids)} {_are(ids)} {state}" for at, (state, ids) in groups)


def _repairs(replicas: _Replicas) -> str:
    return " ".join(repair.format(who=brokers_text(ids)) for repair, ids in reversed(_grouped(replicas, "repair")))


def _offline(last: _Replicas, others: _Replicas, most_complete: tuple[int, ...]) -> Explanation:
    causes, repair = ["no replica is known to be in sync"], "Start all replicas."
    if last:
        role = "was the last in-sync replica" if len(last) == 1 else "were the last in-sync replicas"
        states = " or ".join(state for state, _ in _grouped(last, "state"))
        causes, repair = (
            [f"{brokers_text([each.broker for each in last])} {role} and {_are(last)} {states}"],
            _repairs(last),
        )
    choice = None
    if len(last) == 1 and not others:
        causes.append("there is no other replica")
    if others:
        causes.append(_states(others, listed))
        choice = "`kafka-dump-log` shows the last offset on each disk"
        if len(others) == 1:
            choice = f"broker {others[0].broker}"
        elif most_complete:
            choice = f"by the log, broker {', else '.join(map(str, most_complete))}, if it has its old disks; {choice}"
    repair = f"{repair} {_last_resort(choice)}"
    return Explanation("offline-partition", "{has} been offline since {when}", "; ".join(causes), repair)


def _last_resort(choice: str | None) -> str:
    """Advise how to go on without the last in-sync replicas. `choice` names the successor, if there are others."""
    if choice is None:
        return (
            "If the messages there are lost, no other replica has them: start the broker after all other repairs, and"
            " run `kafka-leader-election --election-type preferred`."
        )
    return (
        f"If the messages there are lost, start the most complete other replica first ({choice}). Stop the brokers"
        " before it in the replica list, and when they are fenced, run `kafka-leader-election --election-type unclean`"
        " for that partition only. The messages that the new leader lacks are lost."
    )


def _many_offline(last: _Replicas, has_others: bool) -> Explanation:
    choice = "`pykraft log diagnose --json` names it for each partition" if has_others else None
    cause = f"their last in-sync replicas cannot lead: {_states(last)}"
    repair = f"{_repairs(last)} {_last_resort(choice)}"
    return Explanation("offline-partition", "{has} been offline since {when}", cause, repair)


def _under_min_isr(
    missing: _Replicas, in_sync: int, setting: MinIsr, too_few: int | None, is_sure: bool
) -> Explanation:
    """Explain an ISR below min.insync.replicas.

    `too_few` is the replication factor if that is itself below min.insync.replicas, and otherwise None.
    """
    needs = f"{MIN_ISR} is {'assumed to be ' if setting.is_assumed else ''}{setting.value}"
    cause = f"{needs} and {counted(in_sync, 'replica')} {'is' if in_sync == 1 else 'are'} in sync"
    predicate, repair = "{has} rejected writes with acks=all since {when}", _repairs(missing)
    if missing:
        cause += f"; {_states(missing)}"
    if too_few is not None:
        repair = f"Lower the topic's {MIN_ISR} or add replicas: the replication factor is {too_few}."
        predicate += "" if is_sure or missing else ", if the leader is older than Kafka 3.7"
    return Explanation("under-min-isr", predicate, cause, repair, assumption(setting))


def _under_replicated(missing: _Replicas) -> Explanation:
    return Explanation(
        "under-replicated", "{has} been under-replicated since {when}", _states(missing), _repairs(missing)
    )


def _reassigning(waiting: _Replicas, is_offline: bool) -> Explanation:
    cancel = "`kafka-reassign-partitions --cancel` ends the reassignment."
    cause, repair = _states(waiting), f"{_repairs(waiting)} {cancel}"
    if is_offline:
        cause, repair = "there is no leader to copy from", "Bring the partition online first."
    elif not waiting:
        cause, repair = "all target replicas are in sync, but it has not completed", cancel
    elif all(each.state.startswith("running") for each in waiting):
        cause += "; the log does not show the progress of the copy"
    return Explanation("stuck-reassignment", "{has} had an unfinished reassignment since {when}", cause, repair)


def _unclean(leader: int, in_sync: tuple[int, ...], elections: int, is_enabled: bool) -> Explanation:
    cause = f"broker {leader} became leader without being in sync"
    if in_sync == (leader,):
        cause = (
            f"broker {leader} became leader again after an unclean shutdown, so messages that it had not flushed"
            " are lost"
        )
    elif in_sync:
        cause += f", so messages that only {listed(sorted(in_sync))} had are lost"
    predicate = "had an unclean election at {when}"
    if elections > 1:
        predicate = f"had {elections} unclean elections, the last at {{when}}"
    again = " unclean.leader.election.enable is true, so this can happen again." if is_enabled else ""
    return Explanation("unclean-election", predicate, cause, _AFTER_A_LOSS + again)


def _empty_leader(leader: int) -> Explanation:
    cause = (
        f"broker {leader} became leader after it had come back with new log directories, so all earlier messages are"
        " lost unless its data was copied there"
    )
    repair = (
        f"{_AFTER_A_LOSS} Before a broker returns with an empty disk, hold an unclean election for its offline"
        " partitions, which loses the messages that the elected replica lacks."
    )
    return Explanation("empty-leader", "got a leader with an empty disk at {when}", cause, repair)


def _past_outage(leader: int, times: int, span: str, departure: Departure) -> Explanation:
    how_often = f" {times} times, last" if times > 1 else ""
    how_long = f" for {span}" if span else ""
    predicate = f"went offline{how_often} at {{when}}{how_long}"
    if departure is Departure.HASTY_SHUTDOWN:
        cause = f"broker {leader} was shut down as the leader, while another replica was running but not in sync"
        repair = "In a rolling restart, wait until every ISR is full before you stop the next broker."
        return Explanation("past-outage", predicate, cause, repair)
    lost = "the leader failed" if leader == UNKNOWN else f"broker {leader} was the leader"
    cause = f"{lost}, and no other replica in sync could take over"
    return Explanation("past-outage", predicate, cause, "Keep at least two replicas in sync.")


_OUTAGES: Final = _offline, _under_min_isr, _past_outage
"""The explanations of faults that a partition with more replicas might have survived."""
