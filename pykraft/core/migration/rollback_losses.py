"""Finds the configs, quotas and ACLs that ZooKeeper-mode brokers could not use after a rollback.

No write to ZooKeeper can repair these. Sources: core kafka.server.ConfigHandler.scala,
kafka.log.LogManager.fetchTopicConfigOverrides (Kafka 3.9).
"""

from collections.abc import Collection, Iterator, Mapping
from typing import Final

from pykraft.common.java.numbers import is_integer, parse_integer
from pykraft.common.java.text import split, trim
from pykraft.common.java.znode_paths import is_znode_name
from pykraft.config.values import ConfigValueError
from pykraft.core.controller.configs.broker_definitions import REPLICATION_QUOTAS
from pykraft.core.controller.configs.topic_definitions import topic_configs
from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ResourceType
from pykraft.core.migration import client_entities
from pykraft.core.migration.operations import ZkOperation, ZkOperationType
from pykraft.zookeeper import acl_znodes, paths

_LAST_WITH_ZOOKEEPER: Final = Release(3, 9)
_VALUE_CHARACTERS_MAX: Final = 100


def rollback_losses(image: MetadataImage, interfaces: Collection[str]) -> list[ZkOperation]:
    """List the configs, quotas and ACLs in the image that ZooKeeper-mode brokers could not use after a rollback.

    Each is a ZkOperation without writes. `interfaces` are this host's network interfaces.
    """
    return [*_unreadable_configs(image), *_unknown_interfaces(image, interfaces), *_acls_without_znode(image)]


def _unreadable_configs(image: MetadataImage) -> Iterator[ZkOperation]:
    for resource, configs in sorted(image.configs.items()):
        if resource.type == ResourceType.TOPIC and resource.name in image.topics_by_name:
            entity, keys = f"topics/{resource.name}", unreadable_topic_keys(configs, image.brokers)
        elif resource.type == ResourceType.BROKER:
            entity = f"brokers/{resource.name or paths.DEFAULT_ENTITY}"
            keys = [key for key, text in configs.items() if key in REPLICATION_QUOTAS and not is_integer(text, 64)]
        else:
            continue
        for key in keys:
            yield ZkOperation(
                ZkOperationType.UNREADABLE_VALUE,
                f"{entity}/{key}",
                (),
                f"a ZooKeeper-mode broker cannot parse {configs[key][:_VALUE_CHARACTERS_MAX]!r}, which the log has:"
                " correct the value with an IncrementalAlterConfigs request, as by the Admin API. kafka-configs reads"
                " the value first, and can fail on it",
            )


def unreadable_topic_keys(configs: Mapping[str, str], brokers: Collection[int]) -> list[str]:
    """Return the keys of a topic's config whose values one of these ZooKeeper-mode brokers cannot parse."""
    definitions, keys = topic_configs(_LAST_WITH_ZOOKEEPER), []
    for key in configs.keys() & definitions.keys():
        try:
            definitions[key].parse(configs[key])
        except ConfigValueError:
            keys.append(key)
        else:
            if key.endswith(".throttled.replicas") and not _is_replica_list(configs[key], brokers):
                keys.append(key)
    return sorted(keys)


def _is_replica_list(text: str, brokers: Collection[int]) -> bool:
    """Return whether all brokers can parse a throttled-replicas list.

    Each broker parses every broker id, but only its own partition numbers.
    """
    if trim(text) in ("", "*"):
        return True
    try:
        for partition, broker in (split(entry, ":") for entry in split(trim(text))):
            if parse_integer(broker, 32) in brokers:
                parse_integer(partition, 32)
    except ValueError:
        return False
    return True


def _unknown_interfaces(image: MetadataImage, interfaces: Collection[str]) -> Iterator[ZkOperation]:
    for entity in image.client_quotas:
        path = client_entities.entity_path(entity)
        literal = None if path is None else client_entities.address_at(path)
        if path is not None and literal is not None and literal.interface not in (None, *interfaces):
            yield ZkOperation(
                ZkOperationType.UNREADABLE_VALUE,
                paths.config_entity_path(path),
                (),
                f"a broker can read this address only if its host has a network interface {literal.interface}, which"
                " this host lacks: otherwise delete the quota with kafka-configs",
            )


def _acls_without_znode(image: MetadataImage) -> Iterator[ZkOperation]:
    resources = {(acl.resource_type, acl.resource_name) for acl in image.acls.values()}
    for resource_type, name in sorted(resource for resource in resources if not is_znode_name(resource[1])):
        yield ZkOperation(
            ZkOperationType.LOG_ONLY_ACL,
            f"{acl_znodes.ResourceType(resource_type).znode_name}:{name}",
            (),
            "no znode can have this resource's name, so ZooKeeper-mode brokers do not have its ACLs: replace them with"
            " ACLs for a prefix of the name",
        )
