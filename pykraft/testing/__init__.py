"""Controllers, simulated brokers, an in-memory ZooKeeper and real Kafka for tests; `pytest_plugin` has the fixtures.

Each kind of fixture has a package: `controllers` for a controller or a quorum, `clusters` for brokers that serve
clients, `migration` and `replays`. `real_kafka` starts Java brokers. `http` offers the same calls to other languages,
and `plugin` checks at the end of a test that its rules have fired.

A *handle* is the object through which a test controls its nodes. A call takes this way:

1. `controllers.handle` defines the methods of a controller and a quorum once, as blocking methods.
   `clusters.cluster_handle` adds the brokers. The asynchronous handles and `http` call them from a worker thread.
2. `controllers.controller_group` finds the serving controller, and repeats a call that a failover interrupts.
3. `controllers.controller_thread` runs the call in that controller's thread. All brokers share one more thread.
4. Rules, requests and events survive restarts in `controllers.state`. `controllers.searches` finds what a test waits
   for, and explains a timeout.

These invariants hold:

* Every member of a handle without a leading underscore is public. So a handle holds its machinery in an internal
  object, which pykraft's own code gets from a function in the handle's module, such as `controllers.handle.group_of`.
  The lint rule SLF001 keeps other modules from using private members.
* The nodes share the test's process. They read time only through `pykraft.common.real_time`, and `pykraft.common.forks`
  keeps their sockets from forked children. `pykraft.common.host` recognizes the processes in which they cannot run,
  such as those that gevent has patched.
* Each name is imported when it is first used, so that loading the pytest plugin costs next to nothing.

Read `controllers.start`, `controllers.handle` and `pytest_plugin` first.
"""

from typing import TYPE_CHECKING

__all__ = [
    "EXAMPLE_LOG",
    "AsyncBroker",
    "AsyncCluster",
    "AsyncController",
    "AsyncHandle",
    "AsyncMigrationControl",
    "AsyncQuorum",
    "AsyncRule",
    "BrokerProperties",
    "ChaosError",
    "ChaosReport",
    "ChaosRun",
    "Cluster",
    "ConfigError",
    "Controller",
    "ControllerError",
    "CrashRule",
    "DiskRule",
    "ErrorCode",
    "FakeZooKeeper",
    "FaultError",
    "Finding",
    "Handle",
    "InjectedFault",
    "Journal",
    "KafkaCluster",
    "KafkaMigration",
    "Mark",
    "MetadataImage",
    "MigratingBroker",
    "MigratingControllers",
    "MigrationControl",
    "NoKafkaError",
    "Quorum",
    "Record",
    "RejectedError",
    "Replay",
    "Request",
    "RequestRule",
    "Rule",
    "Rules",
    "SimulatedBroker",
    "SimulatedBrokerError",
    "StartBrokers",
    "UnmetRuleError",
    "WaitTimeoutError",
    "ZooKeeperRule",
    "async_cluster",
    "async_controller",
    "async_quorum",
    "async_simulated_brokers",
    "cluster",
    "controller",
    "in_thread",
    "kafka_cluster",
    "kafka_migration",
    "quorum",
    "replay",
    "serve_controller",
    "simulated_brokers",
    "small_zookeeper",
]

if TYPE_CHECKING:
    from pykraft.broker.broker import SimulatedBroker
    from pykraft.broker.state import SimulatedBrokerError
    from pykraft.chaos.findings import Finding
    from pykraft.chaos.report import ChaosReport
    from pykraft.config.errors import ConfigError
    from pykraft.core.image.metadata_image import MetadataImage
    from pykraft.faults.crash import CrashRule
    from pykraft.faults.disk import DiskRule
    from pykraft.faults.errors import FaultError, UnmetRuleError
    from pykraft.faults.requests import RequestRule
    from pykraft.faults.rule import Rule, Rules
    from pykraft.faults.zookeeper import ZooKeeperRule
    from pykraft.journal.journal import Journal
    from pykraft.journal.request import Request
    from pykraft.protocol.errors import ErrorCode
    from pykraft.testing.clusters.async_cluster_handle import AsyncBroker, AsyncCluster, async_cluster
    from pykraft.testing.clusters.chaos.injector import InjectedFault
    from pykraft.testing.clusters.chaos.run import ChaosRun
    from pykraft.testing.clusters.cluster_handle import Cluster, cluster
    from pykraft.testing.clusters.records import Record
    from pykraft.testing.controllers.async_handle import (
        AsyncController,
        AsyncHandle,
        AsyncMigrationControl,
        AsyncQuorum,
        AsyncRule,
        async_controller,
        async_quorum,
        async_simulated_brokers,
        in_thread,
    )
    from pykraft.testing.controllers.broker_properties import BrokerProperties
    from pykraft.testing.controllers.controller_handle import Controller
    from pykraft.testing.controllers.handle import Handle
    from pykraft.testing.controllers.history import Mark
    from pykraft.testing.controllers.migration_control import MigrationControl
    from pykraft.testing.controllers.quorum_handle import Quorum, quorum
    from pykraft.testing.controllers.simulated_group import StartBrokers, simulated_brokers
    from pykraft.testing.controllers.start import controller, serve_controller
    from pykraft.testing.errors import ChaosError, ControllerError, RejectedError, WaitTimeoutError
    from pykraft.testing.example_log import EXAMPLE_LOG
    from pykraft.testing.migration.controllers_handle import MigratingControllers
    from pykraft.testing.migration.handle import KafkaMigration, MigratingBroker
    from pykraft.testing.migration.start import kafka_migration
    from pykraft.testing.real_kafka import KafkaCluster, NoKafkaError, kafka_cluster
    from pykraft.testing.replays.replay_handle import Replay, replay
    from pykraft.testing.small_cluster import small_zookeeper
    from pykraft.zookeeper.fake.server import FakeZooKeeper
else:
    _MODULES = {
        "EXAMPLE_LOG": "pykraft.testing.example_log",
        "AsyncBroker": "pykraft.testing.clusters.async_cluster_handle",
        "AsyncCluster": "pykraft.testing.clusters.async_cluster_handle",
        "AsyncController": "pykraft.testing.controllers.async_handle",
        "AsyncHandle": "pykraft.testing.controllers.async_handle",
        "AsyncMigrationControl": "pykraft.testing.controllers.async_handle",
        "AsyncQuorum": "pykraft.testing.controllers.async_handle",
        "AsyncRule": "pykraft.testing.controllers.async_handle",
        "BrokerProperties": "pykraft.testing.controllers.broker_properties",
        "ChaosError": "pykraft.testing.errors",
        "ChaosReport": "pykraft.chaos.report",
        "ChaosRun": "pykraft.testing.clusters.chaos.run",
        "Cluster": "pykraft.testing.clusters.cluster_handle",
        "ConfigError": "pykraft.config.errors",
        "Controller": "pykraft.testing.controllers.controller_handle",
        "ControllerError": "pykraft.testing.errors",
        "CrashRule": "pykraft.faults.crash",
        "DiskRule": "pykraft.faults.disk",
        "ErrorCode": "pykraft.protocol.errors",
        "FakeZooKeeper": "pykraft.zookeeper.fake.server",
        "FaultError": "pykraft.faults.errors",
        "Finding": "pykraft.chaos.findings",
        "Handle": "pykraft.testing.controllers.handle",
        "InjectedFault": "pykraft.testing.clusters.chaos.injector",
        "Journal": "pykraft.journal.journal",
        "KafkaCluster": "pykraft.testing.real_kafka",
        "KafkaMigration": "pykraft.testing.migration.handle",
        "Mark": "pykraft.testing.controllers.history",
        "MetadataImage": "pykraft.core.image.metadata_image",
        "MigratingBroker": "pykraft.testing.migration.handle",
        "MigratingControllers": "pykraft.testing.migration.controllers_handle",
        "MigrationControl": "pykraft.testing.controllers.migration_control",
        "NoKafkaError": "pykraft.testing.real_kafka",
        "Quorum": "pykraft.testing.controllers.quorum_handle",
        "Record": "pykraft.testing.clusters.records",
        "RejectedError": "pykraft.testing.errors",
        "Replay": "pykraft.testing.replays.replay_handle",
        "Request": "pykraft.journal.request",
        "RequestRule": "pykraft.faults.requests",
        "Rule": "pykraft.faults.rule",
        "Rules": "pykraft.faults.rule",
        "SimulatedBroker": "pykraft.broker.broker",
        "SimulatedBrokerError": "pykraft.broker.broker",
        "StartBrokers": "pykraft.testing.controllers.simulated_group",
        "UnmetRuleError": "pykraft.faults.errors",
        "WaitTimeoutError": "pykraft.testing.errors",
        "ZooKeeperRule": "pykraft.faults.zookeeper",
        "async_cluster": "pykraft.testing.clusters.async_cluster_handle",
        "async_controller": "pykraft.testing.controllers.async_handle",
        "async_quorum": "pykraft.testing.controllers.async_handle",
        "async_simulated_brokers": "pykraft.testing.controllers.async_handle",
        "cluster": "pykraft.testing.clusters.cluster_handle",
        "controller": "pykraft.testing.controllers.start",
        "in_thread": "pykraft.testing.controllers.async_handle",
        "kafka_cluster": "pykraft.testing.real_kafka",
        "kafka_migration": "pykraft.testing.migration.start",
        "quorum": "pykraft.testing.controllers.quorum_handle",
        "replay": "pykraft.testing.replays.replay_handle",
        "serve_controller": "pykraft.testing.controllers.start",
        "simulated_brokers": "pykraft.testing.controllers.simulated_group",
        "small_zookeeper": "pykraft.testing.small_cluster",
    }

    def __getattr__(name):
        if name not in _MODULES:
            raise AttributeError(f"module 'pykraft.testing' has no attribute {name!r}")
        from importlib import import_module

        try:
            value = globals()[name] = getattr(import_module(_MODULES[name]), name)
        except Exception:
            import_module("pykraft.common.host").require_host()  # Its error says what to do.
            raise
        return value

    def __dir__():
        return __all__
