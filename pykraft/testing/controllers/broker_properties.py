"""The configuration of a real broker that registers with a controller of a test."""

from collections.abc import Mapping
from pathlib import Path
from random import Random

from pykraft.broker.mode import BrokerMode, is_zookeeper_mode
from pykraft.common.address import HostPort
from pykraft.common.path_checks import exists
from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.listeners import SecurityProtocol
from pykraft.config.properties import properties_text
from pykraft.config.setting_text import setting_texts
from pykraft.core.controller.known_keys import check_keys
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.lab.ports import free_port
from pykraft.protocol.uuids import random_uuid
from pykraft.server.services import Services

HOST = "127.0.0.1"


class BrokerProperties(dict[str, str]):
    """Broker properties by Kafka's keys. `str()` gives the text of a server.properties file."""

    def __str__(self) -> str:
        return properties_text({key: str(value) for key, value in self.items()})


def voters_of(services: Services) -> str:
    """Return the value of `controller.quorum.voters` with which a broker reaches this controller's quorum."""
    config, endpoint = services.config, services.endpoint
    voters = {each.id: HostPort(each.host, each.port) for each in config.controller_quorum_voters}
    voters[config.node_id] = HostPort(endpoint.host, endpoint.port)
    return ",".join(f"{each}@{voters[each]}" for each in sorted(voters))


def broker_properties(
    services: Services, folder: Path, node_id: int, mode: BrokerMode, overrides: Mapping[str, object]
) -> BrokerProperties:
    """Build the properties of a broker, and format its log directory if needed; see `Handle.broker_properties`.

    Raises ConfigError for a key that Kafka does not have, and for ZooKeeper mode without a migration; ValueError for
    an unknown mode.
    """
    is_kraft = not is_zookeeper_mode(mode)
    check_keys(overrides, separator="_")
    config, endpoint = services.config, services.endpoint
    address = f"{endpoint.host}:{endpoint.port}"
    protocol = SecurityProtocol(endpoint.security_protocol).name
    properties = BrokerProperties(
        {
            "listeners": f"PLAINTEXT://{HOST}:{free_port()}",
            "inter.broker.listener.name": "PLAINTEXT",
            "controller.listener.names": endpoint.name,
            "listener.security.protocol.map": f"PLAINTEXT:PLAINTEXT,{endpoint.name}:{protocol}",
            "log.dirs": str(folder),
            "offsets.topic.replication.factor": "1",
            "transaction.state.log.replication.factor": "1",
            "transaction.state.log.min.isr": "1",
            "group.initial.rebalance.delay.ms": "0",
        }
    )
    if config.has_dynamic_quorum:
        servers = [str(HostPort(host, port)) for host, port in config.bootstrap_addresses if port]
        properties["controller.quorum.bootstrap.servers"] = ",".join(dict.fromkeys([address, *servers]))
    else:
        properties["controller.quorum.voters"] = voters_of(services)
    if is_kraft:
        properties |= {"process.roles": "broker", "node.id": str(node_id)}
    elif not config.zookeeper_connect:
        raise ConfigError(f"mode={mode!r}: this controller migrates no cluster: start it with zookeeper='HOST:PORT'")
    else:
        properties |= {
            "broker.id": str(node_id),
            "zookeeper.connect": config.zookeeper_connect,
            "zookeeper.metadata.migration.enable": "true",
            "inter.broker.protocol.version": config.metadata_version.text,
        }
    texts = setting_texts({name.replace("_", "."): value for name, value in overrides.items()})
    for key, text in texts.items():
        if text is None:
            properties.pop(key, None)
        else:
            properties[key] = text
    directories = KafkaConfig.of(properties).log_directories
    # A broker before 3.7 refuses several directories whose meta.properties differ in any key.
    has_ids = len(directories) == 1 or config.metadata_version.is_directory_assignment_supported
    for directory in map(Path, directories):
        directory.mkdir(parents=True, exist_ok=True)
        if is_kraft and not exists(directory / "meta.properties"):
            directory_id = random_uuid(Random()) if has_ids else None
            write_meta_properties(directory, MetaProperties(services.cluster_id, node_id, directory_id))
    return properties
