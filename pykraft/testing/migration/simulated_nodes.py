"""The nodes of a local migration without Java: pykraft's controllers and simulated brokers."""

from collections.abc import Iterable, Mapping
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any, Final, Self

from pykraft.broker.endpoints import NODE_LISTENER
from pykraft.config.properties import LATIN_1
from pykraft.core.controller.known_keys import check_keys
from pykraft.core.image.metadata_version import LATEST_PRODUCTION, metadata_version_from_text
from pykraft.faults.errors import FaultError
from pykraft.server.running_clock import Stalls
from pykraft.testing.controllers.controller_handle import Controller
from pykraft.testing.controllers.handle import group_of
from pykraft.testing.migration.light_brokers import LightBrokers
from pykraft.testing.migration.local_copy import LocalCopy, default_files, is_replaced, protocol_version
from pykraft.testing.migration.nodes import LocalNodes, edit_config, local_plan, read_config
from pykraft.testing.migration.ports import Ports
from pykraft.testing.migration.serving import Serving
from pykraft.testing.migration.simulated_brokers import SimulatedBrokers, cluster_id_in
from pykraft.testing.migration.simulated_settings import is_ignored
from pykraft.testing.migration.simulated_views import LIMITS, SimulatedViews
from pykraft.testing.migration.thread_controllers import ThreadControllers
from pykraft.testing.migration.zookeeper_controller import IMBALANCE_PERCENTAGE
from pykraft.toolkit.migration.orchestrator.following_check import FollowingCheck
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind
from pykraft.toolkit.migration.preflight.tree import SurveyedCluster
from pykraft.toolkit.migration.settings.setting_readers import IBP
from pykraft.zookeeper.fake.server import FakeZooKeeper

ZOOKEEPER: Final = "in-memory:2181"
CANNOT_OBEY: Final = "{}: simulated brokers cannot obey this setting, so leave out simulated=True"


class SimulatedNodes(LocalNodes):
    """A context manager with the in-process nodes of a migration: simulated brokers and pykraft's controllers.

    Initially, the brokers run in ZooKeeper mode and the controllers are stopped.
    """

    def __init__(
        self,
        zookeeper: FakeZooKeeper,
        directory: Path,
        brokers: Iterable[int],
        controllers: Iterable[int],
        copy: LocalCopy | None = None,
        chroot: str = "",
        *,
        broker_options: Mapping[int, Mapping[str, Any]] | None = None,
        controller_options: Mapping[str, Any] | None = None,
        versions: Mapping[int, str] | None = None,
        serving: Serving | None = None,
    ) -> None:
        """Write the nodes' files and start the brokers. Raises ConfigError.

        The files come from `copy`, or else have Kafka's defaults; their zookeeper.connect ends with `chroot`.
        `controller_options` go to `controller()`. With the brokers' Kafka `versions` by id, the brokers serve clients,
        so leave them out if ZooKeeper has real credentials. Without, they are `LightBrokers` with `broker_options`.
        `serving` has the addresses and the journal of a command.
        """
        broker_ids, controller_ids = list(brokers), list(controllers)
        self._copy = copy = copy or LocalCopy(
            default_files(broker_ids, controller_ids, SurveyedCluster()), controller_ids
        )
        plan = local_plan(ZOOKEEPER + chroot, "{kind}-{id}.properties", broker_ids, controller_ids, settle_s=0)
        paths = {kind: {each: directory / plan.of(kind).path(each) for each in plan.of(kind).hosts} for kind in Kind}
        with ExitStack() as stack:
            self.ports = Ports()
            stack.callback(self.ports.close)
            for node_id, path in (paths[Kind.BROKER] | paths[Kind.CONTROLLER]).items():
                text = copy.file(node_id, plan.zookeeper, directory / f"data-{node_id}", self.ports.of)
                path.write_text(text, LATIN_1, newline="")
                if serving is not None and node_id in broker_ids:
                    free_port = partial(self.ports.of, node_id, NODE_LISTENER)
                    edit_config(path, serving.listener_settings(read_config(path), node_id, free_port))
            self.version = protocol_version(map(read_config, paths[Kind.BROKER].values())) or LATEST_PRODUCTION
            stalls = Stalls()
            threads = ThreadControllers(
                paths[Kind.CONTROLLER],
                zookeeper,
                self.version,
                self.ports,
                controller_options or {},
                cluster_id_in(zookeeper),
                stalls,
                is_in_test=versions is not None,
                reporting=None if serving is None else serving.reporting,
            )
            simulated: LightBrokers | SimulatedBrokers
            if versions is None:
                level = {"inter_broker_protocol_level": self.version}
                options = {each: level | dict((broker_options or {}).get(each, {})) for each in broker_ids}
                simulated = LightBrokers(paths[Kind.BROKER], zookeeper, lambda: threads.leader, options)
            else:
                simulated = SimulatedBrokers(
                    paths[Kind.BROKER],
                    zookeeper,
                    lambda: threads.leader,
                    versions,
                    stalls,
                    requests=None if serving is None else group_of(threads.handle).state,
                    stored_bytes_max=None if serving is None else serving.stored_bytes_max,
                )
            stack.callback(simulated.close)
            self._may_checks_block = isinstance(simulated, LightBrokers)
            super().__init__(zookeeper, directory, plan, simulated, threads)
            self._stack = stack.pop_all()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        with self._stack:
            self.controllers.close()

    def following_check(self) -> FollowingCheck | None:
        """Return a health check that compares the brokers' metadata with the controller's; None if they keep none."""
        if isinstance(group := self.groups[Kind.BROKER], SimulatedBrokers):
            return FollowingCheck(lambda _: SimulatedViews(group.all), LIMITS)
        return None

    @property
    def _brokers(self) -> SimulatedBrokers:
        group = self.groups[Kind.BROKER]
        assert isinstance(group, SimulatedBrokers), "a rehearsal adds and changes no broker"
        return group

    def _create_broker(self, node_id: int) -> None:
        self._copy.add_broker(node_id)
        text = self._copy.file(node_id, self.plan.zookeeper, self.directory / f"data-{node_id}", self.ports.of)
        self.path(node_id).write_text(text, LATIN_1, newline="")
        self._brokers.add(node_id, self.path(node_id))

    def check_change(self, version: str | None, settings: Mapping[str, str | None]) -> None:
        check_keys(settings)
        check_values(settings)
        if key := next(filter(is_replaced, settings), None):
            raise FaultError(CANNOT_OBEY.format(key))

    def change_broker(self, node_id: int, version: str | None, settings: Mapping[str, str | None]) -> None:
        edit_config(self.path(node_id), settings)
        if version is not None:
            self._brokers.install(node_id, version)

    def erase_broker(self, node_id: int) -> None:
        self.groups[Kind.BROKER].format(node_id)

    @property
    def controllers(self) -> ThreadControllers:
        group = self.groups[Kind.CONTROLLER]
        assert isinstance(group, ThreadControllers)
        return group

    @property
    def leader(self) -> Controller | None:
        """The active controller, if there is one now."""
        return self.controllers.leader


def check_values(settings: Mapping[str, str | None]) -> None:
    """Raise FaultError for a setting that simulated brokers would ignore, and ValueError for an invalid one."""
    if ignored := [key for key, value in settings.items() if is_ignored(key, value)]:
        raise FaultError(CANNOT_OBEY.format(ignored[0]))
    for number in filter(None, map(settings.get, ("broker.heartbeat.interval.ms", IMBALANCE_PERCENTAGE))):
        int(number)
    if version := settings.get(IBP):
        metadata_version_from_text(version)
