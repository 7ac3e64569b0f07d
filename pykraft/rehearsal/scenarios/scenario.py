"""Defines a scenario, and the operations that scenarios perform on a cluster."""

from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from importlib import import_module
from pkgutil import iter_modules
from typing import Any, Final

import pykraft.rehearsal.scenarios
from pykraft.client.zk_reader import broker_addresses
from pykraft.common import real_time
from pykraft.common.address import HostPort
from pykraft.common.blocking import run_blocking
from pykraft.errors import PykraftError
from pykraft.lab.quorum import FIRST_ID
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.messages.delete_topics_response import DeleteTopicsResponseData
from pykraft.testing import Controller
from pykraft.testing.controllers.zookeeper_access import connected, differences
from pykraft.testing.migration.stages import Stages
from pykraft.testing.migration.thread_controllers import ThreadControllers
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode
from pykraft.transport import BlockingConnection
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.small_cluster import BROKERS, TOPICS
from pykraft.zookeeper.ops import get_children, get_data
from pykraft.zookeeper.port import ANY_VERSION, Delete, Op, ZooKeeperPort, failed_index

TIMEOUT_S: Final = 120.0
"""The timeout of a scenario's waits, long enough for real brokers to start."""
SETTLE_S: Final = 10.0
DELETE_TOPICS_VERSION: Final = 6


class ScenarioError(PykraftError):
    """An expectation of a scenario failed."""


@dataclass(frozen=True, slots=True)
class Scenario:
    """A reproducible migration failure.

    `title` names the failure. `kafka` describes the behaviour of Apache Kafka's controller, with issue ids. `ends`
    describes the fix. `run` runs the scenario. `only_simulated` says why real brokers cannot be used.
    """

    title: str
    kafka: str
    ends: str
    run: Callable[[ScenarioRun], None]
    only_simulated: str | None = None


@dataclass(frozen=True, slots=True)
class ScenarioStep:
    """One line of a scenario's output: the seconds since the start, the actor, and the action."""

    time_s: float
    who: str
    what: str


class ScenarioRun:
    """The operations that a scenario performs on its ZooKeeper-mode cluster.

    `show` is called with each line of output.
    """

    def __init__(self, show: Callable[[ScenarioStep], None], cluster: Stages) -> None:
        self._stages, self._cluster = cluster, cluster.nodes
        self._show = show
        self._begun_s = real_time.monotonic()

    def tell(self, who: str, what: str) -> None:
        """Add a line to the scenario's output that says who did what."""
        self._show(ScenarioStep(real_time.monotonic() - self._begun_s, who, what))

    @contextmanager
    def controller(self, **options: Any) -> Iterator[Controller]:
        """Run a KRaft controller in migration mode for the duration of the `with` block.

        `options` are as in `pykraft.testing.controller`.
        """
        controllers = self._cluster.groups[Kind.CONTROLLER]
        assert isinstance(controllers, ThreadControllers)
        controllers.renew({"seed": 1, **options})
        try:
            self._stages.restart(FIRST_ID, Mode.MIGRATION, is_new=True)
            controllers.wait_started(FIRST_ID, TIMEOUT_S)
            self.tell("operator", "starts a controller that migrates the cluster")
            yield controllers.handle.controllers[FIRST_ID]
            controllers.check_rules()
        finally:
            controllers.close()

    @contextmanager
    def brokers(self, brokers: tuple[int, ...] = BROKERS) -> Iterator[None]:
        """Restart these brokers in migration mode, and kill them when the block ends."""
        names = " and ".join(map(str, brokers))
        self.tell("operator", f"restarts broker {names} with zookeeper.metadata.migration.enable=true")
        try:
            for each in brokers:
                self._stages.restart(each, Mode.MIGRATION)
            yield
        finally:
            for each in brokers:
                self._cluster.groups[Kind.BROKER].kill(each)

    def migrated(self, c: Controller) -> None:
        """Wait until the cluster is in dual write, with all its topics."""
        c.migration.wait("DUAL_WRITE", TIMEOUT_S)
        self.expect(c.read(lambda image: set(TOPICS) <= image.topics_by_name.keys()), "all topics are in the log")
        self.tell("controller", "has copied all topics, and writes every change to ZooKeeper too: dual write")

    def event(self, c: Controller, event: str, text: str, **fields: Any) -> None:
        """Wait for a controller event, and print `text` with its placeholders filled from the event's fields."""
        self.tell("controller", text.format_map(c.wait_event(event, TIMEOUT_S, **fields)))

    def change_zookeeper(self, what: str, *ops: Op) -> None:
        """Apply operations to ZooKeeper, as the operator."""
        self.expect(failed_index(self._in_zookeeper(lambda port: port.multi(ops))) is None, what)
        self.tell("operator", what)

    def data(self, path: str) -> str:
        """Return the data of a znode."""
        found = self._in_zookeeper(lambda port: get_data(port, path))
        return "" if found is None or found.data is None else found.data.decode()

    def topics(self) -> list[str]:
        """Return the names of the topics in ZooKeeper."""
        return self._in_zookeeper(lambda port: get_children(port, paths.BROKER_TOPICS)) or []

    def broker_addresses(self) -> dict[int, str]:
        """Return the endpoints of the brokers that are registered in ZooKeeper."""
        return self._in_zookeeper(broker_addresses)

    def _in_zookeeper[T](self, request: Callable[[ZooKeeperPort], Awaitable[T]]) -> T:
        async def send() -> T:
            async with connected(self._cluster.zookeeper) as port:
                return await request(port)

        return run_blocking(send)

    def delete_znode(self, path: str) -> None:
        self.change_zookeeper(f"deletes the znode {path}", Delete(path, ANY_VERSION))

    def differences(self, c: Controller) -> list[str]:
        """Return the changes in the log that ZooKeeper lacks, as `pykraft zk diff` prints them."""
        return differences(c, self._cluster.zookeeper)

    def expect_equal(self, c: Controller) -> None:
        """Raises ScenarioError unless ZooKeeper matches the metadata log within SETTLE_S."""
        missing = differences(c, self._cluster.zookeeper, settle_s=SETTLE_S)
        self.expect(not missing, f"ZooKeeper matches the metadata log; it lacks {', '.join(missing)}")

    def delete_topic(self, c: Controller, name: str) -> None:
        """Send DeleteTopics to the controller, as a broker does for the operator."""
        request = DeleteTopicsRequestData(topics=[DeleteTopicState(name=name)], timeout_ms=10_000)
        with BlockingConnection(*HostPort.parse(c.address), "operator", TIMEOUT_S) as connection:
            response = connection.ask(request, DELETE_TOPICS_VERSION, DeleteTopicsResponseData)
        self.expect(not response.responses[0].error_code, f"topic {name} can be deleted")
        self.tell("operator", f"deletes the topic {name}")

    def expect(self, condition: object, what: str) -> None:
        """Raises ScenarioError unless the condition holds."""
        if not condition:
            raise ScenarioError(f"expectation failed: {what}")


def scenarios() -> Mapping[str, Scenario]:
    """All scenarios by name."""
    modules = sorted(module.name for module in iter_modules(pykraft.rehearsal.scenarios.__path__))
    found = {name: getattr(import_module(f"pykraft.rehearsal.scenarios.{name}"), "SCENARIO", None) for name in modules}
    return {name.replace("_", "-"): scenario for name, scenario in found.items() if scenario is not None}
