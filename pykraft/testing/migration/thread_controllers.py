"""Runs pykraft's controllers in threads for a local migration. Their test handle stays valid across mode changes."""

import shutil
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from pykraft.config.errors import ConfigError
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.known_keys import KNOWN
from pykraft.core.image.metadata_version import LATEST_PRODUCTION, MetadataVersion
from pykraft.faults.rule import Rule, Rules
from pykraft.server.running_clock import Stalls
from pykraft.server.settings import NodeSettings
from pykraft.testing.controllers.controller_handle import Controller, thread_of
from pykraft.testing.controllers.controller_thread import ControllerThread
from pykraft.testing.controllers.handle import group_of
from pykraft.testing.controllers.history import QuorumFeed
from pykraft.testing.controllers.quorum_handle import Quorum
from pykraft.testing.controllers.start import node_of, started
from pykraft.testing.controllers.state import STOPPED
from pykraft.testing.controllers.zookeeper_access import ZooKeeper
from pykraft.testing.migration.nodes import read_config
from pykraft.testing.migration.ports import Ports
from pykraft.testing.migration.serving import Reporting
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode, mode_of
from pykraft.toolkit.migration.settings.setting_readers import IBP, MIGRATION_FLAG, ZOOKEEPER_CONNECT, without_listener

_SET_BY_ARGUMENT: Final = frozenset(
    {
        "node.id",
        "broker.id",
        "process.roles",
        "listeners",
        "log.dirs",
        "metadata.log.dir",
        ZOOKEEPER_CONNECT,
        MIGRATION_FLAG,
    }
)
"""The server.properties keys that are passed to `controller()` through its own arguments, not as overrides."""
_NOT_STARTED: Final = (
    'has not started yet: advance("quorum") starts it, and it accepts changes after advance("dual-write"). For topics'
    " before that, give topics= to kafka_migration, or --topic to the command"
)


class ThreadControllers:
    """A `NodeGroup` of pykraft controllers that run in threads and are initially stopped. Call `close` at the end.

    `paths` has their server.properties files. `version` is the brokers' inter.broker.protocol.version. `options` are
    options of `pykraft.testing.controller`, and take precedence over the files. `cluster_id` is used to format an empty
    disk in KRaft mode. `broker_stalls` has the pauses of simulated brokers, which do not count against their sessions.
    `is_in_test` is false in a rehearsal, whose user wants every warning. A command gives `reporting`, and then
    has a `Quorum` even for one controller. Raises ConfigError.
    """

    def __init__(
        self,
        paths: Mapping[int, Path],
        zookeeper: ZooKeeper,
        version: MetadataVersion,
        ports: Ports,
        options: Mapping[str, Any],
        cluster_id: str | None,
        broker_stalls: Stalls | None = None,
        *,
        is_in_test: bool = True,
        reporting: Reporting | None = None,
    ) -> None:
        self._cluster_id, self._broker_stalls, self._is_in_test = cluster_id, broker_stalls, is_in_test
        self._paths, self._zookeeper, self._version = paths, zookeeper, version
        self._ports, self._reporting = ports, reporting
        self.renew(options)

    def renew(self, options: Mapping[str, Any]) -> None:
        """Recreate the stopped controllers with new `options`. This replaces `handle`."""
        self._options = options
        nodes = [self._node(node_id, Mode.MIGRATION) for node_id in self._paths]
        self.handle: Controller | Quorum
        if (to := self._reporting) is not None:
            self.handle = Quorum.of(nodes, journal=to.journal, emit=to.emit, on_start=to.on_start)
        else:
            self.handle = Controller(*nodes[0]) if len(nodes) == 1 else Quorum.of(nodes)
        for node_id, (settings, _) in zip(self._paths, nodes, strict=True):
            self._thread(node_id).address = f"{settings.host}:{settings.port}"
            self._thread(node_id).broker_stalls = self._broker_stalls
        self.rules_ever_fired: set[Rule[Any]] = set()
        """All fault rules that have fired, including removed rules: a broker may still lack the metadata they
        blocked.
        """
        for handle in (self.handle, *self.handle.controllers.values()):
            handle.rules.on_change = partial(self._remember_fired, handle.rules)
            group_of(handle).state.why_not_running = _NOT_STARTED
        self._watch()

    def __iter__(self) -> Iterator[int]:
        return iter(self._paths)

    @property
    def leader(self) -> Controller | None:
        """The active controller, if there is one now."""
        thread = group_of(self.handle).serving()
        return self.handle.controllers[thread.config.node_id] if thread is not None and thread.is_active else None

    def wait_session_end(self, node_id: int) -> None:
        """Do nothing: no session hinders a controller's start."""

    def start(self, node_id: int) -> None:
        """Start a controller in the mode that its server.properties configures, without waiting until it is ready.

        Raises ConfigError for invalid settings.
        """
        try:
            node = self._node(node_id, mode_of(read_config(self._paths[node_id]), Kind.CONTROLLER))
        except ConfigError as error:
            raise ConfigError(f"the controller {node_id} rejects its settings: {error}") from error
        self._thread(node_id).reconfigure(*node)
        self._watch()
        for handle in self.handle, self.handle.controllers[node_id]:
            group_of(handle).state.why_not_running = STOPPED
        self._ports.release(node_id)
        self._thread(node_id).launch()

    def wait_started(self, node_id: int, timeout_s: float) -> None:
        thread = self._thread(node_id)
        try:
            thread.wait_ready(timeout_s)
        finally:
            if thread.error is not None:  # This raises the error, which the end of the test then does not repeat.
                self.stop(node_id)

    def stop(self, node_id: int) -> None:
        try:
            self._thread(node_id).stop()
        finally:
            if not self.runs(node_id):
                self._ports.hold(node_id)

    def kill(self, node_id: int) -> None:
        self._thread(node_id).kill()
        self._ports.hold(node_id)

    def runs(self, node_id: int) -> bool:
        return self._thread(node_id).is_running

    def check(self, node_id: int) -> None:
        self._thread(node_id).check(only_unwanted=True)

    def format(self, node_id: int) -> None:
        thread = self._thread(node_id)
        shutil.rmtree(thread.data_directory, ignore_errors=True)
        if thread.quorum is not None and not self.handle.is_running:  # The new log begins at offset 0 again.
            thread.quorum.feed = QuorumFeed(thread.quorum.history, thread.quorum.timeline)

    def check_rules(self) -> None:
        """Raise UnmetRuleError for a rule that never applied, or the error of a rule's function."""
        for each in {self.handle, *self.handle.controllers.values()}:
            each.rules.check()

    def close(self) -> None:
        """Stop all controllers. Raises ControllerError if one has failed."""
        self.handle.stop()

    def _remember_fired(self, rules: Rules) -> None:
        self.rules_ever_fired.update([rule for rule in rules if rule.applied])

    def _watch(self) -> None:
        started.update((self.handle, *self.handle.controllers.values()))

    def _thread(self, node_id: int) -> ControllerThread:
        return thread_of(self.handle.controllers[node_id])

    def _node(self, node_id: int, mode: Mode) -> tuple[NodeSettings, ControllerConfig]:
        config = read_config(self._paths[node_id])
        own = {key: config[key] for key in config if without_listener(key) in KNOWN and key not in _SET_BY_ARGUMENT}
        own = {key: value for key, value in own.items() if key.replace(".", "_") not in self._options}
        # Below 3.6-IV1 the copy is not a transaction, which only the controllers of those releases allow.
        release = LATEST_PRODUCTION if self._version.is_metadata_transaction_supported else self._version
        options: dict[str, Any] = {"release": release.text, IBP: self._version.text, **own, **self._options}
        zookeeper = self._zookeeper
        if isinstance(zookeeper, str):  # A test may have put a proxy in between.
            zookeeper = config.get(ZOOKEEPER_CONNECT) or zookeeper
        settings, own_config = node_of(
            Path(config.metadata_log_directory or ""),
            node_id=node_id,
            port=config.listeners[config.controller_listener_names[0]].port,
            zookeeper=zookeeper if mode is Mode.MIGRATION else None,
            cluster_id=None if mode is Mode.MIGRATION else self._cluster_id,
            **options,
        )
        return settings, replace(own_config, is_in_test_migration=self._is_in_test)
