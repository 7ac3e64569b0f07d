"""The log lines that scripts can wait for, and the loggers of Kafka that correspond to pykraft's.

Sources: KafkaRaftServer.scala, QuorumController.java, ActivationRecordsGenerator.java, KRaftMigrationDriver.java (3.9).
"""

import logging
from enum import Enum
from typing import Final

_SERVER: Final = "kafka.server.KafkaRaftServer"
_CONTROLLER: Final = "org.apache.kafka.controller.QuorumController"
_MIGRATION: Final = "org.apache.kafka.metadata.migration.KRaftMigrationDriver"
_FATAL_FAULT: Final = "org.apache.kafka.server.fault.ProcessTerminatingFaultHandler"

KAFKA_LOGGERS: Final = {
    "pykraft.server.announcer": "org.apache.kafka.controller.ClusterControlManager",
    "pykraft.server.bootstrap": _CONTROLLER,
    "pykraft.server.maintenance": _CONTROLLER,
    "pykraft.server.migration": _MIGRATION,
    "pykraft.server.network": "kafka.network.SocketServer",
    "pykraft.server.node": _SERVER,
    "pykraft.server.quorum": "org.apache.kafka.raft.KafkaRaftClient",
    "pykraft.server.quorum.leadership": _CONTROLLER,
    "pykraft.server.snapshots": "org.apache.kafka.image.publisher.SnapshotGenerator",
    "pykraft.server.writer": _CONTROLLER,
    "pykraft.zookeeper": "kafka.zookeeper.ZooKeeperClient",
}
"""Maps pykraft's logger names to the corresponding Kafka loggers. The longest matching prefix applies."""


class LogLine(Enum):
    """A log message that pykraft shares with Kafka: its text (`words`), Kafka's `logger` and when it is logged.

    The actual line may have more text around it.
    """

    STARTED = (
        "[KafkaRaftServer nodeId={node_id}] Kafka Server started",
        _SERVER,
        "The controller accepts connections. The quorum need not have a leader.",
    )
    BECOMING_ACTIVE = (
        "Becoming the active controller at epoch {epoch}",
        _CONTROLLER,
        "The controller has won an election.",
    )
    MIGRATION_TRANSITION = (
        "{node_id} transitioning from {previous} to {state} state",
        _MIGRATION,
        "The migration driver changes its state, for example to `DUAL_WRITE`.",
    )
    NO_BROKERS_IN_KRAFT = (
        "No brokers are known to KRaft, waiting for brokers to register.",
        _MIGRATION,
        "The quorum is ready to migrate, and no broker has registered with it.",
    )
    BROKERS_MISSING = (
        "Still waiting for ZK brokers {ids} to register with KRaft.",
        _MIGRATION,
        "Only some of the brokers in ZooKeeper have registered with the quorum.",
    )
    COPY_STARTED = ("Starting ZK migration", _MIGRATION, "The copy of the metadata begins.")
    COPY_COMMITTED = (
        "Completed migration of metadata from ZooKeeper to KRaft.",
        _MIGRATION,
        "The copy is committed to the metadata log.",
    )
    COPY_FINISHED = (
        "Finished initial migration of ZK metadata to KRaft",
        _MIGRATION,
        "The copy is over, and `SYNC_KRAFT_TO_ZK` follows. Unlike Kafka, pykraft updates `/migration` only there.",
    )
    CREATED_IN_KRAFT_MODE = (
        "Should not have ZK migrations enabled on a cluster that was created in KRaft mode.",
        _FATAL_FAULT,
        "A controller with the migration's settings has won an election in such a cluster, and exits.",
    )

    def __init__(self, words: str, logger: str, moment: str) -> None:
        self.words = words
        self.logger = logger
        self.moment = moment

    def text(self, **values: object) -> str:
        """Return the log message with `values` filled into its placeholders."""
        return self.words.format(**values)


def kafka_logger(name: str, level: int) -> str | None:
    """Return Kafka's logger for a line of pykraft's logger `name`, or None if Kafka has no such lines."""
    if level >= logging.CRITICAL:
        return _FATAL_FAULT
    while name and name not in KAFKA_LOGGERS:
        name = name.rpartition(".")[0]
    return KAFKA_LOGGERS.get(name)
