"""The operator's actions at each stage of a migration: which settings change on which nodes, in which order. Pure.

Source: docs/ops.html (kraft_zk_migration), KafkaConfig.scala (3.9).
"""

from collections.abc import Iterable, Sequence
from typing import Final

from pykraft.config.listeners import SecurityProtocol
from pykraft.core.image.metadata_image import MetadataImage

Steps = tuple[str, ...]
"""Instructions for the operator, one line per step. Indented lines list the settings for the step above."""

BEFORE_BROKER_RESTART: Final = "only if its partitions keep min.insync.replicas in-sync replicas without it"
BEFORE_FAILOVER: Final = (
    "Before a restart of Kafka's controller, run `pykraft migration status`, and make the repairs of its"
    " findings replayed-log, acl-with-slash and client-metrics and of the znodes that it names: otherwise the restart"
    " can delete messages, erase SCRAM credentials or end dual write. Also run `pykraft zk diff` before and after the"
    " restart, since the next active controller overwrites what other programs wrote to ZooKeeper"
)
"""The caution that precedes any advice to restart the active controller during dual write."""
FAILOVER: Final = f"{BEFORE_FAILOVER}. With that done, restart the active controller"
_BETWEEN_RESTARTS: Final = "restart a broker only while no partition is under-replicated"
AFTER_IDLE_STANDSTILL: Final = (
    "set a topic's config to a new value. If /migration still does not move, the controller's writes fail, as after a"
    f" pause of ZooKeeper: restart no broker, since only a controller failover helps. {FAILOVER}"
)
DURING_SYNC: Final = (
    "Restart no broker, and wait: the sync of a large cluster takes minutes. Set a topic's config to a new value, which"
    " moves /migration if the sync has ended. If it does not move, read the controller's log, and remove the cause of"
    " any error: the controller repeats a failed sync by itself. Only if it keeps logging 'KRaft Migration ZNode"
    f" failed' or 'Cannot register KRaft controller' does it need a restart. {BEFORE_FAILOVER}"
)
IF_WRITES_ARE_REJECTED: Final = (
    "If the active controller logs that ZooKeeper rejects a write, first remove the cause, which would keep the next"
    " controller in its sync. For NoAuth, correct the ACL of that znode or the controllers' ZooKeeper login"
)
_PROVE_DUAL_WRITE: Final = (
    "before each restart, prove that dual write works: set a topic's config to a new value, and go on only if"
    " `pykraft migration status` for this cluster then says `on track`, and has checked that the brokers follow"
)


def repair_by_hand(repairs: Sequence[str]) -> str:
    """Return a sentence, with a leading full stop, that lists the repairs of znodes; empty if there are none."""
    if not repairs:
        return ""
    return (
        ". The sync of Kafka's controller does not repair the following znodes. Wait while the controller is catching"
        f" up. If `pykraft zk diff` then still lists them, use zookeeper-shell to {'; '.join(repairs)}"
    )


def into_migration_mode(image: MetadataImage, voters: Iterable[int], brokers: Iterable[int], last: int | None) -> Steps:
    """Return the instructions to restart ZooKeeper-mode brokers in migration mode.

    `last` is the ZooKeeper-mode controller, which restarts last to avoid extra elections.
    """
    ids = sorted(brokers, key=lambda id_: (id_ == last, id_))
    name, protocol = _listener(image)
    return (
        f"add to the server.properties of {_rolling_restart(ids)}:",
        "  zookeeper.metadata.migration.enable=true",
        f"  controller.quorum.voters={_voters(image, voters)}",
        f"  controller.listener.names={name}",
        f"  listener.security.protocol.map=(its current value, or PLAINTEXT:PLAINTEXT),{name}:{protocol.name}",
        *([f"  the ssl.* and sasl.* settings with which a broker connects to {name}"] if protocol else []),
        f"  inter.broker.protocol.version={image.metadata_version.text}",
        _BETWEEN_RESTARTS,
    )


def with_replaced_disks(image: MetadataImage) -> set[int]:
    """Return the ZooKeeper-mode brokers that have a replica in a directory that they have not registered.

    Such a broker reports the directories of its new disk only in KRaft mode, and until then the controller does not
    elect it. So it has to restart before the brokers that it would take over from.
    Source: ReplicationControlManager.LeaderAcceptor (3.9).
    """
    brokers = {each.id: each for each in image.brokers.values() if each.is_migrating_zk_broker and each.directories}
    return {
        id_
        for topic in (image.topics_by_name.values() if brokers else ())
        for partition in topic.partitions.values()
        for id_, directory in zip(partition.replicas, partition.directories, strict=False)
        if id_ in brokers and not brokers[id_].has_online_directory(directory)
    }


def into_kraft_mode(image: MetadataImage, brokers: Iterable[int]) -> Steps:
    """Return the instructions to restart migration-mode brokers in KRaft mode."""
    first = with_replaced_disks(image)
    ids = sorted(brokers, key=lambda id_: (id_ not in first, id_))
    number = str(ids[0]) if len(ids) == 1 else "(its broker.id)"
    return (
        _PROVE_DUAL_WRITE,
        f"change the server.properties of {_rolling_restart(ids)}:",
        "  process.roles=broker",
        f"  node.id={number}",
        "  authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer (if it has an authorizer)",
        "  without broker.id, zookeeper.*, inter.broker.protocol.version, control.plane.listener.name",
        "  with controller.quorum.voters, controller.listener.names and listener.security.protocol.map as they are",
        _BETWEEN_RESTARTS,
    )


def finalize(leader: int, voters: Iterable[int]) -> Steps:
    """Return the instructions to restart the controllers without ZooKeeper.

    The leader comes last, so that an already restarted controller takes over.
    """
    ids = sorted(voters, key=lambda id_: (id_ == leader, id_))
    return (
        "finalizing cannot be rolled back; when you are sure:",
        f"remove zookeeper.* from the server.properties of {_rolling_restart(ids, 'controller')}",
        "or, for a pykraft controller, stop it and run `pykraft migration finalize --data DIR --zookeeper CONNECT`",
        "then stop ZooKeeper",
    )


def _rolling_restart(ids: Sequence[int], kind: str = "broker") -> str:
    if len(ids) == 1:
        return f"{kind} {ids[0]}, and restart it"
    *first, last = map(str, ids)
    return f"{kind}s {', '.join(first)} and {last}, and do a rolling restart in this order"


def _voters(image: MetadataImage, voters: Iterable[int]) -> str:
    """Return controller.quorum.voters for the brokers. Before 3.7 the log does not say where controllers listen."""
    found = []
    for voter in sorted(voters):
        registration = image.controllers.get(voter)
        listeners = () if registration is None else registration.listeners
        found.append(f"{voter}@{listeners[0].host}:{listeners[0].port}" if listeners else f"{voter}@HOST:PORT")
    return ",".join(found)


def _listener(image: MetadataImage) -> tuple[str, SecurityProtocol]:
    for controller in image.controllers.values():
        for listener in controller.listeners:
            return listener.name, SecurityProtocol(listener.security_protocol)
    return "CONTROLLER", SecurityProtocol.PLAINTEXT
