"""Collects a cluster's faults, groups and partitions for the clients page of the web UI."""

import math
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from pykraft.broker.groups.offsets_topic import OFFSETS_TOPIC
from pykraft.broker.groups.shard import AnyGroup
from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.storage.committed import count_committed, last_committed_batch
from pykraft.broker.storage.record_batch import decode_records
from pykraft.broker.storage.replica_log import SimulatedLog
from pykraft.chaos.causes import Cause
from pykraft.chaos.findings import Finding, context_lines, merged, stage_text
from pykraft.chaos.report import FaultRow, blind_spots, check_rows, figure_lines, headline, stage_lines, tone
from pykraft.chaos.verdict import fault_row, report_so_far
from pykraft.common import real_time
from pykraft.common.topic_names import INTERNAL_TOPICS
from pykraft.core.controller.errors import ApiError
from pykraft.testing.clusters.chaos.injector import InjectedFault
from pykraft.testing.clusters.chaos.run import ChaosDriver
from pykraft.testing.clusters.chaos.targets import Found, Targets
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers, NotYetError
from pykraft.testing.clusters.cluster_groups import Commits, lags_of
from pykraft.toolkit.ui.clients_view import Bar, ClientsView, FindingView, GroupView, PartitionView, RecordView
from pykraft.toolkit.ui.record_text import SHOWN_BYTES_MAX

ROWS_MAX: Final = 200
"""The maximum number of rows shown for each of partitions, groups and faults."""
LATEST_RECORDS_MAX: Final = 30
"""The web UI shows the latest record of at most this many partitions, since each requires reading a whole batch.

The fullest partitions are chosen.
"""
_LANES: Final = {
    "on": ["requests"],
    "restart_application": ["application"],
    "pause_application": ["application"],
    "rebalance": ["groups"],
    "advance": ["migration"],
    "rollback": ["migration"],
}


def clients_view(
    brokers: ClusterBrokers, faults: Sequence[InjectedFault], run: ChaosDriver | None, started_s: float
) -> ClientsView:
    """Collect the partitions, groups and faults for the web page about clients.

    Runs in the brokers' thread. The view covers the time since the start of the latest chaos run, or else of the
    cluster.
    """
    everything, leaders = Targets(brokers).everything(), brokers.leaders()
    partitions = [(each, leaders.get(each.key)) for each in everything if each.topic not in INTERNAL_TOPICS]
    ends = {(each.topic, each.key.partition): leader.log.high_watermark for each, leader in partitions if leader}
    fullest = sorted(partitions, key=lambda each: -ends.get((each[0].topic, each[0].key.partition), 0))[:ROWS_MAX]
    rows = {each.key: _partition(each, leader, n < LATEST_RECORDS_MAX) for n, (each, leader) in enumerate(fullest)}
    groups = sorted(brokers.groups(), key=lambda each: each[0].id)
    coordinators = [leaders.get(each.key) for each in everything if each.topic == OFFSETS_TOPIC]
    begun_s = started_s if run is None else run.history.begun_s
    absences = () if run is None else run.history.ledger.absences
    shown = [fault for fault in faults if (fault.ended_ms or math.inf) >= begun_s * 1000]
    view = ClientsView(
        began_ms=int(begun_s * 1000),
        duration_s=real_time.time() - begun_s,
        verdict=None,
        remarks=(),
        findings=(),
        faults=[_bar(fault_row(Cause.of(fault), begun_s, absences)) for fault in shown[-ROWS_MAX:]],
        rates={},
        groups=[_group(brokers, *each) for each in groups[:ROWS_MAX]],
        partitions=[rows[each.key] for each, _ in partitions if each.key in rows],
        partition_count=len(partitions),
        topic_names={each.key.topic_id: each.topic for each in everything},
        groups_left_out=len(groups[ROWS_MAX:]),
        faults_left_out=len(shown[:-ROWS_MAX]),
        unavailable_coordinators=coordinators.count(None),
    )
    return view if run is None else _with_run(view, run)


def _group(brokers: ClusterBrokers, group: AnyGroup, commits: Commits) -> GroupView:
    view = GroupView(group.id, group.state_name, sorted(each.client_id for each in group.members.values()), {})
    try:
        return view._replace(lags={f"{t}-{n}": lag for (t, n), lag in lags_of(brokers, group, commits).items()})
    except NotYetError as reason:
        return view._replace(unknown=str(reason))


def _with_run(view: ClientsView, run: ChaosDriver) -> ClientsView:
    report = run.report or report_so_far(run.update_history())
    ledger = run.history.ledger
    seconds = range(round(run.history.begun_s), round(run.history.begun_s + report.duration_s) + 1)
    counts = {"acknowledged": ledger.acknowledged, "failed batches": ledger.failed, "consumed": ledger.delivered}
    return view._replace(
        duration_s=report.duration_s,
        verdict=headline(report) if run.report else f"Running {report.schedule}",
        remarks=[*report.notes, *stage_lines(report.stages), *figure_lines(report.figures), *blind_spots(report)],
        tone=tone(report),
        checks=check_rows(report),
        findings=[_finding(finding) for finding in merged(report.findings)],
        occurrences=[_finding(finding) for finding in report.findings],
        rates={label: [each[second] for second in seconds] for label, each in counts.items() if each},
    )


def _finding(finding: Finding) -> FindingView:
    tokens = f"; tokens: {', '.join(finding.tokens)}" if finding.tokens else ""
    stage = f"; stage: {stage_text(finding.stage, finding.step)}" if finding.stage else ""
    context = "; ".join(context_lines(finding.context))
    return FindingView(
        finding.kind, finding.what + tokens + stage, finding.advice, finding.at_s, finding.fault_number, context
    )


def _bar(row: FaultRow) -> Bar:
    if row.skipped is not None:
        return Bar(f"{row.name} was skipped", (), row.at_s, row.at_s, row.number, row.skipped)
    if not row.took_effect:
        return Bar(row.description, (), row.at_s, row.until_s, row.number, row.note)
    lanes = [f"broker {each}" for each in row.brokers] or ["cluster"]
    return Bar(row.description, _LANES.get(row.name, lanes), row.at_s, row.until_s, row.number, row.note)


def _partition(found: Found, leader: SimulatedPartition | None, with_record: bool) -> PartitionView:
    if leader is None:
        return PartitionView(str(found), -1, (), found.state.replicas, 0, 0, None, 0)
    log, state = leader.log, leader.state
    start, end = log.start_offset, log.high_watermark
    messages = count_committed(log)
    latest = _last_record(log) if messages and with_record else None
    return PartitionView(str(found), state.leader, state.isr, state.replicas, start, end, latest, messages)


def _last_record(log: SimulatedLog) -> RecordView | None:
    """Return the last committed record, unless it is unreadable."""
    with suppress(ApiError):
        if (batch := last_committed_batch(log)) is not None:
            record = decode_records(batch)[-1]
            key, value = (each and each[: SHOWN_BYTES_MAX + 1] for each in (record.key, record.value))
            return RecordView(record.offset, key, value)
    return None
