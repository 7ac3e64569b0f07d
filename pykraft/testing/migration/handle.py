"""The handle of a migration in a test, and of its brokers."""

import logging
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, Literal, cast

from pykraft.chaos.faults import Stage
from pykraft.common.wording import some
from pykraft.faults.errors import FaultError, check_broker_id, unknown
from pykraft.faults.mistakes import Explained
from pykraft.faults.requests import Api, api_key
from pykraft.faults.rule import Rules
from pykraft.journal.journal import Journal
from pykraft.lab.cluster import Lab, ZooKeeperNode
from pykraft.lab.errors import LabError
from pykraft.lab.process import Process
from pykraft.lab.readiness import LATER_METADATA_TIMEOUT_S, wait_started, wait_usable
from pykraft.protocol.api import api_name
from pykraft.testing.clusters.client_calls import ClientCalls, WithClients
from pykraft.testing.controllers.controller_handle import Controller, thread_of
from pykraft.testing.controllers.handle import group_of, open_ui
from pykraft.testing.controllers.quorum_handle import Quorum
from pykraft.testing.controllers.request_calls import RequestCalls
from pykraft.testing.controllers.state import HandleState
from pykraft.testing.errors import ControllerError, WaitTimeoutError
from pykraft.testing.migration.controllers_handle import MigratingControllers
from pykraft.testing.migration.injected_faults import InjectedFaults
from pykraft.testing.migration.kafka_controllers import KafkaControllers
from pykraft.testing.migration.layout import kafka_settings, migratable_version
from pykraft.testing.migration.local_cluster import FixtureCluster, UnattendedCluster
from pykraft.testing.migration.processes import Processes
from pykraft.testing.migration.schedule_steps import ScheduleSteps
from pykraft.testing.migration.simulated_brokers import SimulatedBrokers
from pykraft.testing.migration.simulated_clients import SimulatedClients
from pykraft.testing.migration.stages import Stages
from pykraft.testing.migration.thread_controllers import ThreadControllers
from pykraft.toolkit.migration.orchestrator.actions.zookeeper_handback import LostChangesError
from pykraft.toolkit.migration.orchestrator.decisions.steps import FINALIZED, ROLLBACK_GOAL, STAGES
from pykraft.toolkit.migration.orchestrator.observation.checks import MISSING_SETTLE_S
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode
from pykraft.toolkit.migration.orchestrator.runner import Outcome
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.server import FakeZooKeeper

type ModeName = Literal["zookeeper", "migration", "kraft"]
STEP_TIMEOUT_S: Final = 120.0
LINES_SHOWN_MAX: Final = 8
_MODES: Final[Mapping[ModeName, Mode]] = {"zookeeper": Mode.ZOOKEEPER, "migration": Mode.MIGRATION, "kraft": Mode.KRAFT}
_NEEDS_JAVA: Final = "simulated brokers have no {}: leave out simulated=True"
_NEEDS_SIMULATION: Final = (
    "pykraft cannot reach into real brokers for their records, requests and faults: use a client, or simulate"
    " the brokers with simulated=True or `pykraft cluster`"
)

log = logging.getLogger(__name__)


class MigratingBroker(Explained):
    """One broker of a `KafkaMigration`, real or simulated. It keeps its id, port and data in every mode."""

    def __init__(self, stages: Stages, broker_id: int, wait_usable: Callable[[float], None]) -> None:
        self._stages, self._nodes = stages, stages.nodes
        self._wait_usable = wait_usable
        self._group = stages.nodes.groups[Kind.BROKER]
        self.broker_id = broker_id

    def __repr__(self) -> str:
        with suppress(OSError):  # The broker's file is gone after the end of the migration.
            return f"<broker {self.broker_id} in {self._nodes.mode(self.broker_id).label} mode>"
        return f"<broker {self.broker_id}>"

    @property
    def mode(self) -> ModeName:
        """The mode in which the broker runs, or would start."""
        return next(name for name, mode in _MODES.items() if mode is self._nodes.mode(self.broker_id))

    @property
    def is_running(self) -> bool:
        """Whether the broker runs."""
        return self._group.runs(self.broker_id)

    @property
    def address(self) -> str:
        """The `host:port` for clients."""
        if isinstance(self._group, SimulatedBrokers):
            return self._group.address(self.broker_id)
        return self._real("listener")[self.broker_id].address

    @property
    def process(self) -> Process:
        """The process of a real broker, with `log`, `wait_log` and `pause`. Raises FaultError for a simulated one."""
        return self._real("process")[self.broker_id].process

    @property
    def log_dirs(self) -> list[Path]:
        """The log directories of a real broker. Raises FaultError for a simulated one."""
        self._real("log directories")
        return [Path(each) for each in self._nodes.config(self.broker_id).log_directories]

    def restart(
        self,
        mode: ModeName | Literal["zk"] | None = None,
        *,
        wait: bool = True,
        timeout_s: float = STEP_TIMEOUT_S,
        release: str | None = None,
        **overrides: object,
    ) -> None:
        """Stop the broker if it runs, and start it in `mode`, by default in its present mode.

        From then on the broker runs the Kafka `release`, and has the settings in `overrides`, with `_` for `.`.
        Nothing checks that the cluster is ready for this. With `wait`, the call returns when the broker is registered
        and clients can use it.

        Raises FaultError for an unknown mode, WaitTimeoutError, and the broker's error if it does not start.
        """
        name = "zookeeper" if mode == "zk" else mode or self.mode
        if name not in _MODES:
            raise unknown("mode of a migrating broker", name, _MODES)
        controllers = self._nodes.groups[Kind.CONTROLLER]
        if wait and name != "zookeeper" and not any(map(controllers.runs, controllers)):
            raise FaultError(f'no controller runs, and a broker in {name} mode needs one: call advance("quorum") first')
        if release is not None or overrides:
            change = _checked_change(self._stages, release, overrides)
            self.stop()
            self._nodes.change_broker(self.broker_id, *change)
        self._stages.restart(self.broker_id, _MODES[name])
        if wait:
            self._stages.wait_registered(self.broker_id, timeout_s)
            self._wait_usable(timeout_s)

    def start(self, *, wait: bool = True, timeout_s: float = STEP_TIMEOUT_S) -> None:
        """Start the broker after `stop` or `kill`, as `restart` does. Raises FaultError if it runs."""
        if self.is_running:
            raise FaultError(f"broker {self.broker_id} is running: call restart(), or stop() or kill() first")
        self.restart(wait=wait, timeout_s=timeout_s)

    def replace(self, *, timeout_s: float = STEP_TIMEOUT_S) -> None:
        """Stop the broker if it runs, and start it in its present mode with empty disks. Raises as `restart` does."""
        self.stop()
        self._nodes.erase_broker(self.broker_id)
        _start_empty(self._stages, self, self.mode, timeout_s)

    def stop(self) -> None:
        """Stop the broker with a controlled shutdown."""
        self._group.stop(self.broker_id)

    def shut_down(self) -> None:
        """Stop the broker with a controlled shutdown, as `stop` does."""
        self.stop()

    def kill(self) -> None:
        """End the broker as SIGKILL does."""
        self._group.kill(self.broker_id)

    def _real(self, wanted: str) -> Processes:
        if not isinstance(self._group, Processes):
            raise FaultError(_NEEDS_JAVA.format(wanted))
        return self._group


def _checked_change(
    stages: Stages, release: str | None, overrides: Mapping[str, object]
) -> tuple[str | None, dict[str, str | None]]:
    change = None if release is None else migratable_version(release), kafka_settings(overrides, is_checked=False)
    stages.nodes.check_change(*change)
    return change


def _start_empty(stages: Stages, broker: MigratingBroker, mode: ModeName, timeout_s: float) -> None:
    """Start a broker with empty disks in `mode`.

    If `mode` is `kraft` and the migration is not finalized, the broker first starts in migration mode and is then
    restarted. This avoids formatting its disk for KRaft, which would prevent a rollback.
    """
    nodes = stages.nodes
    if mode == "kraft" and any(nodes.mode(each) is Mode.MIGRATION for each in nodes.groups[Kind.CONTROLLER]):
        broker.restart("migration", timeout_s=timeout_s)
    elif mode == "kraft":
        on_restart, nodes.on_restart = nodes.on_restart, nodes.groups[Kind.BROKER].format  # It needs the new file.
        try:
            return broker.restart(mode, timeout_s=timeout_s)
        finally:
            nodes.on_restart = on_restart
    return broker.restart(mode, timeout_s=timeout_s)


class KafkaMigration(RequestCalls, ClientCalls):
    """A ZooKeeper-mode cluster that a test migrates to KRaft. `pykraft.testing.kafka_migration` starts one.

    With simulated brokers, it has a `Cluster`'s calls for records, groups and faults, and its `on` and `requests` cover
    the requests of the brokers' clients. With real brokers, these raise FaultError. The requests that a controller
    sends or receives belong to `controller`.
    """

    def __init__(
        self,
        stages: Stages,
        zookeeper: ZooKeeperNode | FakeZooKeeper,
        lab: Lab | None,
        topics: Collection[str] = (),
        *,
        clients: SimulatedClients | None = None,
    ) -> None:
        self._first_topics, self._clients = set(topics), clients
        self._stages, self._lab = stages, lab
        self._controllers = stages.nodes.groups[Kind.CONTROLLER]
        self._settled_nodes: list[object] | None = None
        """The nodes that were running at the end of the last `advance` or `rollback`.

        If no node has stopped or started since, the next such call need not wait for the cluster to settle.
        """
        self._stop: Callable[[], object] = lambda: None
        if clients is not None:
            clients.parts.faults.migration = ScheduleSteps(stages, self.advance, self.rollback)
        self.zookeeper = zookeeper
        """The ZooKeeper server, real or in-memory. A real server's `address` is its connect string.

        Both kinds have `get`, `get_children`, `create`, `set`, `delete`, `wait`, `stop`, `kill`, `start` and
        `is_running`.
        """
        self.brokers = [MigratingBroker(stages, each, self._wait_usable) for each in stages.nodes.groups[Kind.BROKER]]
        """The brokers, in the order of their ids."""
        self.controllers = MigratingControllers(stages, self._controllers)
        """Restarts the controllers in another mode or with new disks. For fault rules and set-up, use `controller`."""

    def __repr__(self) -> str:
        return f"<migration of {', '.join(map(repr, self.brokers))}>"

    @property
    def controller(self) -> Controller | Quorum:
        """The handle of pykraft's controller or quorum, which starts running at the migration stage `quorum`.

        Fault rules can be added before that stage. Rules and recorded requests survive restarts.

        With `controller="kafka"`, the handle supports the set-up calls, `read`, `wait`, `migration.wait`, `stop`,
        `kill`, `start` and `restart`. Features that need pykraft's controller, such as fault rules, raise FaultError.
        """
        if isinstance(self._controllers, ThreadControllers):
            return self._controllers.handle
        assert isinstance(self._controllers, Processes)
        security = None if self.lab.security is None else self.lab.security.at_controllers
        return cast("Quorum", KafkaControllers(self._controllers, security))  # One static type for both kinds.

    @property
    def lab(self) -> Lab:
        """The `Lab` that runs the real processes and can start more. Raises FaultError for a simulated cluster."""
        if self._lab is None:
            raise FaultError(_NEEDS_JAVA.format("lab"))
        return self._lab

    @property
    def bootstrap_servers(self) -> str:
        """The value of bootstrap.servers for clients."""
        if self._clients is not None:
            return self._clients.bootstrap_servers
        return ",".join(broker.address for broker in self.brokers)

    @property
    def rules(self) -> Rules:
        """The fault rules for the requests of the brokers' clients. Raises FaultError for real brokers."""
        return self._simulated().rules

    @property
    def journal(self) -> Journal:
        """The latest requests that the brokers have received, oldest first. Raises FaultError for real brokers."""
        return self._simulated().journal

    def ui(self) -> str:
        """Open the web UI with the brokers' requests and the Clients view in a browser, and return its URL.

        Raises FaultError for real brokers.
        """
        clients_view, threads = self._with_clients().faults.clients_view, group_of(self.controller).threads
        return open_ui(threads, self.journal, clients_view, lambda: {e.broker_id: e.address for e in self.brokers})

    def broker(self, broker_id: int) -> MigratingBroker:
        """Return a broker by its id. Raises FaultError."""
        for broker in self.brokers:
            if broker.broker_id == broker_id:
                return broker
        raise FaultError(f"there is no broker {broker_id!r}: the ids are {[each.broker_id for each in self.brokers]}")

    def add_broker(
        self,
        broker_id: int | None = None,
        *,
        release: str | None = None,
        timeout_s: float = STEP_TIMEOUT_S,
        **overrides: object,
    ) -> MigratingBroker:
        """Start and return a new broker without replicas, in the same mode as the least migrated existing broker.

        By default it gets the next id, and the release of the first broker. `overrides` are settings for this broker
        only. Raises the errors of `MigratingBroker.restart`, and FaultError for an id that is taken.
        """
        nodes, ids = self._stages.nodes, [each.broker_id for each in self.brokers]
        broker_id = max(ids) + 1 if broker_id is None else broker_id
        check_broker_id(broker_id, "broker_id")
        if broker_id in (*ids, *self._controllers):
            raise FaultError(f"there is a node {broker_id} already: give another broker_id")
        change = _checked_change(self._stages, release, overrides)
        mode = min((each.mode for each in self.brokers), key=_MODES.__getitem__)
        nodes.add_broker(broker_id)
        nodes.change_broker(broker_id, *change)
        self.brokers.append(broker := MigratingBroker(self._stages, broker_id, self._wait_usable))
        self.brokers.sort(key=lambda each: each.broker_id)
        _start_empty(self._stages, broker, mode, timeout_s)
        return broker

    def advance(self, stage: Stage, *, accept: Sequence[str] = (), timeout_s: float = STEP_TIMEOUT_S) -> None:
        """Migrate until the end of a stage, with the rolling restarts and health checks of `pykraft migration run`.

        The call does not wait for a broker to get metadata that a rule of the test drops, holds or delays.
        `accept` has the ids of findings to ignore, as in a migration plan. Raises FaultError for an unknown stage,
        WaitTimeoutError with the reason if a step takes more than `timeout_s`, and the error of a node that fails.
        """
        if stage not in STAGES:
            raise unknown("stage of a migration", stage, STAGES)
        self._reach(stage, f"the stage {stage}", accept, timeout_s)
        if stage not in (STAGES[0], FINALIZED):
            handle = self.controller
            if handle.read(lambda image: image.zk_migration_state.name) == "MIGRATION":
                with suppress(FaultError):  # Before 3.6.2, Kafka does not show the state.
                    handle.migration.wait("DUAL_WRITE", timeout_s)
        self._wait_usable(timeout_s, awaits_starts=True)

    def rollback(self, *, accept: Sequence[str] = (), timeout_s: float = STEP_TIMEOUT_S) -> None:
        """Return to ZooKeeper mode, as `pykraft migration rollback` does. `advance` then begins a new migration.

        If the controllers are down, ZooKeeper is compared with the log on their disks.
        Raises as `advance` does, and ControllerError if the rollback is refused or could not write a last change.
        """
        self._reach(ROLLBACK_GOAL, "the rollback", accept, timeout_s)
        self._wait_usable(timeout_s, awaits_starts=True)

    def zk_diff(self, *, timeout_s: float = MISSING_SETTLE_S) -> list[str]:
        """Return the changes in the metadata log that ZooKeeper lacks, as `pykraft zk diff` names them.

        Dual writes are asynchronous, so a difference counts once it has lasted for `timeout_s`. Raises ControllerError
        before the metadata is copied, after a rollback, or if no controller becomes active.
        """
        has_controller = any(map(self._controllers.runs, self._controllers))
        if not has_controller and all(broker.mode == "zookeeper" for broker in self.brokers):
            raise ControllerError(
                "there is nothing to compare before a migration or after its rollback: the brokers are in ZooKeeper"
                " mode, and no controller runs"
            )
        self.controller.read(lambda _: None)  # This waits for an election.
        return [f"{each.type.value} {each.subject}" for each in self._stages.missing(timeout_s)]

    def stop(self) -> None:
        """Stop all nodes early, before the `with` block or the pytest session ends.

        Raises UnmetRuleError if a fault rule never fired.
        """
        self._stop()

    def _simulated(self) -> SimulatedClients:
        if self._clients is None:
            raise FaultError(_NEEDS_SIMULATION)
        return self._clients

    def _state_for(self, api: Api | None) -> HandleState:
        state = self._simulated().requests
        assert state.rules.scope is not None
        if api is not None and (key := api_key(api)) not in state.rules.scope.broker_apis:
            raise FaultError(
                f"no client sends {api_name(key)} to a broker: use the same call of the migration's controller"
            )
        return state

    def _wait_for[T](self, found: Callable[[], T], timeout_s: float) -> T:
        return self._simulated().requests.history.changes.wait_for(found, timeout_s)

    def _with_clients(self) -> WithClients:
        return self._simulated().parts

    def _create_if_missing(self, topic: str) -> None:
        self._simulated().create_if_missing(topic)

    def _wait_for_metadata(self) -> None:
        self._simulated().wait_for_metadata()

    def _wait_usable(self, timeout_s: float, *, awaits_starts: bool = False) -> None:
        """Wait until the brokers serve metadata to clients, including the initial topics that still exist."""
        brokers = self._stages.nodes.groups[Kind.BROKER]
        if isinstance(brokers, SimulatedBrokers):
            brokers.wait_usable()
            return
        assert isinstance(brokers, Processes)
        if awaits_starts:  # A broker registers before it listens.
            wait_started(brokers.values(), min(timeout_s, LATER_METADATA_TIMEOUT_S))
        topics: set[str] = set()
        if self._first_topics and any(broker.mode != "kraft" for broker in self.brokers):
            with suppress(KeyError, LabError):  # The test may have stopped or emptied ZooKeeper.
                topics = self._first_topics.intersection(self.zookeeper.get_children(paths.BROKER_TOPICS))
        wait_usable(brokers, min(timeout_s, LATER_METADATA_TIMEOUT_S), topics)

    def _reach(self, goal: str, name: str, accept: Sequence[str], timeout_s: float) -> None:
        lines: list[str] = []

        def report(text: str) -> None:
            log.info("%s", text)
            lines.append(text)

        ids = [accept] if isinstance(accept, str) else accept
        cluster_class = UnattendedCluster if timeout_s == STEP_TIMEOUT_S else FixtureCluster
        is_settled, self._settled_nodes = self._settled_nodes == self._running_nodes(), None
        try:
            result = self._stages.run(goal, report, timeout_s, ids, cluster_class=cluster_class, is_settled=is_settled)
        except LostChangesError as error:
            raise ControllerError(str(error)) from None
        outcome = result.outcome
        if outcome is Outcome.TIMED_OUT:
            # The last lines repeat each reason for waiting.
            shown = "\n".join([line for line in lines if ": waiting (" not in line][-LINES_SHOWN_MAX:-1])
            if rules := InjectedFaults(self._controllers).fired_rules():
                shown += f"\nThese rules of the test have fired: {some([repr(rule) for rule in rules])}"
            raise WaitTimeoutError(f"a step of {name} has not ended within {timeout_s:g} s:\n{shown}")
        if outcome is not Outcome.REACHED:
            raise ControllerError(f"{name} is refused: {lines[-1]}")
        self._settled_nodes = self._running_nodes()

    def _running_nodes(self) -> list[object]:
        """Return a value that changes whenever a real cluster's node stops or starts; empty for a simulated cluster."""
        if self._lab is None:
            return []
        running: list[object] = [node.process.pid for node in self._lab.nodes.values() if node.is_running]
        if isinstance(self._controllers, ThreadControllers):
            threads = map(thread_of, self._controllers.handle.controllers.values())
            running += [thread.node for thread in threads if thread.is_ready]
        return running


def stages_of(migration: KafkaMigration) -> Stages:
    """Return the stages and nodes behind a migration's handle, for pykraft's own code."""
    return migration._stages  # noqa: SLF001 - hidden from users, not from this module


def check_nodes(migration: KafkaMigration) -> None:
    """Raise the error of a node that has failed by itself, for a command that runs the migration."""
    for group in stages_of(migration).nodes.groups.values():
        for node_id in group:
            group.check(node_id)


def stop_with(migration: KafkaMigration, stop: Callable[[], object]) -> None:
    """Set the function that `migration.stop()` calls."""
    migration._stop = stop  # noqa: SLF001 - hidden from users, not from this module
