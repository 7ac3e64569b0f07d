"""Manages a test cluster's injected faults and chaos runs, on behalf of `Cluster` and the CLI.

The modules for chaos runs and the web UI are imported lazily, which saves `pykraft cluster` about 30 ms and 2 MB.
"""

import random
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import trio

from pykraft.broker.state import SimulatedBrokerError
from pykraft.common import real_time
from pykraft.faults.errors import FaultError
from pykraft.testing.clusters.chaos.application import Application
from pykraft.testing.clusters.chaos.effects import FaultEffects
from pykraft.testing.clusters.chaos.injector import FaultInjector, InjectedFault
from pykraft.testing.clusters.chaos.options import ChaosOptions
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers
from pykraft.testing.controllers.controller_handle import Controller
from pykraft.testing.controllers.quorum_handle import Quorum
from pykraft.testing.errors import ControllerError
lazy from pykraft.testing.clusters.chaos.cluster_view import clients_view
lazy from pykraft.testing.clusters.chaos.migrator import Migration
lazy from pykraft.testing.clusters.chaos.run import ChaosDriver, chosen_schedule
lazy from pykraft.toolkit.ui.clients_view import ClientsView

SEEDS_DRAWN: Final = 1_000_000


class ClusterFaults:
    """Owns a cluster's fault injector between `open` and `close`, and keeps the latest chaos run for the web UI."""

    def __init__(
        self,
        quorum: Controller | Quorum,
        brokers: ClusterBrokers,
        effects: Callable[[], FaultEffects],
        *,
        has_bootstrap: bool,
    ) -> None:
        self.started_s = real_time.time()
        """The time from which the web UI shows client activity, as long as no chaos run has started."""
        self.migration: Migration | None = None
        """The cluster's migration from ZooKeeper, if it has one."""
        self._quorum, self._brokers, self._has_bootstrap = quorum, brokers, has_bootstrap
        self._new_effects = effects
        self._injector: FaultInjector | None = None
        self._latest_run: ChaosDriver | None = None
        self._is_open = False
        self._lock = threading.Lock()

    def open(self) -> None:
        """Start accepting faults. The cluster calls this when its brokers start."""
        self._is_open = True

    def close(self) -> None:
        """Abandon all faults, because the cluster stops."""
        with self._lock:
            injector, self._injector, self._is_open = self._injector, None, False
        if injector is not None:
            injector.close()

    def injector(self) -> FaultInjector:
        """Return the injector of the running cluster. Raises ControllerError."""
        with self._lock:
            if not self._is_open:
                raise ControllerError("the cluster has stopped; start() starts it again")
            if self._injector is None:
                self._injector = FaultInjector(self._new_effects())
            return self._injector

    @property
    def injected(self) -> list[InjectedFault]:
        """The faults since the cluster's start, oldest first."""
        return [] if self._injector is None else self._injector.faults

    def end_all(self) -> None:
        """End all faults."""
        if self._injector is not None:
            self._injector.end_all()

    def chaos_driver(self, options: ChaosOptions, application: Application | None = None) -> ChaosDriver:
        """Choose the schedule of a chaos run, and return the run's driver without starting it. Raises FaultError."""
        seed, source = options.seed, options.schedule
        if source is None and seed is None:
            seed = random.randrange(SEEDS_DRAWN)
        schedule = chosen_schedule(
            self._brokers,
            seed or 0,
            source,
            options.duration_s,
            recreate_topics=options.recreate_topics,
            controllers=len(self._quorum.controllers),
            instances=options.instances,
            session_timeout_s=self._quorum.broker_session_timeout_ms / 1000,
            migrates=self.migration is not None and not self.migration.has_begun,
        )
        if schedule.moves_ports and self.migration is not None:
            raise FaultError(
                f"{schedule.name} moves brokers to other ports, which the brokers of a migration cannot do"
            )
        if schedule.moves_ports and not self._has_bootstrap:
            raise FaultError(f"{schedule.name} moves brokers to other ports: start the cluster with bootstrap_port=0")
        schedule = schedule.with_restarts(options.restarts)
        self._latest_run = ChaosDriver(
            self.injector(), self._brokers, schedule, seed, options, application, self.migration
        )
        return self._latest_run

    def clients_view(self) -> ClientsView | None:
        """Return the data for the web UI's clients page, or None while the brokers' thread does not run."""
        with suppress(trio.RunFinishedError, trio.Cancelled, SimulatedBrokerError):
            return self._brokers.call(clients_view, self._brokers, self.injected, self._latest_run, self.started_s)
        return None
