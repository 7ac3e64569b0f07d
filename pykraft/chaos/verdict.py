"""The verdict on a chaos run, as a pure function of its history."""

import math
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from pykraft.chaos import remedies
from pykraft.chaos.causes import Cause, faults_before
from pykraft.chaos.checks import checks_of
from pykraft.chaos.evidence import KINDS, Doubt, Evidence, Kind
from pykraft.chaos.findings import findings_of
from pykraft.chaos.harms import Harm
from pykraft.chaos.history import History
from pykraft.chaos.input_and_output import ReadOutput
from pykraft.chaos.report import ChaosReport, FaultRow, Figures, StageRow
from pykraft.chaos.service import Service
from pykraft.chaos.stages import StageRecord
from pykraft.chaos.traces import Tracer
from pykraft.common.wording import some

STEPS_NAMED_MAX: Final = 5
OUTPUT_KINDS: Final[tuple[Kind, ...]] = ("missing", "repeated")
_SURVIVED: Final = (
    "SIGKILL did not reach the application's Kafka client, which went on sending requests, as it does behind"
    " `docker run`: let the command end its predecessor, or restart only by SIGTERM. If one of several instances"
    " had no connection, as a standby, it looks the same"
)


def verdict(history: History) -> ChaosReport:
    """Return the report of a run that has ended."""
    report = report_so_far(history)
    observed = [*_doubts_of_the_course(history), *_observed(history)]
    doubts = [item for item in observed if isinstance(item, Doubt)]
    # A process that survives SIGKILL runs alongside its replacement, which the application need not support.
    is_valid = report.was_used and not history.has_survived_kill
    evidence = [item for item in observed if isinstance(item, Evidence) and is_valid]
    abandoned = sum(item.records for item in evidence if item.kind == "abandoned")
    found = findings_of(evidence, history.faults, history.begun_s, history.ledger.stages)
    findings = [finding for finding in found if finding.kind not in history.allowed]
    allowed = [finding for finding in found if finding.kind in history.allowed]
    figures = replace(report.figures, records_abandoned=abandoned)
    if (output := history.output) is not None and output.failure is None:
        figures = replace(
            figures,
            inputs_found=len(output.inputs_with(1)),
            inputs_repeated=len(output.inputs_with(2)),
            inputs_by_topic=output.inputs_by_topic or None,
        )
    return replace(
        report,
        findings=findings,
        allowed=allowed,
        figures=figures,
        notes=[
            *report.notes,
            *_notes_on_clients(history, evidence),
            *_notes_on_stages(history, has_findings=bool(findings)),
            *_notes_on_empty_topics(figures),
            *_notes_on_idle_steps(report.faults),
        ],
        checks=checks_of(findings, allowed, doubts),
        no_verdict=next((doubt.reason for doubt in doubts if doubt.voids_run and not findings), None),
    )


def report_so_far(history: History) -> ChaosReport:
    """Return a report with the run's faults and figures, but without findings or checks."""
    ledger = history.ledger
    figures = Figures(
        producers=sorted(ledger.producers.clients),
        consumers=sorted(ledger.consumers.clients),
        records_acknowledged=ledger.acknowledged.total(),
        failed_batches=ledger.failed.total(),
        records_delivered=ledger.consumers.records_sent,
        records_redelivered=ledger.consumers.records_redelivered,
        longest_pause_s=round(ledger.producers.longest_pause_s, 1),
        longest_stall_s=round(ledger.consumers.longest_stall_s, 1),
        inputs=None if history.input is None else len(history.input.acknowledged),
        further_inputs=None if history.input is None else len(history.input.further),
    )
    return ChaosReport(
        findings=[],
        allowed=[],
        was_used=ledger.first_use_s is not None,
        ended_early=not history.is_complete,
        schedule=history.schedule,
        seed=history.seed,
        schedule_file=None,
        began_ms=int(history.begun_s * 1000),
        duration_s=round(history.ended_s - history.begun_s, 1),
        faults=[fault_row(fault, history.begun_s, ledger.absences) for fault in history.faults],
        figures=figures,
        notes=list(history.notes),
        stages=[_stage_row(stage, history.begun_s) for stage in ledger.stages.records],
    )


def _stage_row(stage: StageRecord, begun_s: float) -> StageRow:
    wait_s = round(stage.longest_wait.seconds, 1)
    return StageRow(
        name=stage.name,
        at_s=round(stage.begun_s - begun_s, 2),
        reached_s=None if stage.reached_s is None else round(stage.reached_s - begun_s, 2),
        has_worked=bool(stage.work),
        longest_wait_s=wait_s,
        waiting_client=stage.longest_wait.client if wait_s else None,
    )


def fault_row(fault: Cause, begun_s: float, absences: Sequence[tuple[float, float]]) -> FaultRow:
    """Return a fault's row in the report, with times in seconds after `begun_s`.

    A fault that passed unnoticed while the application was restarting is marked as without effect.
    """
    began_s = fault.began_ms / 1000
    ended_s = math.inf if fault.ended_ms is None else fault.ended_ms / 1000
    can_pass_unseen = fault.took_effect and not fault.harms & (Harm.ENDS_APPLICATION | Harm.DELETES_RECORDS)
    was_missed = can_pass_unseen and any(left_s <= began_s and ended_s <= back_s for left_s, back_s in absences)
    return FaultRow(
        number=fault.number,
        name=fault.name,
        description=fault.description,
        brokers=list(fault.brokers),
        at_s=round(began_s - begun_s, 2),
        until_s=None if fault.ended_ms is None else round(ended_s - begun_s, 2),
        skipped=fault.skipped,
        note="the application was not back from its restart" if was_missed else fault.note and str(fault.note),
        took_effect=fault.took_effect and not was_missed,
    )


def _doubts_of_the_course(history: History) -> Iterator[Doubt]:
    """Yield why the chaos run itself leaves checks inconclusive, such as an early end, most serious first."""
    yield from (Doubt(KINDS, reason, voids_run=True) for reason in _reasons_against_any_verdict(history))
    yield from history.ledger.unused()
    if history.ledger.is_restarting:
        yield Doubt(("stalled",), "the application did no work after its restart", voids_run=True)
    if history.lacks_instance:
        yield Doubt(("stalled",), "an instance did not join its group again", voids_run=True)
    if history.catch_up is None:  # A job may be done early, but a service whose input goes on has given up.
        reason = "the run ended before the application could catch up"
        if history.crash is not None and "crashed" in history.allowed:
            reason += f", because {history.crash}; {remedies.RESTART_LOOP}"
        yield Doubt(("stalled", "left_open"), reason, voids_run=history.input is not None)


def _reasons_against_any_verdict(history: History) -> Iterator[str]:
    ledger = history.ledger
    written = history.input
    if ledger.first_use_s is None:
        yield "the application never produced or consumed"
    if history.has_survived_kill:
        yield _SURVIVED
    if written is not None and not written.acknowledged:
        reason = written.failure or f"the application did not fetch from {written.topic} in time"
        yield f"no input was written: {reason}"
    elif written is not None and all(topic != written.topic for topic, _ in ledger.consumers.partitions):
        yield f"the application never fetched its input from {written.topic}"
    if not (ledger.acknowledged.total() or ledger.consumers.records_sent):
        hint = "" if ledger.attempts or written else "; a consumer needs an input"
        yield f"the application moved no record{hint}"
    if (unfinished := _unfinished_migration(history)) is not None:
        yield unfinished
    if history.spared:
        yield (
            f"pykraft's controller has avoided a problem of Kafka's ({some(history.spared)}): add --like-kafka to test"
            " with that problem, or --no-like-kafka to accept the difference"
        )
    if history.scheduled is not None:
        steps = [fault for fault in history.faults if fault.number in history.scheduled]
        if not any(step.took_effect for step in steps):
            yield "no step of the schedule took effect" if steps else "the run ended before any fault"
    if history.unmet_rules:
        yield f"a fault rule never fired: correct {some(history.unmet_rules)}, or give it `optional = true`"
    if history.unhealed is not None:
        yield f"the cluster did not heal: {history.unhealed}"


def _unfinished_migration(history: History) -> str | None:
    """Return why the run has not taken the application through all stages of its migration, or None if it has."""
    if not history.planned_stages:
        return None
    *earlier, last = history.ledger.stages.records
    if last.reached_s is None and earlier:
        return f"the migration did not reach the stage {last.name}: {history.migration_failure}"
    if len(earlier) == len(history.planned_stages) and last.work:
        return None
    if history.is_complete:
        return f"the application wrote and fetched no record in the stage {last.name}"
    return f"the run ended in the stage {last.name}, before the application had gone through the whole migration"


def _observed(history: History) -> Iterator[Evidence | Doubt]:
    """Yield each problem and each inconclusive check from the requests, logs, output and exit status."""
    ledger = history.ledger
    on_the_wire = [*ledger.evidence(), *ledger.skipped()]
    yield from on_the_wire
    if history.output is None:
        yield Doubt(OUTPUT_KINDS, "no output was given" if history.input else "no input and output were given")
    else:
        evidence = [item for item in on_the_wire if isinstance(item, Evidence)]
        tracer = Tracer(ledger, history.output, evidence, history.faults)
        yield from _of_the_output(history, history.output, tracer)
    is_output_complete = history.output is not None and history.output.is_complete
    writes_only_results = all(attempt.tokens for writes in ledger.writes.values() for attempt in writes.attempts)
    if not (is_output_complete and writes_only_results):
        yield from ledger.producers.possible_drops()
    if history.catch_up is not None:
        yield from history.catch_up.conclude().evidence
        if history.input is not None:
            service = Service(ledger, history.input, history.output)
            yield from service.unread_partitions(may_stall="stalled" in history.allowed)
    if history.crash is not None:
        exited_s = history.exited_s or history.ended_s
        advice = f"see the error in the application's output, and retry if it is temporary; {remedies.RESTART_LOOP}"
        context = tuple((fault.began_ms / 1000, fault.description) for fault in faults_before(exited_s, history.faults))
        if not context:
            advice = "no fault had begun, so check its settings and its input; the application's output has the error"
        yield Evidence("crashed", history.crash, advice, exited_s, exited_s, harm=Harm.NONE, context=context)
    elif history.exited_s is not None and not history.is_complete:
        yield from (left._replace(harm=Harm.NONE) for left in ledger.left_open(math.inf))


def _of_the_output(history: History, output: ReadOutput, tracer: Tracer) -> Iterator[Evidence | Doubt]:
    if output.failure or not output.inputs_with(1):
        reason = f"none of the {len(output.input.acknowledged):,} input tokens arrived in the output"
        if others := {topic for record in output.absent for topic in tracer.other_topics(record)}:
            reason += f", but some are in topic {' and '.join(sorted(others))}"
        yield Doubt(OUTPUT_KINDS, output.failure or reason, voids_run=True)
        return
    if history.is_exactly_once:
        yield from tracer.repeated(output.inputs_with(2))
        if output.tally.may_hide_repeats:
            reason = "a line or record of the output has several tokens, and one twice: give each result its own"
            yield Doubt(("repeated",), reason, voids_run="repeated" not in history.allowed)
    else:
        yield Doubt(("repeated",), "allowed without --exactly-once")
    if history.ledger.shrunk_topics.intersection(output.topics):
        reason = "records of the output topic were deleted or compacted"
        yield Doubt(("repeated",) if output.is_complete else OUTPUT_KINDS, reason, voids_run=not output.is_complete)
    elif not output.is_complete:
        yield from _missing(history, output, tracer)


def _missing(history: History, output: ReadOutput, tracer: Tracer) -> Iterator[Evidence | Doubt]:
    """Yield `Evidence` for input records that are missing from the output, and a `Doubt` where that is inconclusive.

    If the application has not caught up, only the records that it has finished processing count as missing.
    """
    if output.gone:
        reason = f"{len(output.gone):,} input record(s) without an output are gone from the input topic too"
        yield Doubt(("missing",), reason)
    due = [record for record in output.absent if record.number not in output.gone]
    if history.catch_up is None or not history.catch_up.conclude().has_caught_up or output.is_growing:
        reason = "the application had not caught up with its input"
        if history.exited_s is None:
            reason += "; if it is only slow, lower the input rate or raise --catch-up"
        yield Doubt(("missing",), reason, voids_run=True)
        due = [record for record in due if tracer.is_finished(record)]
    yield from tracer.missing(due)


def _notes_on_clients(history: History, evidence: Sequence[Evidence]) -> Iterator[str]:
    ledger = history.ledger
    if not history.is_complete:
        reported = {item.client for item in evidence if item.kind == "left_open"}
        for client in sorted({left.client or "" for left in ledger.left_open(math.inf) if left.client not in reported}):
            yield f"Producer {client!r} was in a transaction when the application ended."
    for client, records in sorted(ledger.sent_aborted().items()):
        yield (
            f"Consumer {client!r} was sent {records:,} record(s) of aborted transactions: to skip them, use"
            " isolation.level=read_committed."
        )
    for client, closed in sorted(history.expired_sessions.items()):
        how = "did not authenticate again before its SASL session expired"
        if client in ledger.reauthenticated:
            how = "authenticates again, but was at times too late for these short SASL sessions"
        yield f"Client {client!r} {how} (KIP-368), and brokers closed {closed:,} of its connections."
    for grace_s in {handover.killed_after_s for handover in ledger.handovers} - {None}:
        yield f"The application had not ended {grace_s:g} s after SIGTERM, and was killed: see --grace-period."


def _notes_on_stages(history: History, *, has_findings: bool) -> Iterator[str]:
    stages = history.ledger.stages.records
    if has_findings and history.migration_failure is not None:  # Otherwise that is the reason for no verdict.
        yield f"The migration did not reach the stage {stages[-1].name}: {history.migration_failure}"
    for stage in stages:
        if stage.work and stage.lacking and history.is_complete:
            yield f"The application {stage.lacking[0]} in the stage {stage.name}, although it had done so before."


def _notes_on_empty_topics(figures: Figures) -> Iterator[str]:
    if figures.inputs_found:
        for topic, count in (figures.inputs_by_topic or {}).items():
            if not count:
                yield f"The output topic {topic} got none of the input's tokens."


def _notes_on_idle_steps(faults: Sequence[FaultRow]) -> Iterator[str]:
    idle = [fault for fault in faults if not fault.took_effect]
    for fault in idle[:STEPS_NAMED_MAX]:
        reason = fault.skipped or fault.note or ""
        full_stop = "" if reason.endswith(("?", ".")) else "."
        yield f"No effect at {fault.at_s:.1f} s: {fault.description}: {reason}{full_stop}"
    if more := idle[STEPS_NAMED_MAX:]:
        yield f"{len(more):,} more step(s) had no effect."
