"""Assembles a complete diagnosis for the CLI, the Python API and the web UI."""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from typing import Final, NamedTuple

from pykraft.common.wording import counted, some
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.messages.describe_quorum_response import PartitionData
from pykraft.protocol.records.abort_transaction_record import AbortTransactionRecord
from pykraft.toolkit.log.diagnosis.brokers import broker_problems
from pykraft.toolkit.log.diagnosis.health import HealthTracker, Moment
from pykraft.toolkit.log.diagnosis.last_replicas import precaution
from pykraft.toolkit.log.diagnosis.partitions import assumption, partition_problems
from pykraft.toolkit.log.diagnosis.problems import KINDS, PROBLEM, Explanation, Finding, Problem
from pykraft.toolkit.log.diagnosis.proven import proven_outages, proven_problems
from pykraft.toolkit.log.diagnosis.quorum import QuorumView, known_voters, quorum_problems
from pykraft.toolkit.log.diagnosis.risks import (
    assumed_min_isr,
    broker_risks,
    cluster_risks,
    open_transaction,
    topic_risks,
)
from pykraft.toolkit.log.diagnosis.silences import Silences, quorum_outages
from pykraft.toolkit.log.diagnosis.topics import topic_changes
from pykraft.toolkit.log.diagnosis.tracking import Tracking
from pykraft.toolkit.log.errors import NotALogError
from pykraft.toolkit.log.files.reader import Progress, StoredLog
from pykraft.toolkit.log.files.text.coverage import Coverage
from pykraft.toolkit.log.files.text.source import coverage_of
from pykraft.toolkit.log.timeline.completeness import beginning, note_early_records
from pykraft.toolkit.log.timeline.history import unknown_topic
from pykraft.toolkit.log.timeline.playback import Playback
from pykraft.toolkit.log.timeline.points import NEVER, Window

NOT_IN_A_LOG: Final = (
    "whether clients reach the brokers, full or slow disks, consumer groups, the settings in server.properties, or"
    " faults of the last seconds"
)
"""What a metadata log cannot show."""
GAPS_ARE_IDLE: Final = "the missing records change nothing"
NAMES_SHOWN_MAX: Final = 10
_OFFSETS_REPLICAS: Final = 3
_ORDER: Final = {kind: number for number, kind in enumerate(KINDS)}


class Diagnosis(NamedTuple):
    """The cluster's problems as of log offset `offset`, the worst first, followed by risks and past faults.

    `assumed` names the settings that were assumed, `checked` what was examined, and `unchecked` what was not. For an
    incomplete text dump, `lacks` says what is missing, and `is_conclusive` is false if that could hide a problem.
    `doubts` has a sentence for each other reason why a problem may be hidden. `begins` is the first point of a trimmed
    log. `precaution` comes before every repair.
    """

    offset: int
    timestamp_ms: int
    problems: list[Problem]
    assumed: str | None = None
    checked: str = ""
    unchecked: str = ""
    lacks: str | None = None
    is_conclusive: bool = True
    precaution: str = ""
    doubts: tuple[str, ...] = ()
    begins: str | None = None

    @property
    def is_clean(self) -> bool:
        """Whether the log shows that there is no problem."""
        return self.is_conclusive and not self.doubts and not self.of_level(PROBLEM)

    @property
    def extent(self) -> str:
        """The words after the verdict that say what the log lacks, or no text for a whole log."""
        if self.lacks:
            return f"in an excerpt that lacks {self.lacks}"
        return f"in a log that begins at {self.begins}" if self.begins else ""

    def with_doubts(self, *doubts: str) -> Diagnosis:
        """Return the same diagnosis with more doubts."""
        return self._replace(doubts=(*self.doubts, *doubts))

    def require_verdict(self) -> None:
        """Raise NotALogError if the diagnosis has found no problem, but cannot rule one out."""
        if not self.is_clean and not self.of_level(PROBLEM):
            reason = "the excerpt has too little for a diagnosis: give the whole dump, or a node's data directory"
            if self.is_conclusive:
                reason = f"cannot tell whether there is a problem: {self.doubts[0]}"
            raise NotALogError(reason)

    @property
    def verdict(self) -> str:
        """The result in a few words."""
        if problems := self.of_level(PROBLEM):
            return counted(len(problems), "problem")
        return "No problem found" if self.is_clean else "Cannot tell whether there is a problem"

    def of_level(self, level: str) -> list[Problem]:
        """Return the problems of one level (`problem`, `risk` or `past`), with similar ones merged."""
        return [each for each in self.summarized() if each.kind.level == level]

    def summarized(self) -> list[Problem]:
        """Return the problems for display, merging those that share a summary."""
        singles = [each for each in self.problems if each.summary is None]
        merged: dict[Explanation, Problem] = {}
        for each in self.problems:
            if each.summary is not None:
                merged.setdefault(each.summary, each.summary.of()).subjects.extend(each.subjects)
        return _sorted([*singles, *merged.values()])

    def findings(self, *, with_risks: bool = False) -> list[Finding]:
        """Return one finding per problem and affected partition, topic or node.

        `with_risks` also includes risks and past faults. Each repair begins with the precaution, since it may be read
        alone.
        """
        problems = (each for each in self.problems if with_risks or each.kind.level == PROBLEM)
        return [finding for problem in problems for finding in problem.findings(self.timestamp_ms, self.precaution)]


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
    silences, coverage = Silences(), coverage_of(log.root)
    playback.require_start()
    if described is None:  # A running quorum may have had nothing to write.
        window.require_records(log)
    if reaches_snapshot := window.has_begun(playback.image.offset, playback.time_ms):
        note_early_records(
            log, "the diagnosis", playback.image.offset, use="were searched too, but may not prove every event"
        )
    tracking = Tracking(window, static_min_isr)
    health = tracking.begin(log, playback.image, playback.voters, progress, silences.watched)
    if not reaches_snapshot:
        health.unread = None
    entries = playback.entries(
        lambda start: silences.watched(window.batches(log, progress, start, joined=True), playback.image)
    )
    tracking.follow(health, entries, playback.image)
    image, offset, risks = playback.image, playback.image.offset, []
    if offset < 0:
        raise NotALogError(f"{log.root} has no records to diagnose")
    if image.transaction_start_offset is not None:
        risks.append(open_transaction(image.transaction_start_offset, image.transaction_name))
        image.apply(AbortTransactionRecord(), offset, image.epoch)
    if topic is not None and topic not in image.topics_by_name and (coverage is None or coverage.seems_idle):
        raise unknown_topic(topic, image.topics_by_name)
    is_chosen, window = None if topic is None else topic.__eq__, window._replace(last=offset)
    diagnosis = diagnosis_of(health, image, playback.time_ms, view, is_chosen)
    diagnosis = completed(diagnosis._replace(problems=diagnosis.problems + risks), silences, log, window, is_chosen)
    if topic is not None and topic not in image.topics_by_name:
        return diagnosis._replace(is_conclusive=False, unchecked=f"topic {topic}, whose name is not in the excerpt")
    return diagnosis


def completed(
    found: Diagnosis,
    silences: Silences,
    log: StoredLog | None,
    window: Window,
    is_chosen: Callable[[str], bool] | None,
) -> Diagnosis:
    """Add quorum outages to a diagnosis, and what its log covers. Raises OSError.

    If the log has gaps, drop or qualify the findings that it does not prove.
    """
    coverage = None if log is None else coverage_of(log.root)
    if coverage is None:
        outages = quorum_outages(silences.within(window))
    else:
        found, outages = _of_excerpt(found, coverage, window, is_chosen), proven_outages(coverage, window)
    if log is not None:
        found = found._replace(begins=beginning(log)).with_doubts(*log.doubts)
        found = found.with_doubts("the log has no records") if found.offset < 0 else found
    return found._replace(problems=_sorted([*found.problems, *(outages if is_chosen is None else ())]))


def _of_excerpt(
    found: Diagnosis, coverage: Coverage, window: Window, is_chosen: Callable[[str], bool] | None
) -> Diagnosis:
    last = next((each for each in reversed(coverage.records) if each.offset <= found.offset), None)
    if last is not None and last is coverage.records[-1]:  # Stand-ins for unreadable records may follow.
        found = found._replace(offset=last.offset, timestamp_ms=last.timestamp_ms or found.timestamp_ms)
    missing = coverage.missing(found.offset)
    if not missing and coverage.is_exact and last is not None:
        if last is not coverage.records[-1] or not coverage.unread:
            return found
        lacks = f"{counted(coverage.unread, 'record')} that cannot be read"
        return found._replace(lacks=lacks, is_conclusive=False, unchecked="what happened after that offset")
    lacks = f"at least {counted(max(missing, coverage.unread), 'record')}" if coverage.is_exact else "offsets or times"
    if coverage.seems_idle:
        return found._replace(
            problems=[
                Problem(_if_idle(each.explanation), each.subjects, each.summary and _if_idle(each.summary))
                for each in found.problems
            ],
            lacks=counted(missing, "record"),
            precaution="",
            unchecked="outages of the quorum, and whether the missing records are NoOpRecords, as their times suggest",
        )
    return Diagnosis(
        found.offset,
        found.timestamp_ms if coverage.is_exact else 0,
        proven_problems(coverage, window._replace(last=found.offset), is_chosen),
        unchecked="the state of brokers, partitions, configs and the quorum wherever it depends on missing records",
        lacks=f"{lacks} ({coverage.unread:,} in the text cannot be read)" if coverage.unread else lacks,
        is_conclusive=False,
    )


def _if_idle(explanation: Explanation) -> Explanation:
    """Qualify a finding as valid only if the log's missing records change nothing.

    The repair is withheld, because it could do harm if that assumption is wrong.
    """
    return explanation._replace(
        cause=f"{explanation.cause} (if {GAPS_ARE_IDLE})",
        repair="Diagnose the unfiltered log to confirm this and to get the repair.",
        assumed="; ".join(filter(None, (explanation.assumed, GAPS_ARE_IDLE))),
    )


def diagnosis_of(
    health: HealthTracker,
    image: MetadataImage,
    now_ms: int,
    view: QuorumView,
    is_chosen: Callable[[str], bool] | None = None,
) -> Diagnosis:
    """Diagnose the cluster from a metadata image and the health history tracked up to that image.

    If the topic filter `is_chosen` is given, examine only the matching topics, their brokers, and the quorum's
    problems.
    """
    topics: Collection[str] = image.topics_by_name
    brokers, partitions = frozenset(image.brokers), image.partition_count
    if is_chosen is not None:
        topics = frozenset(filter(is_chosen, topics))
        states = [state for name in topics for state in image.topics_by_name[name].partitions.values()]
        brokers, partitions = brokers & {each for state in states for each in state.replicas}, len(states)
    moment = Moment(health, image, now_ms, topics, brokers)
    problems = [*partition_problems(moment), *broker_problems(moment), *broker_risks(moment), *topic_risks(moment)]
    problems += topic_changes(moment)
    problems += [each for each in quorum_problems(moment, view) if is_chosen is None or each.kind.level == PROBLEM]
    problems += cluster_risks(moment, known_voters(moment, view)) if is_chosen is None else ()
    beside = [
        name for name, each in (("quorum-state", view.state), ("DescribeQuorum", view.described)) if each is not None
    ]
    checked = (
        f"the leaders, ISRs, placement and configs of {counted(partitions, 'partition')}; earlier changes of"
        f" their topics; the sessions, log directories, listeners and releases of"
        f" {counted(len(brokers), 'broker')}; the quorum's {' and '.join(['elections', *beside])}"
    )
    unchecked = NOT_IN_A_LOG if view.described else f"whether each controller runs, {NOT_IN_A_LOG}"
    if topics and "__consumer_offsets" not in image.topics_by_name and len(image.brokers) < _OFFSETS_REPLICAS:
        unchecked += (
            ". If consumer groups hang, lower offsets.topic.replication.factor: __consumer_offsets does not exist,"
            f" and by default needs {_OFFSETS_REPLICAS} brokers"
        )
    setting = assumed_min_isr(moment)
    assumed = None if setting is None else assumption(setting)
    return Diagnosis(
        image.offset, now_ms, _sorted(problems), assumed, checked, unchecked, precaution=precaution(moment)
    ).with_doubts(*_doubts(moment))


def _doubts(moment: Moment) -> Iterator[str]:
    health, topics = moment.health, moment.image.topics_by_id
    proven = health.partitions.empty_leaders
    partitions = defaultdict[int, list[str]](list)
    for key, broker in sorted(health.unproven.found.items()):
        if key[0] in topics and topics[key[0]].name in moment.topics and key not in proven:
            partitions[broker].append(f"{topics[key[0]].name}-{key[1]}")
    for broker, names in sorted(partitions.items()):
        yield (
            f"broker {broker} may have come back with an empty disk and become the leader of"
            f" {some(sorted(names), NAMES_SHOWN_MAX)}, since the log no longer shows where its replicas were: check"
            " that the old messages are still there"
        )
    if health.unread:
        yield (
            f"the log lacks records, or has damaged ones, between offsets {health.unread[0]} and {health.unread[-1]},"
            f" so events may be missed there: give another node's log, or begin after the snapshot with --from"
        )


def _sorted(problems: list[Problem]) -> list[Problem]:
    return sorted(problems, key=lambda each: (_ORDER[each.explanation.kind], -len(each.subjects)))
