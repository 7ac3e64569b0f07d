"""A chaos run: waits for an application, takes its cluster through a schedule, and gives the verdict."""

from __future__ import annotations

import math
import os
import re
import tempfile
import threading
import warnings
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from typing import Final

import msgspec

from pykraft.broker.broker import clients_of
from pykraft.chaos import consumers
from pykraft.chaos.consumers import Behind, Bounds, PartitionName
from pykraft.chaos.evidence import KINDS, Evidence
from pykraft.chaos.faults import Seconds, converted
from pykraft.chaos.findings import findings_of
from pykraft.chaos.ledger import ATTEMPTS_MAX, Ledger
from pykraft.chaos.report import ChaosReport, FaultRow, Figures
from pykraft.chaos.schedule import Schedule, load_schedule
from pykraft.chaos.seeded import DURATION_S, seeded_schedule
from pykraft.faults.errors import FaultError, unknown
from pykraft.testing.cluster_brokers import ClusterBrokers
from pykraft.testing.errors import ChaosError, WaitTimeoutError
from pykraft.testing.fault_injector import FaultInjector, InjectedFault
from pykraft.testing.schedule_runner import ScheduleRunner

TICK_S: Final = 0.25
JOIN_S: Final = 10.0
"""How long the schedule waits for the first Fetch of a client that has looked for a group's coordinator."""
POLL_S_MAX: Final = 1.0
"""Twice the time for which consumers let a Fetch wait by default."""
RESUME_S: Final = 5.0
"""How long a healed cluster waits for a producer that has no failure; it may have nothing more to send."""
CATCH_UPS_MAX: Final = 5
"""Consumers that are behind and advance get this many times `catch_up_s`."""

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
        *,
        seed: int | None,
        allow: Collection[str],
        catch_up_s: float,
        start_timeout_s: float,
    ) -> None:
        """Raises FaultError."""
        self._allow = {allow} if isinstance(allow, str) else set(allow)
        for each in self._allow.difference(KINDS):
            raise unknown("kind of finding", each, KINDS)
        self.report: ChaosReport | None = None
        self._catch_up_s = converted("catch_up_s", catch_up_s, Seconds)
        self._start_timeout_s = converted("start_timeout_s", start_timeout_s, Seconds)
        self._injector, self._brokers, self._seed = injector, brokers, seed
        self.runner = ScheduleRunner(injector, schedule)
        self.ledger = Ledger(brokers.leader_of)
        self._progress: Progress = lambda *_: None
        self.begun_s = self.ledger.now_s()
        self._faults_before = max((each.number for each in injector.faults), default=0)
        self._expired_before = Counter[str]()
        self._stalled: list[Evidence] = []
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

    def _drive(self) -> None:
        if not self._sleep_until(lambda: self.ledger.first_use_s, self._start_timeout_s):
            return
        self._sleep_until(lambda: self.ledger.consumers.clients or not self.ledger.expects_consumer, JOIN_S)
        self.begun_s = self.ledger.now_s()
        self._say(f"the application has begun; {self.runner.schedule.name} lasts {self.runner.schedule.duration_s:g} s")
        self.runner.run()
        self._say("healing the cluster")
        try:
            self.runner.heal()
        except WaitTimeoutError as error:
            self._notes.append(f"The cluster did not heal, so no client was checked for a stall: {error}.")
        else:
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
        """Wait until producers succeed again and end their transactions, and then until consumers have what the
        partitions hold by then."""
        ledger, healed_s = self.ledger, self.ledger.now_s()
        if self.runner.interrupted.is_set():
            return
        self._say("waiting for the application to catch up")

        def silent() -> list[str]:
            return sorted(client for client, each in ledger.producers.last_success_s.items() if each < healed_s)

        def failing() -> list[Evidence]:
            groups = ledger.consumers.never_fetched(ledger.filled_topics())
            return [*ledger.producers.stalled(healed_s, self._topic_ids()), *groups, *ledger.left_open(healed_s)]

        def behind() -> list[Behind]:
            return list(ledger.consumers.behind(wanted, self._first_fault_s()))

        def advancing() -> list[Behind]:
            return [each for each in behind() if ledger.now_s() - max(each.moved_s, healed_s) < self._catch_up_s]

        self._sleep_until(lambda: not silent(), min(RESUME_S, self._catch_up_s))
        self._sleep_until(lambda: not failing(), healed_s + self._catch_up_s - ledger.now_s())
        wanted = self._brokers.call(self._read_bounds)
        self._sleep_until(lambda: not behind(), RESUME_S)
        self._sleep_until(lambda: not advancing(), CATCH_UPS_MAX * self._catch_up_s)
        self._sleep_until(lambda: not failing(), self._catch_up_s - (ledger.now_s() - healed_s))
        if self.runner.interrupted.is_set():
            return
        failed, slow, late, quiet = self._brokers.call(lambda: (failing(), advancing(), behind(), silent()))
        stuck = [(wanted[each.name], each) for each in late if each not in slow]
        unread = [(bounds.topic_id, consumers.stalled(each, bounds.start)) for bounds, each in stuck]
        self._stalled = failed + self._brokers.call(ledger.of_records, unread)
        for client in sorted({each.client for each in slow}):
            self._notes.append(f"Consumer {client!r} advanced, but had not caught up when the run ended.")
        for client in set(quiet).difference(each.client for each in failed):
            self._notes.append(
                f"Producer {client!r} sent nothing after the cluster had healed: it was done, or it is stuck."
            )

    # -- the verdict -------------------------------------------------------------------------------------------------

    def _interrupt(self) -> None:
        """End the schedule now, unless it has ended, and return when the cluster is healed."""
        self.runner.interrupted.set()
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
        evidence = [*self.ledger.evidence(), *self._brokers.call(self.ledger.skipped), *self._stalled]
        if crash is not None:
            advice = "retry after errors that pass; the application's output has the error"
            evidence.append(Evidence("crashed", crash, advice, ended_s, ended_s))
        elif ended_s and not self._is_complete:
            left = self._brokers.call(self.ledger.left_open, math.inf)
            evidence += [each._replace(suspects=None) for each in left]
        self._note_transactions(evidence)
        for client, closed in sorted((self._brokers.call(self._expired_sessions) - self._expired_before).items()):
            self._notes.append(
                f"Client {client!r} did not authenticate again before its SASL session expired (KIP-368), and brokers"
                f" closed {closed:,} of its connections."
            )
        report = self.report_with(evidence)
        if report.ended_early and report.was_used:
            report.notes.append("The application ended before the run did, so it was not checked for a stall.")
        if skipped := sum(each.skipped is not None for each in report.faults):
            report.notes.append(f"{skipped} of {len(report.faults)} steps did not fit the cluster's state then.")
        if report.findings:
            report = msgspec.structs.replace(report, schedule_file=self._save_schedule(directory, report.notes))
        self.report = report
        return report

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
        self.ledger.follow_logs()
        self._read_bounds()

    def report_with(self, evidence: list[Evidence]) -> ChaosReport:
        """Return a report with the figures so far. While the run lasts, call this in the brokers' thread."""
        ledger, faults, begun_s = self.ledger, self._faults(), self.begun_s
        found = findings_of(evidence, faults, begun_s) if ledger.first_use_s else []
        figures = Figures(
            sorted(ledger.producers.clients), sorted(ledger.consumers.clients), ledger.acknowledged.total(),
            ledger.failed.total(), ledger.consumers.records_sent, ledger.consumers.records_redelivered,
            round(ledger.producers.longest_pause_s, 1), round(ledger.consumers.longest_stall_s, 1),
        )  # fmt: skip
        return ChaosReport(
            findings=[each for each in found if each.kind not in self._allow],
            allowed=[each for each in found if each.kind in self._allow],
            was_used=ledger.first_use_s is not None, ended_early=not self._is_complete,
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
        fault.number, fault.name, fault.description, list(fault.brokers), at_s, until_s, fault.skipped, fault.note
    )


@contextmanager
def around_block(run: ChaosDriver) -> Iterator[ChaosRun]:
    """Make a test's block the application of a run. Raises ChaosError for a finding, or if no client came."""
    run.begin()
    try:
        yield ChaosRun(run)
    except BaseException as error:
        report = run.finish(f"the block raised {type(error).__name__}", run.ledger.now_s())
        error.add_note(str(report))
        raise
    report = run.finish()
    if report.findings or not report.was_used:
        raise ChaosError(str(report), report)
    if report.ended_early:
        warnings.warn(
            f"the block ended {report.duration_s:g} s into {report.schedule}, before the run did: loop while"
            " run.is_running, or call run.wait()",
            stacklevel=3,
        )
