"""What ZooKeeper or the metadata log holds, in the form in which brokers are observed. Pure.

Admin requests change these values at any time, so brokers are compared with the store and not with a baseline.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from pykraft.config.values import ConfigValueError
from pykraft.core.controller.configs.topic_definitions import topic_configs
from pykraft.core.controller.releases import Release
from pykraft.core.controller.secrets import HIDDEN
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import Acl, ResourceType
from pykraft.core.migration.zk_contents import ZkContents
from pykraft.protocol.uuids import uuid_to_text
from pykraft.toolkit.migration.behaviour.observation import Aspect, Facts, acl_facts, quota_facts, scram_facts
from pykraft.toolkit.migration.settings.setting_readers import is_secret
from pykraft.zookeeper import paths

IN_LOG: Final = "the metadata log"
IN_ZOOKEEPER: Final = "ZooKeeper"
ALL_BROKERS: Final = "default"
"""Stands for the broker id of a dynamic config that applies to the whole cluster."""


class Stored(NamedTuple):
    """The `facts` of a store by Aspect, and its dynamic broker configs as {name: {broker id: value}}."""

    place: str
    facts: Mapping[str, Facts]
    dynamic: Facts


def stored_in_log(image: MetadataImage) -> Stored:
    """Return the topics, ACLs, quotas, SCRAM users and dynamic broker configs of an image."""
    topics = {
        name: (uuid_to_text(topic.id), {number: each.replicas for number, each in topic.partitions.items()})
        for name, topic in image.topics_by_name.items()
    }
    facts = _topic_facts(topics) | {
        Aspect.ACL: acl_facts(image.acls.values()),
        Aspect.QUOTA: quota_facts(image.client_quotas.items()),
        Aspect.SCRAM: users_in_log(image),
    }
    brokers = {each.name: held for each, held in image.configs.items() if each.type == ResourceType.BROKER}
    return Stored(IN_LOG, facts, _by_config(brokers))


def users_in_log(image: MetadataImage) -> Facts:
    """Return the SCRAM users of an image."""
    return scram_facts((key.user, key.mechanism, each.iterations) for key, each in image.scram.items())


def stored_in_zookeeper(contents: ZkContents) -> Stored:
    """Return the topics, ACLs and dynamic broker configs in ZooKeeper.

    A broker that uses ZooKeeper describes quotas, users and topic configs by reading it, so those cannot differ.
    """
    deleted = {*contents.pending_deletions}
    topics = {
        name: (topic.assignment.topic_id or "", topic.assignment.partitions)
        for name, topic in contents.topics.items()
        if topic.assignment is not None and name not in deleted
    }
    acls = acl_facts(
        Acl(on.resource_type, on.name, on.pattern_type, each.principal, each.host, each.operation, each.permission_type)
        for on, entries in contents.acls.items()
        for each in entries
    )
    brokers = {paths.entity_name(path.rpartition("/")[2]) or "": held for path, held in contents.broker_configs.items()}
    return Stored(IN_ZOOKEEPER, _topic_facts(topics) | {Aspect.ACL: acls}, _by_config(brokers))


def _topic_facts(topics: Mapping[str, tuple[str, Mapping[int, Sequence[int]]]]) -> dict[str, Facts]:
    return {
        Aspect.TOPIC: {name: {"id": id_, "partitions": str(len(replicas))} for name, (id_, replicas) in topics.items()},
        Aspect.REPLICAS: {
            name: {str(number): ",".join(map(str, brokers)) for number, brokers in replicas.items()}
            for name, (_, replicas) in topics.items()
        },
    }


def _by_config(brokers: Mapping[str, Mapping[str, str]]) -> Facts:
    found: Facts = {}
    for broker, configs in brokers.items():
        for key, value in configs.items():
            found.setdefault(key, {})[broker or ALL_BROKERS] = HIDDEN if is_secret(key, value) else value
    return found


def differing_keys(image: MetadataImage, topic: str, at_broker: Mapping[str, str]) -> list[str]:
    """Return the topic's configs that differ in meaning from the log. A broker prints a value in its own way."""
    in_log, definitions = image.topic_configs(topic), topic_configs(Release.of_metadata_version(image.metadata_version))
    differing = at_broker.keys() - in_log.keys()
    for key in in_log.keys() & definitions.keys():
        if key not in at_broker:
            differing.add(key)
        elif at_broker[key] not in (HIDDEN, in_log[key]):
            with suppress(ConfigValueError):
                if definitions[key].parse(at_broker[key]) != definitions[key].parse(in_log[key]):
                    differing.add(key)
    return sorted(differing)
