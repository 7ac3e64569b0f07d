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

lazy from pykraft.broker.broker import SimulatedBroker
lazy from pykraft.broker.state import SimulatedBrokerError
lazy from pykraft.chaos.findings import Finding
lazy from pykraft.chaos.report import ChaosReport
lazy from pykraft.config.errors import ConfigError
lazy from pykraft.core.image.metadata_image import MetadataImage
lazy from pykraft.faults.crash import CrashRule
lazy from pykraft.faults.disk import DiskRule
lazy from pykraft.faults.errors import FaultError, UnmetRuleError
lazy from pykraft.faults.requests import RequestRule
lazy from pykraft.faults.rule import Rule, Rules
lazy from pykraft.faults.zookeeper import ZooKeeperRule
lazy from pykraft.journal.journal import Journal
lazy from pykraft.journal.request import Request
lazy from pykraft.protocol.errors import ErrorCode
lazy from pykraft.testing.clusters.async_cluster_handle import AsyncBroker, AsyncCluster, async_cluster
lazy from pykraft.testing.clusters.chaos.injector import InjectedFault
lazy from pykraft.testing.clusters.chaos.run import ChaosRun
lazy from pykraft.testing.clusters.cluster_handle import Cluster, cluster
lazy from pykraft.testing.clusters.records import Record
lazy from pykraft.testing.controllers.async_handle import (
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
lazy from pykraft.testing.controllers.broker_properties import BrokerProperties
lazy from pykraft.testing.controllers.controller_handle import Controller
lazy from pykraft.testing.controllers.handle import Handle
lazy from pykraft.testing.controllers.history import Mark
lazy from pykraft.testing.controllers.migration_control import MigrationControl
lazy from pykraft.testing.controllers.quorum_handle import Quorum, quorum
lazy from pykraft.testing.controllers.simulated_group import StartBrokers, simulated_brokers
lazy from pykraft.testing.controllers.start import controller, serve_controller
lazy from pykraft.testing.errors import ChaosError, ControllerError, RejectedError, WaitTimeoutError
lazy from pykraft.testing.example_log import EXAMPLE_LOG
lazy from pykraft.testing.migration.controllers_handle import MigratingControllers
lazy from pykraft.testing.migration.handle import KafkaMigration, MigratingBroker
lazy from pykraft.testing.migration.start import kafka_migration
lazy from pykraft.testing.real_kafka import KafkaCluster, NoKafkaError, kafka_cluster
lazy from pykraft.testing.replays.replay_handle import Replay, replay
lazy from pykraft.testing.small_cluster import small_zookeeper
lazy from pykraft.zookeeper.fake.server import FakeZooKeeper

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


def __dir__() -> list[str]:
    return __all__
