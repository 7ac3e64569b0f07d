"""Puts the diagnosis together, for the command, the library and the page."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import NO_LEADER
from pykraft.log_tools.diagnosis.brokers import broker_problems
from pykraft.log_tools.diagnosis.health import HealthTracker, Moment
from pykraft.log_tools.diagnosis.partitions import assumption, partition_problems
from pykraft.log_tools.diagnosis.problems import KINDS, PROBLEM, Finding, Problem
from pykraft.log_tools.diagnosis.quorum import QuorumView, quorum_problems
from pykraft.log_tools.diagnosis.risks import broker_risks, cluster_risks, open_transaction, topic_risks
from pykraft.log_tools.formatting import counted
from pykraft.log_tools.history import unknown_topic
from pykraft.log_tools.playback import Playback
from pykraft.log_tools.points import NEVER, Window
from pykraft.log_tools.reader import Progress, StoredLog
from pykraft.protocol.messages.describe_quorum_response import PartitionData
from pykraft.protocol.records.abort_transaction_record import AbortTransactionRecord

NOT_IN_A_LOG: Final = (
    "whether clients reach the brokers, full or slow disks, consumer groups, the settings in server.properties, or"
    " faults of the last seconds"
)
"""What a metadata log cannot show."""
_ORDER: Final = {kind: number for number, kind in enumerate(KINDS)}


class Diagnosis(NamedTuple):
    """The problems after the record at `offset`, the worst first, with risks and past faults at the end.

    `assumed` names the settings that were assumed, `checked` what was examined, and `unchecked` what was not.
    """

    offset: int
    timestamp_ms: int
    problems: list[Problem]
    assumed: str | None = None
    checked: str = ""
    unchecked: str = ""

    def of_level(self, level: str) -> list[Problem]:
        """Return the problems of one level."""
        return [each for each in self.problems if each.kind.level == level]

    def findings(self, *, with_risks: bool = False) -> list[Finding]:
        """Return a finding for each subject of each problem, and on request of each risk and past fault."""
        problems = self.problems if with_risks else self.of_level(PROBLEM)
        return [finding for problem in problems for finding in problem.findings(self.timestamp_ms)]


def diagnose(
    log: StoredLog,
    window: Window,
    topic: str | None,
    static_min_isr: int,
    progress: Progress | None = None,
    described: PartitionData | None = None,
) -> Diagnosis:
    """Diagnose the cluster at the end of a window. Events, such as unclean elections, count only inside the window.

    `described` is the running quorum's response to DescribeQuorum. Raises SubjectError, LogError, OSError.
    """
    is_at_end = window.last == window.last_ms == NEVER
    view = QuorumView.beside(log)._replace(described=described) if is_at_end else QuorumView()
    playback = Playback(log, window, progress, is_whole=True)
    health = _followed(playback, window, static_min_isr)
    image, offset, risks = playback.image, playback.image.offset, []
    if image.transaction_start_offset is not None:
        risks.append(open_transaction(image.transaction_start_offset, image.transaction_name))
        image.apply(AbortTransactionRecord(), offset, image.epoch)
    if topic is not None and topic not in image.topics_by_name:
        raise unknown_topic(topic, image.topics_by_name)
    found = diagnosis_of(health, image, playback.time_ms, view, None if topic is None else topic.__eq__)
    return found._replace(problems=_sorted(found.problems + risks))


def _followed(playback: Playback, window: Window, static_min_isr: int) -> HealthTracker:
    image = playback.image
    health, is_inside = HealthTracker(image, playback.voters, static_min_isr), False
    for entry in playback.entries():
        if not is_inside:
            marks = [each[:2] for each in entry] if isinstance(entry, list) else [(image.offset, entry.time_ms)]
            first = next(
                (at for at, each in enumerate(marks) if each[0] >= window.first and each[1] >= window.first_ms), None
            )
            if first is not None:
                if isinstance(entry, list):
                    health.add(entry[:first], image)
                    del entry[:first]
                health.forget_events()
                is_inside = True
        health.add(entry, image)
    if not is_inside:
        health.forget_events()
    return health


def diagnosis_of(
    health: HealthTracker,
    image: MetadataImage,
    now_ms: int,
    view: QuorumView,
    is_chosen: Callable[[str], bool] | None = None,
) -> Diagnosis:
    """Diagnose the cluster at the tracker's last step. With `is_chosen`, examine only some topics, the brokers that
    hold them, and the problems of the quorum."""
    topics, brokers = frozenset(filter(is_chosen, image.topics_by_name)), frozenset(image.brokers)
    chosen = [image.topics_by_name[name].partitions for name in topics]
    if is_chosen is not None:
        brokers &= {each for states in chosen for state in states.values() for each in state.replicas}
    moment = Moment(health, image, now_ms, topics, brokers)
    found = [*partition_problems(moment), *broker_problems(moment), *broker_risks(moment), *topic_risks(moment)]
    found += [each for each in quorum_problems(moment, view) if is_chosen is None or each.kind.level == PROBLEM]
    found += cluster_risks(moment) if is_chosen is None else ()
    settings = (health.partitions.min_isr.configured(name, NO_LEADER, image) for name in topics)
    beside = [
        name for name, each in (("quorum-state", view.state), ("DescribeQuorum", view.described)) if each is not None
    ]
    checked = (
        f"the leaders, ISRs, placement and configs of {counted(sum(map(len, chosen)), 'partition')}; the sessions, log"
        f" directories, listeners and releases of {counted(len(brokers), 'broker')}; the quorum's"
        f" {' and '.join(['elections', *beside])}"
    )
    unchecked = NOT_IN_A_LOG if view.described else f"whether each controller runs, {NOT_IN_A_LOG}"
    return Diagnosis(
        image.offset, now_ms, _sorted(found), next(filter(None, map(assumption, settings)), None), checked, unchecked
    )


def _sorted(problems: list[Problem]) -> list[Problem]:
    return sorted(problems, key=lambda each: (_ORDER[each.explanation.kind], -len(each.subjects)))
