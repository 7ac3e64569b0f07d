"""Drives a chaos run: waits for the application, injects a schedule of faults, and records what the clients do."""

import math
import os
import random
import re
import tempfile
import threading
import warnings
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, nullcontext
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, Final

import msgspec

from pykraft.broker.broker import clients_of
from pykraft.broker.state import SimulatedBrokerError
from pykraft.chaos.catch_up import CATCH_UPS_MAX, CatchUp, Phase
from pykraft.chaos.causes import Cause
from pykraft.chaos.faults import Fault, RestartApplication, Seconds, converted
from pykraft.chaos.harms import NoEffect
from pykraft.chaos.history import History
from pykraft.chaos.recorder import ATTEMPTS_MAX, Recorder
from pykraft.chaos.report import ChaosReport
from pykraft.chaos.schedule import Schedule, load_schedule
from pykraft.chaos.seeded import DURATION_S, aimed, seeded_schedule
from pykraft.chaos.service import Service
from pykraft.chaos.verdict import verdict
from pykraft.common.path_checks import exists
from pykraft.common.topic_names import INTERNAL_TOPICS
from pykraft.core.image.model import TopicPartition
from pykraft.faults.errors import FaultError
from pykraft.faults.rule import Rule, unmet_rules
from pykraft.testing.clusters.chaos.application import Application
from pykraft.testing.clusters.chaos.injector import FaultInjector, InjectedFault
from pykraft.testing.clusters.chaos.input_writer import InputWriter, new_input
from pykraft.testing.clusters.chaos.migrator import Migration, Migrator
from pykraft.testing.clusters.chaos.options import ChaosOptions
from pykraft.testing.clusters.chaos.output_reader import OutputReader
from pykraft.testing.clusters.chaos.restarts import Restarter, return_timeout_s
from pykraft.testing.clusters.chaos.schedule_runner import ScheduleRunner
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers
from pykraft.testing.errors import ChaosError, WaitTimeoutError

TICK_S: Final = 0.25
JOIN_S: Final = 10.0
"""How long a chaos run delays its faults for a consumer that has sent FindCoordinator but has not fetched yet."""
POLL_S_MAX: Final = 1.0
"""The longest expected time between a consumer's Fetch requests: twice the default of fetch.max.wait.ms."""
OUTPUT_POLL_S: Final = 1.0
OUTPUT_READS_PER_CATCH_UP: Final = 4
OUTPUT_QUIET_S: Final = 10.0
"""How long an incomplete output is watched for growth, once the application has committed all its input."""

Progress = Callable[[float, str], None]
"""A callback for progress messages, which gets the seconds since the schedule's start and the message."""


def chosen_schedule(
    brokers: ClusterBrokers,
    seed: int,
    source: str | os.PathLike[str] | Schedule | None,
    duration_s: float | None,
    *,
    recreate_topics: bool,
    controllers: int,
    instances: int,
    session_timeout_s: float,
    migrates: bool,
) -> Schedule:
    """Return the fault schedule in `source`, or generate one from `seed` if that is None. Raises FaultError."""
    if source is None:
        log_dirs = min(len(clients_of(each).log_dirs.ids) for each in brokers)
        return seeded_schedule(
            seed,
            DURATION_S if duration_s is None else duration_s,
            brokers=list(brokers.by_id),
            log_dirs=log_dirs,
            controllers=controllers,
            session_timeout_s=session_timeout_s,
            recreate_topics=recreate_topics,
            instances=instances,
            migrates=migrates,
        )
    if recreate_topics:
        raise FaultError("recreate_topics is for a seed: add a step `recreate_topic` to the schedule instead")
    schedule = source if isinstance(source, Schedule) else load_schedule(source)
    return schedule if duration_s is None else schedule.lasting(converted("duration_s", duration_s, Seconds))


class ChaosRun:
    """The handle of a chaos run, which `with cluster.chaos() as run` yields."""

    def __init__(self, driver: ChaosDriver) -> None:
        self._driver = driver

    @property
    def report(self) -> ChaosReport | None:
        """The report of the chaos run, or None until the `with` block has ended."""
        return self._driver.report

    @property
    def is_running(self) -> bool:
        """Whether the chaos run is still in progress, so the application should keep working.

        The run covers the scheduled faults, the cluster's recovery, and the time in which the clients catch up.
        """
        return not self._driver.done.is_set()

    def wait(self, timeout_s: float | None = None) -> bool:
        """Wait up to `timeout_s` for the chaos run to end, and return whether it has ended.

        Use it while the application runs in other threads or processes, or to pace a loop: `while not run.wait(0.01)`.
        """
        return self._driver.done.wait(timeout_s)


class ChaosDriver:
    """Drives a chaos run from `begin` to `finish`. The event `done` is set when the application may exit."""

    def __init__(
        self,
        injector: FaultInjector,
        brokers: ClusterBrokers,
        schedule: Schedule,
        seed: int | None,
        options: ChaosOptions,
        application: Application | None,
        migration: Migration | None,
    ) -> None:
        """Prepare the run without starting it. Raises FaultError if the input topic or the schedule is invalid."""
        self.report: ChaosReport | None = None
        self._injector = injector
        self._brokers = brokers
        self._options = options
        written = new_input(brokers, options.input, options.template) if options.input else None
        recorder = self.recorder = Recorder(brokers.leader_of, written)
        self._input = InputWriter(brokers, recorder, written, options.template) if written else None
        self._output = OutputReader(brokers, written, options) if written and options.has_output else None
        self.history = History(
            ledger=recorder.ledger,
            schedule=schedule.name,
            begun_s=recorder.now_s(),
            ended_s=recorder.now_s(),
            seed=seed,
            allowed=options.allowed,
            is_exactly_once=options.exactly_once,
            input=written,
            output=self._output.output if self._output else None,
            planned_stages=schedule.stages,
        )
        self._restarter = None
        if application is not None:
            turn = random.randrange(2) if seed is None else seed
            self._restarter = Restarter(application, injector, brokers, recorder, self.history, options, turn)
        self._migrator = None
        if migration is not None and schedule.stages:
            if migration.has_begun:
                raise FaultError(f"{schedule.name} begins in ZooKeeper mode: call rollback() first")
            patience_s, report = options.catch_up_s, self._report_progress
            self._migrator = Migrator(migration, injector, brokers, recorder, self.history, patience_s, report)
        self.runner = ScheduleRunner(injector, schedule, self._aim, self._restarter, self._migrator)
        self._progress: Progress = lambda *_: None
        self._faults_before = max((each.number for each in injector.faults), default=0)
        self._expired_before = Counter[str]()
        self._failure: BaseException | None = None
        self.done, self._closed = threading.Event(), threading.Event()
        self._threads = [
            threading.Thread(target=self._guarded, args=(task,), name="pykraft chaos", daemon=True)
            for task in (self._drive, self._tick)
        ]

    # -- the course of a run -----------------------------------------------------------------------------------------

    def begin(self, progress: Progress | None = None) -> None:
        """Observe the clients, and start the schedule when the first one produces or fetches."""

        def observe() -> None:
            self._brokers.observe(self.recorder)
            self._expired_before = self._expired_sessions()
            was_read = any(each.requests["OffsetFetch"] for each in self._brokers)
            for key, leader in self._brokers.leaders().items():
                self.recorder.begin_at(key, leader.log.high_watermark, may_be_read=was_read)

        self._brokers.call(observe)
        self._progress = progress or self._progress
        self._injector.effects.before_deletion = self.recorder.follow_logs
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

    def _report_progress(self, text: str) -> None:
        self._progress(self.recorder.now_s() - self.history.begun_s, text)

    def _on_fault(self, fault: InjectedFault) -> None:
        if fault.skipped is not None:
            self._report_progress(f"skipped {fault.name}: {fault.skipped}")
        elif fault.ended_ms is None:
            for_s = fault.options.get("for_s")
            self._report_progress(fault.description + ("" if for_s is None else f" ({for_s:g} s)"))
        elif fault.name == RestartApplication.name and self.runner.schedule.wait_for_application:
            self._report_progress(
                "the schedule waits until the application is back; its old session may have to time out"
            )

    def _sleep_until(self, condition: Callable[[], object], timeout_s: float) -> bool:
        """Poll `condition` in the brokers' thread until it is true. Return False on a timeout or an interruption."""
        deadline_s = self.recorder.now_s() + timeout_s
        while not self._brokers.call(condition):
            if self.recorder.now_s() >= deadline_s or self.runner.interrupted.wait(TICK_S / 2):
                return False
        return True

    def _aim(self, fault: Fault) -> Fault | None:
        if self.history.seed is None:
            return fault
        ledger = self.history.ledger
        used_s = max(1.0, self.recorder.now_s() - (ledger.first_use_s or self.history.begun_s))
        rates = {api: n / used_s for api, n in self._brokers.call(self.recorder.requests.copy).items()}
        return aimed(fault, rates, ledger.consumers.latest_client)

    def _wait_for_application(self) -> bool:
        """Wait until the application produces or fetches. Return False if it does not within `start_timeout_s`.

        If the chaos run writes input records, only a fetch counts.
        """
        ledger = self.history.ledger
        timeout_s = self._options.start_timeout_s
        if not self._sleep_until(lambda: ledger.consumers.clients if self._input else ledger.first_use_s, timeout_s):
            return False
        self._sleep_until(lambda: ledger.consumers.clients or not self.recorder.expects_consumer, JOIN_S)
        has_group = self.recorder.session_s > 0
        if self._restarter is not None and self._options.instances > 1 and has_group:
            self._report_progress("waiting until all instances have joined")
            if not self._sleep_until(self._restarter.have_all_joined, timeout_s):
                self.history.notes.append("Not all instances had joined a group when the schedule began.")
        return True

    def _drive(self) -> None:
        history = self.history
        if not self._wait_for_application():
            return
        history.begun_s = self.recorder.now_s()
        schedule = self.runner.schedule
        migrator = self._migrator
        if migrator is None:
            course = f"the faults of {schedule.name} take {schedule.duration_s:g} s"
        else:
            course = f"{schedule.name} takes {schedule.duration_s:g} s, plus the time for its restarts"
            migrator.begin()
        self._report_progress(f"the application has begun; {course}")
        with self._input.writing() if self._input else nullcontext():
            self.runner.run()
            restarts = sum(isinstance(step.fault, RestartApplication) for step in self.runner.schedule.steps)
            due = 0 if self.runner.interrupted.is_set() else restarts - len(history.ledger.restarts)
            self._report_progress(
                f"ending all faults; {due} restart(s) wait for work" if due > 0 else "ending all faults"
            )
            try:
                self.runner.heal()
            except (WaitTimeoutError, SimulatedBrokerError) as error:
                history.unhealed = str(error)
            is_healthy = history.unhealed is None and history.migration_failure is None
            if is_healthy and migrator is not None and migrator.is_at_last_stage:
                migrator.wait_for_work(self.runner.interrupted)
        if is_healthy and not self.runner.interrupted.is_set():
            self._catch_up()
        history.is_complete = not self.runner.interrupted.is_set()

    def _tick(self) -> None:
        ledger = self.history.ledger

        def tick() -> None:
            self.recorder.follow_logs()
            self.recorder.follow_bounds(self._topic_ids())
            bounds = ledger.read_bounds(self._topic_ids())
            ledger.stages.on_wait(ledger.consumers.sample(bounds, self._first_fault_s(), self.recorder.now_s()))

        while not self._closed.wait(TICK_S):
            self._brokers.call(tick)
            if ledger.attempts > ATTEMPTS_MAX and not self.runner.interrupted.is_set():
                self.history.notes.append(
                    f"The verdict holds at most {ATTEMPTS_MAX:,} batches, so the run was cut short."
                )
                self.runner.interrupted.set()

    def _follow_direct_writes(self) -> None:
        """Record the partitions that have grown without a Produce request, such as through `Cluster.produce`."""
        for name, topic in self._brokers.image().topics_by_name.items():
            for partition in () if name in INTERNAL_TOPICS else topic.partitions:
                self.recorder.follow_if_grown(name, TopicPartition(topic.id, partition))

    def _topic_ids(self) -> dict[str, bytes]:
        newest = self._brokers.newest()
        if newest.is_zk_broker:  # Its replica manager knows only the topics of which it has a replica.
            return {name: topic.id for name, topic in newest.image.topics_by_name.items()}
        return clients_of(self._brokers[newest.broker_id]).replicas.topic_ids

    def _first_fault_s(self) -> float:
        """Return the time of the first scheduled fault minus `POLL_S_MAX`, or -inf if the schedule is empty.

        The margin ensures that the last Fetch of a consumer that was polling before the fault is later than this time.
        """
        steps = self.runner.schedule.steps
        return self.history.begun_s + steps[0].at_s - POLL_S_MAX if steps else -math.inf

    def _wait_until_back(self, restarter: Restarter) -> None:
        def is_back() -> bool:
            return restarter.is_back() and not self.history.ledger.has_orphans()

        if not self._brokers.call(is_back):
            self._report_progress(
                "waiting for the restarted application, whose old session or transaction may have to time out"
            )
            if not self._sleep_until(is_back, return_timeout_s(self.recorder, self._options)):
                self.history.lacks_instance = not self._brokers.call(restarter.is_back)

    def _catch_up(self) -> None:
        """Wait until each client has caught up or stalled, and then wait for the application's output."""
        history = self.history
        patience_s = self._options.catch_up_s
        if self._restarter is not None:
            self._wait_until_back(self._restarter)
        self._report_progress("waiting for the application to catch up")
        self._brokers.call(self._follow_direct_writes)
        faults = self._brokers.call(self.update_history).faults
        service = Service(history.ledger, history.input, history.output, faults) if history.input else None
        clients = CatchUp(
            history.ledger, self.recorder.now_s(), patience_s, self._first_fault_s(), self._options.input, service
        )
        if not self._wait_for_clients(clients, max(OUTPUT_POLL_S, patience_s / OUTPUT_READS_PER_CATCH_UP)):
            return
        has_committed = not self._brokers.call(history.ledger.consumers.without_commits)
        self._wait_for_output(clients, OUTPUT_QUIET_S if has_committed else patience_s)
        if self._input is not None and self._needs_further_input(clients):
            self._report_progress(
                f"writing further input to see whether the application still works; it has {patience_s:g} s"
            )
            with self._input.writing(is_further=True):
                if not self._wait_for_clients(clients, OUTPUT_POLL_S):
                    return
            self._wait_for_output(clients, OUTPUT_QUIET_S)
        self._brokers.call(clients.conclude)
        history.catch_up = clients

    def _is_decided(self, clients: CatchUp) -> bool:
        """Update the clients' progress, and return whether each has caught up or stalled.

        Runs in the brokers' thread.
        """
        recorder = self.recorder
        stored = {g.id: {name: each.offset for name, each in own.items()} for g, own in self._brokers.groups()}
        recorder.follow_bounds(self._topic_ids())
        if clients.advance(recorder.now_s(), self._topic_ids(), stored, recorder.count_from) is not Phase.DECIDED:
            return False
        recorder.read_contents()
        return True

    def _has_caught_up(self, clients: CatchUp) -> bool:
        return self._brokers.call(lambda: clients.has_caught_up)

    def _wait_for_clients(self, clients: CatchUp, output_interval_s: float) -> bool:
        """Wait until each client has caught up or stalled. Return False if the chaos run is interrupted first."""
        while True:
            has_verdict = self._sleep_until(partial(self._is_decided, clients), output_interval_s)
            if not has_verdict and self.runner.interrupted.is_set():
                return False
            if has_verdict and self._has_caught_up(clients):
                return True
            if not self._has_output_grown(clients) and has_verdict:  # A token since the last read disproves a stall.
                return True

    def _needs_further_input(self, clients: CatchUp) -> bool:
        if self.history.output is not None and self.history.output.is_growing:
            return False
        clients.offer_further_input(self.recorder.now_s())
        return not self._brokers.call(self._is_decided, clients)

    def _has_output_grown(self, clients: CatchUp) -> bool:
        if self._output is None:
            return False
        self._output.read()
        return clients.on_output(self.recorder.now_s(), len(self._output.output.inputs_with(1)))

    def _wait_for_output(self, clients: CatchUp, quiet_s: float) -> None:
        """If the clients have caught up, wait for a bounded time until the output is complete or stops growing."""
        reader = self._output
        if reader is None or not self._has_caught_up(clients):
            return
        patience_s = self._options.catch_up_s
        begun_s = grown_s = self.recorder.now_s()
        most_found = 0
        self._report_progress("waiting for the output")
        while True:
            reader.read()
            now_s = self.recorder.now_s()
            if (found := len(reader.output.inputs_with(1))) > most_found:
                most_found = found
                grown_s = now_s
            if reader.output.is_complete or now_s - grown_s >= min(quiet_s, patience_s):
                return
            if now_s - begun_s > CATCH_UPS_MAX * patience_s or self.runner.interrupted.wait(OUTPUT_POLL_S):
                reader.output.is_growing = True
                return

    # -- the end of a run --------------------------------------------------------------------------------------------

    def finish(
        self,
        crash: str | None = None,
        exited_s: float | None = None,
        directory: Path | None = None,
        planned: Iterable[Rule[Any]] = (),
        spared: Callable[[], list[str]] = list,
    ) -> ChaosReport:
        """End the chaos run and return its report. If an error has aborted the run, raise that error.

        `exited_s` is the time at which the application exited by itself, and `crash` describes its failure. If the
        report has findings, the schedule is saved in `directory`, by default a temporary directory. `planned` has the
        rules of a fault plan, which must have fired. `spared` returns the problems of Kafka's that rule out a pass.
        """
        self.runner.interrupted.set()
        if self._restarter is not None:
            self._restarter.end_application()
        self._threads[0].join()
        self._closed.set()
        self._threads[1].join()
        self._injector.watchers.remove(self._on_fault)
        self._injector.effects.before_deletion = lambda: None
        self._brokers.call(self._close_history)
        if self._failure is not None:
            raise self._failure
        if self._output is not None:
            self._output.read_last()
        self.history.crash = crash
        self.history.spared = spared()
        self.history.exited_s = exited_s
        self.history.unmet_rules = [repr(each) for each in unmet_rules(planned)]
        if not self.runner.schedule.optional_rules:
            unmatched = (each for each in self.runner.faults if each.note == NoEffect.NO_MATCH)
            self.history.unmet_rules += [each.description for each in unmatched if not each.options.get("optional")]
        report = verdict(self.history)
        if report.findings:
            report = msgspec.structs.replace(report, schedule_file=self._save_schedule(directory, report.notes))
        self.report = report
        return report

    def _expired_sessions(self) -> Counter[str]:
        return sum((clients_of(each).listener.expired_sessions for each in self._brokers), Counter())

    def _close_history(self) -> None:
        self._brokers.observe(None)
        self._follow_direct_writes()
        self.recorder.close(self._topic_ids())
        self.history.expired_sessions = self._expired_sessions() - self._expired_before
        if self.runner.schedule.steps or self.runner.schedule.was_cut:
            self.history.scheduled = {fault.number for fault in self.runner.faults}
        self.update_history()

    def update_history(self) -> History:
        """Update the history with the faults injected so far, and return it.

        During the chaos run, call this in the brokers' thread.
        """
        self.history.ended_s = self.recorder.now_s()
        self.history.faults = [Cause.of(fault) for fault in self._injector.faults if fault.number > self._faults_before]
        return self.history

    def _save_schedule(self, directory: Path | None, notes: list[str]) -> str | None:
        """Save the schedule as TOML without overwriting a different file. Return the path, or None on failure."""
        text = self.runner.schedule.to_toml()
        stem = "pykraft-chaos-" + re.sub(r"[^\w-]+", "-", Path(self.runner.schedule.name).stem)
        try:
            directory = directory or Path(tempfile.mkdtemp(prefix="pykraft-chaos-"))
            paths = (directory / f"{stem}{f'.{number}' * (number > 1)}.toml" for number in count(1))
            path = next(each for each in paths if not exists(each) or each.read_bytes() == text.encode())
            path.write_bytes(text.encode())
        except OSError as error:
            notes.append(f"The schedule could not be saved: {error}.")
            return None
        return str(path)


@contextmanager
def around_block(run: ChaosDriver) -> Iterator[ChaosRun]:
    """Perform a chaos run around a `with` block, whose code is the application under test.

    Raises ChaosError if the run has a finding or no verdict.
    """
    run.begin()
    try:
        yield ChaosRun(run)
    except BaseException as error:
        report = run.finish(f"the block raised {type(error).__name__}", run.recorder.now_s())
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
