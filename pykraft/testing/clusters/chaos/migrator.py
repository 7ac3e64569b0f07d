"""Takes a chaos run's cluster through the stages of a migration, and waits in each until the application has worked."""

import math
import threading
from collections.abc import Callable
from functools import partial
from typing import Final, Protocol

from pykraft.chaos import faults as f
from pykraft.chaos.history import History
from pykraft.chaos.recorder import Recorder
from pykraft.chaos.stages import StageRecord
from pykraft.common.polling import poll
from pykraft.errors import PykraftError
from pykraft.testing.clusters.chaos.effects import Effect
from pykraft.testing.clusters.chaos.injector import FaultInjector, InjectedFault
from pykraft.testing.clusters.chaos.signals import POLL_INTERVAL_S
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers
from pykraft.testing.errors import ControllerError

LAST_STEP_S: Final = 5.0
"""How long a stage may go on after the run was interrupted. Once it is reached, each partition has a leader to read."""
SIGN_OF_LIFE_S: Final = 10.0


class Migration(Protocol):
    """The migration of a cluster."""

    @property
    def has_begun(self) -> bool:
        """Whether a controller runs, or a broker has left ZooKeeper mode."""

    def carry_out(self, fault: f.OfMigration, on_step: Callable[[str], None], watch: Callable[[], None]) -> None:
        """Advance or roll back, and return when clients can use the cluster. Raises PykraftError.

        `on_step` gets a description before each node's restart. `watch` is called often, and may raise to give up.
        """


class Migrator:
    """Carries out the steps `advance` and `rollback` of a chaos run.

    The application has `patience_s` to work in a stage. `report` gets progress messages.
    """

    def __init__(
        self,
        migration: Migration,
        injector: FaultInjector,
        brokers: ClusterBrokers,
        recorder: Recorder,
        history: History,
        patience_s: float,
        report: Callable[[str], None],
    ) -> None:
        self._migration = migration
        self._injector = injector
        self._brokers = brokers
        self._recorder = recorder
        self._history = history
        self._stages = history.ledger.stages
        self._patience_s = patience_s
        self._report = report
        self._reported_s = 0.0
        self._given_up_s = math.inf
        self._stages.begin(f.FIRST_STAGE, history.begun_s)

    @property
    def is_between_stages(self) -> bool:
        """Whether the latest stage was begun and not reached, so that the cluster may lack a node or a controller."""
        return self._stages.records[-1].reached_s is None

    @property
    def is_at_last_stage(self) -> bool:
        """Whether the schedule's last stage has begun."""
        return len(self._stages.records) > len(self._history.planned_stages)

    def begin(self) -> None:
        """Count the application's work in ZooKeeper mode from the schedule's start."""
        first = self._stages.records[0]
        first.begun_s = first.reached_s = self._history.begun_s

    def wait_for_work(self, interrupted: threading.Event) -> bool:
        """Wait until the application has done its usual work in the present stage. Return whether it has done any."""
        stage = self._stages.records[-1]
        self._reported_s = self._recorder.now_s()

        def is_over() -> bool:
            self._remind(f"waiting until the application works in the stage {stage.name}")
            return interrupted.is_set() or self._brokers.call(lambda: stage.has_worked)

        poll(is_over, self._patience_s, interval_s=POLL_INTERVAL_S)
        return bool(stage.work) and not interrupted.is_set()

    def carry_out(self, fault: f.OfMigration, interrupted: threading.Event) -> InjectedFault:
        """Bring the cluster to the step's stage. If that fails, the history gets the reason."""
        stage = self._brokers.call(lambda: self._stages.begin(fault.goal, self._recorder.now_s()))
        effect = Effect("", (), partial(self._reach, fault, stage, interrupted))
        return self._injector.inject(fault, plan=lambda _: effect)

    def _reach(self, fault: f.OfMigration, stage: StageRecord, interrupted: threading.Event) -> str | None:
        def on_step(description: str) -> None:
            self._reported_s = self._recorder.now_s()
            stage.steps.append((self._reported_s, description))
            self._report(f"  {description}")

        def watch() -> None:
            self._remind("the migration waits until the cluster is ready for its next step")
            if interrupted.is_set():
                self._given_up_s = min(self._given_up_s, self._recorder.now_s() + LAST_STEP_S)
            if self._recorder.now_s() >= self._given_up_s:
                raise ControllerError("the run has ended")

        self._reported_s = self._recorder.now_s()
        try:
            self._migration.carry_out(fault, on_step, watch)
        except PykraftError as error:  # The step still counts as a fault, since its restarts can explain a finding.
            reason = self._history.migration_failure = str(error).replace(":\n", ": ").replace("\n", "; ")
            return f"it did not end: {reason}"
        stage.reached_s = self._recorder.now_s()
        return None

    def _remind(self, text: str) -> None:
        if (now_s := self._recorder.now_s()) - self._reported_s >= SIGN_OF_LIFE_S:
            self._reported_s = now_s
            self._report(text)
