"""`pykraft controller --controllers N`: derives the nodes of a quorum from the configuration of its first node."""

import argparse
import random
from typing import Final

from msgspec.structs import replace

from pykraft.cli.shared.common import UsageError
from pykraft.common.address import PORT_MAX, HostPort
from pykraft.config.kafka_config import BOOTSTRAP_SERVERS, VOTERS
from pykraft.core.controller.authorizer import NODE_PRINCIPAL
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.log.meta_properties import read_meta_properties
from pykraft.protocol.uuids import random_uuid, uuid_to_text
from pykraft.server.network.own_connections import OwnConnections
from pykraft.server.settings import WILDCARD_HOSTS, NodeSettings
from pykraft.testing.clusters.cluster_layout import CONTROLLERS_MAX
from pykraft.testing.controllers.quorum_handle import QUICK, free_ports

_OF_ONE_NODE: Final = (VOTERS, BOOTSTRAP_SERVERS, "listeners", "advertised.listeners")


def quorum_of(
    options: argparse.Namespace, config: ControllerConfig, settings: NodeSettings
) -> list[tuple[NodeSettings, ControllerConfig]]:
    """Return the nodes of the quorum. Raises UsageError, ConfigError, ListenError."""
    count, directory = options.controllers, settings.data_directory
    if not 1 <= count <= CONTROLLERS_MAX:
        raise UsageError(f"--controllers {count}: give a number from 1 to {CONTROLLERS_MAX}")
    if given := [key for key in _OF_ONE_NODE if config.properties.get(key)]:
        raise UsageError(f"--controllers chooses the voters and their listeners: remove {given[0]}, and use --listen")
    if settings.host in WILDCARD_HOSTS or settings.port + count - 1 > PORT_MAX:
        raise UsageError("--controllers: give --listen a host that brokers can reach, and port 0 or the first port")
    if read_meta_properties(directory) is not None:
        raise UsageError(f"{directory} has the data of a single controller: give --controllers another --data")
    first = settings.port
    ports = dict(enumerate(range(first, first + count) if first else free_ports(settings.host, count), config.node_id))
    shared = {key.replace("_", "."): str(value) for key, value in QUICK.items()} | dict(config.properties.written)
    shared[VOTERS] = ",".join(f"{node_id}@{HostPort(settings.host, port)}" for node_id, port in ports.items())
    cluster_id = settings.cluster_id
    if cluster_id is None and not config.zookeeper_metadata_migration_enable:
        stored = (meta.cluster_id for node_id in ports if (meta := read_meta_properties(directory / str(node_id))))
        cluster_id = next(stored, None) or uuid_to_text(random_uuid(random.Random()))
    own_connections = OwnConnections(NODE_PRINCIPAL)
    return [
        (
            replace(
                settings,
                data_directory=directory / str(node_id),
                port=port,
                advertised=None,
                cluster_id=cluster_id,
                own_connections=own_connections,
                metrics=settings.metrics if node_id == config.node_id else None,
            ),
            replace(
                ControllerConfig.from_properties(
                    shared | {"node.id": str(node_id), "broker.id": str(node_id)}, options.release
                ),
                super_users=(*config.super_users, NODE_PRINCIPAL),
                like_kafka=config.like_kafka,
                guards_protection=config.guards_protection,
            ),
        )
        for node_id, port in ports.items()
    ]
