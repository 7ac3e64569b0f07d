"""A chaos run: waits for an application, takes its cluster through a schedule, and gives the verdict."""

from __future__ import annotations

import math
import os
import random
import re
import tempfile
import threading
import warnings
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from itertools import count
from pathlib import Path
from typing import Final

import msgspec

from pykraft.broker.broker import SimulatedBrokerError, clients_of
from pykraft.chaos.catch_up import CATCH_UPS_MAX, CatchUp
from pykraft.chaos.causes import NO_CONSUMER, took_effect
from pykraft.chaos.checks import checks_of
from pykraft.chaos.consumers import Bounds, PartitionName
from pykraft.chaos.evidence import KINDS, Doubt, Evidence
from pykraft.chaos.faults import Fault, HoldFetches, RestartApplication, Seconds, converted
from pykraft.chaos.findings import findings_of
from pykraft.chaos.ledger import ATTEMPTS_MAX, Ledger
from pykraft.chaos.report import ChaosReport, FaultRow, Figures
from pykraft.chaos.schedule import Schedule, load_schedule
from pykraft.chaos.seeded import DURATION_S, aimed, seeded_schedule
from pykraft.common.topic_names import INTERNAL_TOPICS
from pykraft.faults.errors import FaultError
from pykraft.image.model import TopicPartition
from pykraft.testing.chaos.application import ApplicationProcess
from pykraft.testing.chaos.injector import FaultInjector, InjectedFault
from pykraft.testing.chaos.input_writer import InputWriter
from pykraft.testing.chaos.options import ChaosOptions
from pykraft.testing.chaos.output_reader import OUTPUT_KINDS, OutputReader
from pykraft.testing.chaos.restarts import Restarter, restart_timeout_s
from pykraft.testing.chaos.schedule_runner import ScheduleRunner
from pykraft.testing.cluster_brokers import ClusterBrokers
from pykraft.testing.errors import ChaosError, WaitTimeoutError

TICK_S: Final = 0.25
JOIN_S: Final = 10.0
"""How long the schedule waits for the first Fetch of a client that has looked for a group's coordinator."""
POLL_S_MAX: Final = 1.0
"""Twice the time for which consumers let a Fetch wait by default."""
OUTPUT_POLL_S: Final = 1.0
OUTPUT_READS_PER_CATCH_UP: Final = 4
OUTPUT_QUIET_S: Final = 10.0
"""How long an incomplete output is watched for growth, once the application has committed all its input."""
STEPS_NAMED_MAX: Final = 5

Progress = Callable[[float, str], None]
"""Called with the seconds since the schedule's start, and a sentence."""


def chosen_schedule(
    brokers: ClusterBrokers,
    seed: int,
    source: str | os.PathLike[str] | Schedule | None,
    duration_s: float | None,
    *,
    recreate_topics: bool,
    controllers: int,
    session_timeout_s: float,
) -> Schedule:
    """Return the schedule in `source`, or else that of the seed for this cluster. Raises FaultError."""
    if source is None:
        log_dirs = min(len(clients_of(each).log_dirs.ids) for each in brokers)
        return seeded_schedule(
            seed, DURATION_S if duration_s is None else duration_s, brokers=list(brokers.by_id), log_dirs=log_dirs,
            controllers=controllers, session_timeout_s=session_timeout_s, recreate_topics=recreate_topics,
        )  # fmt: skip
    if recreate_topics:
        raise FaultError("recreate_topics is for a seed: add a step `recreate_topic` to the schedule instead")
    schedule = source if isinstance(source, Schedule) else load_schedule(source)
    return schedule if duration_s is None else schedule.lasting(converted("duration_s", duration_s, Seconds))


class ChaosRun:
    """The run of a `Cluster.chaos` block."""

    def __init__(self, driver: ChaosDriver) -> None:
        self._driver = driver

    @property
    def report(self) -> ChaosReport | None:
        """The verdict, once the block has ended."""
        return self._driver.report

    @property
    def is_running(self) -> bool:
        """Whether the application should go on: the schedule, the healing or the catching up has not ended."""
        return not self._driver.done.is_set()

    def wait(self, timeout_s: float | None = None) -> bool:
        """Wait until the run has ended, for an application that runs in other threads or processes. Returns whether it
        has, so `while not run.wait(0.01)` paces a loop."""
        return self._driver.done.wait(timeout_s)


class ChaosDriver:
    """Drives one run from `begin` to `finish`. `done` is set when the application may end."""

    def __init__(
        self,
        injector: FaultInjector,
        brokers: ClusterBrokers,
        schedule: Schedule,
        seed: int | None,
        options: ChaosOptions,
        application: ApplicationProcess | None,
    ) -> None:
        """Raises FaultError."""
        self.report: ChaosReport | None = None
        self._injector, self._brokers, self._seed, self._options = injector, brokers, seed, options
        ledger = self.ledger = Ledger(brokers.leader_of)
        turn = random.randrange(2) if seed is None else seed
        self._restarter = Restarter(application, injector, brokers, ledger, options, turn) if application else None
        self.runner = ScheduleRunner(
            injector, schedule, self._aim, self._restarter.restart if self._restarter else None
        )
        self._input = InputWriter(brokers, ledger, options.input, options.input_value) if options.input else None
        self._output = (
            OutputReader(brokers, ledger, self._input, options) if self._input and options.has_output else None
        )
        self._progress: Progress = lambda *_: None
        self.begun_s = self.ledger.now_s()
        self._faults_before = max((each.number for each in injector.faults), default=0)
        self._expired_before = Counter[str]()
        self._caught_up: CatchUp | None = None
        self._is_output_growing = False
        self._unhealed: str | None = None
        self._notes: list[str] = []
        self._failure: BaseException | None = None
        self._is_complete = False
        self.done, self._closed = threading.Event(), threading.Event()
        self._threads = [
            threading.Thread(target=self._guarded, args=(task,), name="pykraft chaos", daemon=True)
            for task in (self._drive, self._tick)
        ]

    # -- the course of a run -----------------------------------------------------------------------------------------

    def begin(self, progress: Progress | None = None) -> None:
        """Observe the clients, and start the schedule when the first one produces or fetches."""

        def observe() -> None:
            self._brokers.observe(self.ledger)
            self._expired_before = self._expired_sessions()
            was_read = any(each.requests["OffsetFetch"] for each in self._brokers)
            for key, leader in self._brokers.leaders().items():
                self.ledger.begin_at(key, leader.log.high_watermark, may_be_read=was_read)

        self._brokers.call(observe)
        self._progress = progress or self._progress
        self._injector.effects.before_deletion = self.ledger.follow_logs
        self._injector.watchers.append(self._on_fault)
        for each in self._threads:
            each.start()

    def _guarded(self, task: Callable[[], None]) -> None:
        try:
            task()
        except BaseException as error:
            self._failure = self._failure or error
            self.runner.interrupted.set()
        finally:
            self.done.set()

    def _say(self, text: str) -> None:
        self._progress(self.ledger.now_s() - self.begun_s, text)

    def _on_fault(self, fault: InjectedFault) -> None:
        if fault.skipped is not None:
            self._say(f"skipped {fault.name}: {fault.skipped}")
        elif fault.ended_ms is None:
            for_s = fault.options.get("for_s")
            self._say(fault.description + ("" if for_s is None else f" ({for_s:g} s)"))

    def _sleep_until(self, condition: Callable[[], object], timeout_s: float) -> bool:
        """Return whether a condition, which runs in the brokers' thread, came true in time and without interruption."""
        deadline_s = self.ledger.now_s() + timeout_s
        while not self._brokers.call(condition):
            if self.ledger.now_s() >= deadline_s or self.runner.interrupted.wait(TICK_S / 2):
                return False
        return True

    def _aim(self, fault: Fault) -> Fault:
        if self._seed is None:
            return fault
        used_s = max(1.0, self.ledger.now_s() - (self.ledger.first_use_s or self.begun_s))
        rates = {api: n / used_s for api, n in self._brokers.call(self.ledger.requests.copy).items()}
        return aimed(fault, rates, self.ledger.consumers.latest_client)

    def _drive(self) -> None:
        ledger = self.ledger
        if not self._sleep_until(
            lambda: ledger.consumers.clients if self._input else ledger.first_use_s, self._options.start_timeout_s
        ):
            return
        self._sleep_until(lambda: ledger.consumers.clients or not ledger.expects_consumer, JOIN_S)
        self.begun_s = ledger.now_s()
        self._say(f"the application has begun; {self.runner.schedule.name} lasts {self.runner.schedule.duration_s:g} s")
        with self._input.writing() if self._input else nullcontext():
            self.runner.run()
            due = sum(isinstance(each.fault, RestartApplication) for each in self.runner.schedule.steps)
            due -= len(ledger.restarts)
            self._say("healing the cluster" + f"; {due} restart(s) wait until the application has work" * (due > 0))
            try:
                self.runner.heal()
            except (WaitTimeoutError, SimulatedBrokerError) as error:
                self._unhealed = f"the cluster did not heal: {error}"
        if self._unhealed is None and not self.runner.interrupted.is_set():
            self._catch_up()
        self._is_complete = not self.runner.interrupted.is_set()

    def _tick(self) -> None:
        def tick() -> None:
            self.ledger.follow_logs()
            self.ledger.consumers.sample(self._read_bounds(), self._first_fault_s(), self.ledger.now_s())

        while not self._closed.wait(TICK_S):
            self._brokers.call(tick)
            if self.ledger.attempts > ATTEMPTS_MAX and not self.runner.interrupted.is_set():
                self._notes.append(f"The verdict holds at most {ATTEMPTS_MAX:,} batches, so the run was cut short.")
                self.runner.interrupted.set()

    def _follow_direct_writes(self) -> None:
        """Show the ledger the partitions that have grown without a request, as by `Cluster.produce`."""
        for name, topic in self._brokers.image().topics_by_name.items():
            for partition in () if name in INTERNAL_TOPICS else topic.partitions:
                self.ledger.follow_if_grown(name, TopicPartition(topic.id, partition))

    def _topic_ids(self) -> dict[str, bytes]:
        return clients_of(max(self._brokers, key=lambda each: each.fetched_offset)).replicas.topic_ids

    def _read_bounds(self) -> dict[PartitionName, Bounds]:
        return self.ledger.read_bounds(self._topic_ids())

    def _faults(self) -> list[InjectedFault]:
        return [each for each in self._injector.faults if each.number > self._faults_before]

    def _first_fault_s(self) -> float:
        """Return the time since which a consumer that was polling at the first fault has had a response."""
        steps = self.runner.schedule.steps
        return self.begun_s + steps[0].at_s - POLL_S_MAX if steps else -math.inf

    def _catch_up(self) -> None:
        """Wait until each client has caught up or stalled, and then for the output."""
        ledger, options = self.ledger, self._options

        def is_back() -> bool:
            return not (ledger.is_restarting or ledger.transactions.has_orphans(lambda key: ledger.bounds(key).stable))

        def is_over() -> bool:
            stored = {g.id: {name: each.offset for name, each in own.items()} for g, own in self._brokers.groups()}
            return clients.is_over(ledger.now_s(), self._topic_ids(), stored)

        if not self._brokers.call(is_back):
            self._say("waiting for the restarted application, whose old session or transaction may have to time out")
            self._sleep_until(is_back, restart_timeout_s(ledger, options))
        self._say("waiting for the application to catch up")
        self._brokers.call(self._follow_direct_writes)
        clients = CatchUp(ledger, ledger.now_s(), options.catch_up_s, self._first_fault_s(), options.input)
        while True:
            has_verdict = self._sleep_until(is_over, max(OUTPUT_POLL_S, options.catch_up_s / OUTPUT_READS_PER_CATCH_UP))
            if not has_verdict and self.runner.interrupted.is_set():
                return
            if has_verdict and clients.has_caught_up:
                break
            if not self._has_output_grown(clients) and has_verdict:  # A token since the last read disproves a stall.
                break
        self._caught_up = clients
        if self._output is not None and clients.has_caught_up:
            self._is_output_growing = not self._wait_for_output(self._output)

    def _has_output_grown(self, clients: CatchUp) -> bool:
        if self._output is None:
            return False
        self._output.read()
        return clients.on_output(self.ledger.now_s(), len(self._output.inputs_with(1)))

    def _wait_for_output(self, output: OutputReader) -> bool:
        """Return whether the output became complete, or stopped growing, in time."""
        patience_s, begun_s = self._options.catch_up_s, self.ledger.now_s()
        has_committed = not self._brokers.call(self.ledger.consumers.without_commits)
        quiet_s, found, grown_s = min(patience_s, OUTPUT_QUIET_S) if has_committed else patience_s, 0, begun_s
        self._say("waiting for the output")
        while True:
            output.read()
            now_s, before, found = self.ledger.now_s(), found, max(found, len(output.inputs_with(1)))
            grown_s = now_s if found > before else grown_s
            if output.is_complete or now_s - grown_s >= quiet_s:
                return True
            if now_s - begun_s > CATCH_UPS_MAX * patience_s or self.runner.interrupted.wait(OUTPUT_POLL_S):
                return False

    # -- the verdict -------------------------------------------------------------------------------------------------

    def _interrupt(self) -> None:
        """End the schedule and the application's process, and return when the cluster is healed."""
        self.runner.interrupted.set()
        if self._restarter is not None:
            self._restarter.end_application()
        self._threads[0].join()

    def finish(self, crash: str | None = None, ended_s: float = 0.0, directory: Path | None = None) -> ChaosReport:
        """End the run. `ended_s` is the time at which the application has ended by itself, and `crash` says how it has
        failed. The schedule of a run with a finding is saved in `directory`, by default a temporary one. Raises the
        error that has ended the run, if any."""
        self._interrupt()
        self._closed.set()
        self._threads[1].join()
        self._injector.watchers.remove(self._on_fault)
        self._injector.effects.before_deletion = lambda: None
        self._brokers.call(self._close_ledger)
        if self._failure is not None:
            raise self._failure
        for fault in self._faults():
            if fault.name == HoldFetches.name and not self.ledger.requests["Fetch"]:
                fault.note = NO_CONSUMER
        observed = [*self._doubts(), *self._observed()]
        evidence = [each for each in observed if isinstance(each, Evidence)]
        if crash is not None:
            advice = "retry after errors that pass; the application's output has the error"
            evidence.append(Evidence("crashed", crash, advice, ended_s, ended_s))
        elif ended_s and not self._is_complete:
            left = self._brokers.call(self.ledger.left_open, math.inf)
            evidence += [each._replace(suspects=None) for each in left]
        self._note_transactions(evidence)
        self._note_sessions()
        self._note_idle_steps()
        report = self._verdict(evidence, [each for each in observed if isinstance(each, Doubt)])
        if report.findings:
            report = msgspec.structs.replace(report, schedule_file=self._save_schedule(directory, report.notes))
        self.report = report
        return report

    def _doubts(self) -> Iterator[Doubt]:
        """Yield what the course of the run leaves unchecked, the gravest first."""
        ledger, schedule = self.ledger, self.runner.schedule
        if ledger.first_use_s is None:
            yield Doubt(KINDS, "the application never produced or consumed", voids_run=True)
        if self._input is not None and not self._input.acknowledged:
            reason = self._input.failure or f"the application did not fetch from {self._input.topic} in time"
            yield Doubt(KINDS, f"no input was written: {reason}", voids_run=True)
        elif self._input is not None and all(topic != self._input.topic for topic, _ in ledger.consumers.partitions):
            yield Doubt(KINDS, f"the application never fetched its input from {self._input.topic}", voids_run=True)
        if not (ledger.acknowledged.total() or ledger.consumers.records_sent):
            hint = "" if ledger.attempts or self._input else "; a consumer needs an input"
            yield Doubt(KINDS, f"the application moved no record{hint}", voids_run=True)
        if (schedule.steps or schedule.was_cut) and not any(map(took_effect, self.runner.faults)):
            reason = "no step of the schedule took effect" if self.runner.faults else "the run ended before any fault"
            yield Doubt(KINDS, reason, voids_run=True)
        if self._unhealed is not None:
            yield Doubt(KINDS, self._unhealed, voids_run=True)
        yield from ledger.unused()
        if ledger.is_restarting:
            yield Doubt(("stalled",), "the application did no work after its restart", voids_run=True)
        if self._caught_up is None:  # A job may be done early, but a service whose input goes on has given up.
            reason = "the run ended before the application could catch up"
            yield Doubt(("stalled", "left_open"), reason, voids_run=self._input is not None)

    def _observed(self) -> Iterator[Evidence | Doubt]:
        """Yield what the requests, the logs and the output show."""
        output, clients = self._output, self._caught_up
        yield from self.ledger.evidence()
        yield from self._brokers.call(self.ledger.skipped)
        if output is None:
            yield Doubt(OUTPUT_KINDS, "no output was given" if self._input else "no input and output were given")
        else:
            output.read()
            yield from output.evidence(
                has_caught_up=clients is not None and clients.has_caught_up and not self._is_output_growing
            )
        if not (is_complete := output is not None and output.is_complete):
            yield from self.ledger.producers.possible_drops()
        if clients is not None:
            yield from clients.evidence(is_output_complete=is_complete)

    def _verdict(self, evidence: list[Evidence], doubts: list[Doubt]) -> ChaosReport:
        report, allow = self.report_so_far(), self._options.allowed
        abandoned = sum(each.records for each in evidence if each.kind == "abandoned")
        if abandoned and not self._options.strict:
            evidence = [each for each in evidence if each.kind != "abandoned"]
            reason = "the application may have handled their errors; in a strict run they are a finding"
            doubts = [Doubt(("abandoned",), f"{abandoned:,} record(s) were never stored, but {reason}"), *doubts]
        found = findings_of(evidence, self._faults(), self.begun_s) if report.was_used else []
        findings, allowed = [e for e in found if e.kind not in allow], [e for e in found if e.kind in allow]
        figures = msgspec.structs.replace(report.figures, records_abandoned=abandoned)
        if (output := self._output) is not None and output.failure is None:
            once, again = (len(output.inputs_with(copies)) for copies in (1, 2))
            figures = msgspec.structs.replace(figures, inputs_found=once, inputs_repeated=again)
        return msgspec.structs.replace(
            report, findings=findings, allowed=allowed, figures=figures, checks=checks_of(findings, allowed, doubts),
            no_verdict=next((each.reason for each in doubts if each.voids_run and not findings), None),
        )  # fmt: skip

    def _note_idle_steps(self) -> None:
        idle = [fault_row(each, self.begun_s) for each in self._faults() if not took_effect(each)]
        for each in idle[:STEPS_NAMED_MAX]:
            reason = (each.skipped or each.note or "").rstrip(".")
            self._notes.append(
                f"No effect at {each.at_s:.1f} s: {each.description}: {reason}" + "." * (reason[-1:] != "?")
            )
        if more := idle[STEPS_NAMED_MAX:]:
            self._notes.append(f"{len(more):,} more step(s) had no effect.")

    def _note_sessions(self) -> None:
        for client, closed in sorted((self._brokers.call(self._expired_sessions) - self._expired_before).items()):
            how = "did not authenticate again before its SASL session expired"
            if client in self.ledger.reauthenticated:
                how = "authenticates again, but was at times too late for these short SASL sessions"
            self._notes.append(f"Client {client!r} {how} (KIP-368), and brokers closed {closed:,} of its connections.")

    def _expired_sessions(self) -> Counter[str]:
        return sum((clients_of(each).listener.expired_sessions for each in self._brokers), Counter())

    def _note_transactions(self, evidence: list[Evidence]) -> None:
        left, aborted = self._brokers.call(lambda: (self.ledger.left_open(math.inf), self.ledger.sent_aborted()))
        reported = {each.client for each in evidence if each.kind == "left_open"}
        for client in sorted(
            {each.client or "" for each in left if each.client not in reported and not self._is_complete}
        ):
            self._notes.append(f"Producer {client!r} was in a transaction when the application ended.")
        for client, records in sorted(aborted.items()):
            self._notes.append(
                f"Consumer {client!r} was sent {records:,} record(s) of aborted transactions: to skip them, use"
                " isolation.level=read_committed."
            )

    def _close_ledger(self) -> None:
        self._brokers.observe(None)
        self._follow_direct_writes()
        self.ledger.follow_logs()
        self._read_bounds()

    def report_so_far(self) -> ChaosReport:
        """Return a report without a verdict. While the run lasts, call this in the brokers' thread."""
        ledger, faults, begun_s = self.ledger, self._faults(), self.begun_s
        figures = Figures(
            sorted(ledger.producers.clients), sorted(ledger.consumers.clients), ledger.acknowledged.total(),
            ledger.failed.total(), ledger.consumers.records_sent, ledger.consumers.records_redelivered,
            round(ledger.producers.longest_pause_s, 1), round(ledger.consumers.longest_stall_s, 1),
            inputs=None if self._input is None else len(self._input.acknowledged),
        )  # fmt: skip
        return ChaosReport(
            findings=[], allowed=[], was_used=ledger.first_use_s is not None, ended_early=not self._is_complete,
            schedule=self.runner.schedule.name, seed=self._seed, schedule_file=None, began_ms=int(begun_s * 1000),
            duration_s=round(ledger.now_s() - begun_s, 1), faults=[fault_row(each, begun_s) for each in faults],
            figures=figures, notes=list(self._notes),
        )  # fmt: skip

    def _save_schedule(self, directory: Path | None, notes: list[str]) -> str | None:
        """Write the schedule to a file whose name is free, or has the same schedule."""
        text = self.runner.schedule.to_toml()
        stem = "pykraft-chaos-" + re.sub(r"[^\w-]+", "-", Path(self.runner.schedule.name).stem)
        try:
            directory = directory or Path(tempfile.mkdtemp(prefix="pykraft-chaos-"))
            paths = (directory / f"{stem}{f'.{number}' * (number > 1)}.toml" for number in count(1))
            path = next(each for each in paths if not each.exists() or each.read_bytes() == text.encode())
            path.write_bytes(text.encode())
        except OSError as error:
            notes.append(f"The schedule could not be saved: {error}.")
            return None
        return str(path)


def fault_row(fault: InjectedFault, begun_s: float) -> FaultRow:
    """Return a fault with its times in seconds after `begun_s`."""
    at_s, until_s = (
        round(fault.began_ms / 1000 - begun_s, 2),
        fault.ended_ms and round(fault.ended_ms / 1000 - begun_s, 2),
    )
    return FaultRow(
        fault.number, fault.name, fault.description, list(fault.brokers), at_s, until_s, fault.skipped, fault.note,
        took_effect(fault),
    )  # fmt: skip


@contextmanager
def around_block(run: ChaosDriver) -> Iterator[ChaosRun]:
    """Make a test's block the application of a run. Raises ChaosError for a finding, or without a verdict."""
    run.begin()
    try:
        yield ChaosRun(run)
    except BaseException as error:
        report = run.finish(f"the block raised {type(error).__name__}", run.ledger.now_s())
        error.add_note(str(report))
        raise
    report = run.finish()
    if report.findings or report.no_verdict:
        raise ChaosError(str(report), report)
    if report.ended_early:
        warnings.warn(
            f"the block ended {report.duration_s:g} s into {report.schedule}, before the run did: loop while"
            " run.is_running, or call run.wait()",
            stacklevel=3,
        )
