"""Injects a schedule's faults into a cluster in real time, and restores the cluster's health afterwards."""

import threading
from collections.abc import Callable
from typing import Protocol

from pykraft.chaos import faults as f
from pykraft.chaos.schedule import Schedule, Step
from pykraft.common import real_time
from pykraft.faults.errors import FaultError
from pykraft.testing.clusters.chaos.effects import NO_APPLICATION, NO_MIGRATION
from pykraft.testing.clusters.chaos.injector import FaultInjector, InjectedFault

_IN_ORDER = (
    f.CreateTopic,
    f.CreatePartitions,
    f.DeleteTopic,
    f.Reassign,
    f.AlterConfigs,
    f.HoldReplicas,
    f.AddBroker,
    f.On,
)
"""The kinds of fault whose injection must finish before a schedule's next step, which may rely on them."""


class ApplicationSteps(Protocol):
    """Carries out the schedule steps that restart or pause the application under test."""

    def carry_out(self, fault: f.OfApplication, interrupted: threading.Event) -> InjectedFault: ...

    def wait_until_back(self, interrupted: threading.Event) -> None: ...


class MigrationSteps(Protocol):
    """Carries out the schedule steps that advance a migration or roll it back."""

    @property
    def is_between_stages(self) -> bool: ...

    def carry_out(self, fault: f.OfMigration, interrupted: threading.Event) -> InjectedFault: ...

    def wait_for_work(self, interrupted: threading.Event) -> bool: ...


class ScheduleRunner:
    """Injects each fault of a schedule when it is due. Each gets a thread, because shutdowns and restarts are slow.

    A step that does not fit the cluster's current state is skipped. Setting `interrupted` ends `run` early. Steps that
    act on the `application` run one after the other. The schedule's clock stops at each step of a `migration`, until
    the application has worked in the present stage and the next one is reached. If either fails, `run` ends early.

    The callback `aim` can adjust a fault just before it is injected, or return None to omit the step. The attribute
    `schedule` is updated with the adjusted fault.
    """

    def __init__(
        self,
        injector: FaultInjector,
        schedule: Schedule,
        aim: Callable[[f.Fault], f.Fault | None] = lambda fault: fault,
        application: ApplicationSteps | None = None,
        migration: MigrationSteps | None = None,
    ) -> None:
        """Validate the schedule. Raises FaultError if it needs a missing broker, listener, application or migration."""
        self.schedule = schedule
        self.interrupted = threading.Event()
        self._injector, self._aim, self._application = injector, aim, application
        self._migration = migration
        for fault in schedule.faults:
            if migration is None and isinstance(fault, f.OfMigration):
                raise FaultError(f"{schedule.name}: {NO_MIGRATION.format(fault.name)}")
            if application is None and isinstance(fault, f.OfApplication):
                raise FaultError(f"{schedule.name}: {NO_APPLICATION.format(fault.name)}")
        self._faults: list[InjectedFault] = []
        self._threads: list[threading.Thread] = []
        self._failures: list[Exception] = []
        _check_brokers(schedule, set(injector.effects.broker_ids))
        if any(isinstance(each, f.ExpireSessions) for each in schedule.faults):
            injector.effects.targets.check_sasl()

    @property
    def faults(self) -> list[InjectedFault]:
        """The faults of the steps that have taken effect or were skipped, in the order in which they began."""
        return sorted(self._faults, key=lambda each: each.number)

    def run(self) -> None:
        """Begin each step at its time, and return when the schedule's duration is over. Faults may still be active."""
        begun_s = real_time.monotonic()
        restarting: threading.Thread | None = None
        for index, step in enumerate(self.schedule.steps):
            if self.interrupted.wait(begun_s + step.at_s - real_time.monotonic()):
                return
            self._threads = [each for each in self._threads if each.is_alive()]
            fault = step.fault
            if isinstance(fault, f.OfMigration) and self._migration is not None:
                if not self._migrate(self._migration, fault):
                    return
                begun_s = real_time.monotonic() - step.at_s
                continue
            if step.with_transactions is not None and self._injector.effects.targets.has_transactions():
                fault = step.with_transactions
            if (aimed := self._aim(fault)) is None:
                continue
            if aimed != fault:
                steps = list(self.schedule.steps)
                steps[index] = Step(step.at_s, aimed)
                self.schedule = self.schedule._replace(steps=tuple(steps))
            thread = threading.Thread(target=self._begin, args=(aimed, restarting), name="pykraft fault", daemon=True)
            thread.start()
            self._threads.append(thread)
            if isinstance(fault, _IN_ORDER):
                thread.join()
            elif isinstance(fault, f.OfApplication) and self._application is not None:
                restarting = thread
                if self.schedule.wait_for_application:
                    thread.join()
                    self._application.wait_until_back(self.interrupted)
                    begun_s = real_time.monotonic() - step.at_s
        self.interrupted.wait(begun_s + self.schedule.duration_s - real_time.monotonic())

    def _migrate(self, migration: MigrationSteps, fault: f.OfMigration) -> bool:
        if not migration.wait_for_work(self.interrupted):
            return False
        self._faults.append(migration.carry_out(fault, self.interrupted))
        return not migration.is_between_stages

    def _begin(self, fault: f.Fault, restarting: threading.Thread | None) -> None:
        try:
            if isinstance(fault, f.OfApplication) and self._application is not None:
                if restarting is not None:
                    restarting.join()
                self._faults.append(self._application.carry_out(fault, self.interrupted))
            else:
                self._faults.append(self._injector.inject(fault, may_skip=True))
        except Exception as error:
            self._failures.append(error)

    def join(self) -> None:
        """Wait until all steps that have begun have taken effect. Raises a step's unexpected error."""
        for each in self._threads:
            each.join()
        if self._failures:
            raise self._failures[0]

    def heal(self) -> None:
        """End all faults, and wait until all brokers serve and all replicas are in sync. Raises WaitTimeoutError."""
        self._injector.end_all()  # A step that has not taken effect may wait for the end of another.
        self.join()
        self._injector.end_all()
        if self._migration is None or not self._migration.is_between_stages:  # Else it may have no controller.
            self._injector.effects.heal()


def _check_brokers(schedule: Schedule, known: set[int]) -> None:
    for number, fault in ((number, each) for number, step in enumerate(schedule.steps, 1) for each in step.faults):
        if isinstance(fault, f.AddBroker):
            known.add(max(known) + 1 if fault.broker is None else fault.broker)
        options = fault.options
        for target in (*map(options.get, ("broker", "other", "to")), *options.get("replicas", ())):
            if isinstance(target, int) and target not in known:
                raise FaultError(
                    f"{schedule.name}: step {number} names broker {target}, and the cluster has {sorted(known)}: change"
                    " the schedule, or start the cluster with those brokers"
                )
