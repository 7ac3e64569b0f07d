"""Tracks at which offset the metadata log has last changed each entity that dual write mirrors to ZooKeeper. Pure.

An entity is named by the path of its znode, as Kafka's tools spell it. A topic's znode stands for its partitions too.
"""

from collections.abc import Iterator

from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import Acl, ConfigResource, ResourceType
from pykraft.core.migration.client_entities import entity_path, path_entity
from pykraft.core.migration.entity_znodes import is_other_spelling
from pykraft.core.migration.operations import ZkOperation
from pykraft.zookeeper import acl_znodes, paths


class ChangedEntities:
    """The offset of the last change of each entity."""

    def __init__(self) -> None:
        self._offsets: dict[str, int] = {}

    def add(self, image: MetadataImage, delta: MetadataDelta) -> None:
        """Note the changes that have led to `image`."""
        self._offsets.update(dict.fromkeys(_entities_in(image, delta), image.offset))

    def after(self, offset: int) -> set[str]:
        """Return the entities that a record after `offset` has changed."""
        return {entity for entity, changed in self._offsets.items() if changed > offset}


def entity_written_by(operation: ZkOperation) -> str | None:
    """Return the entity that an operation writes, or None for a difference that no write can repair."""
    return entity_of_znode(operation.ops[0].path) if operation.ops else None


def entity_of_znode(path: str) -> str:
    """Return the entity that a znode belongs to."""
    if path.startswith(f"{paths.BROKER_TOPICS}/"):
        return paths.topic(path.split("/")[3])
    return (entity_path(tuple(path_entity(path))) or path) if is_other_spelling(path) else path


def excerpt(image: MetadataImage, entities: set[str]) -> MetadataImage:
    """Copy those of `entities` that are neither topics nor their configs into a new image."""
    part = MetadataImage()
    brokers = (each for each in image.configs if each.type == ResourceType.BROKER)
    part.configs = {each: dict(image.configs[each]) for each in brokers if _config_path(each) in entities}
    part.client_quotas = {key: dict(each) for key, each in image.client_quotas.items() if entity_path(key) in entities}
    part.scram = {key: each for key, each in image.scram.items() if paths.user_config(key.user) in entities}
    named = image.acls_named({entity.rpartition("/")[2] for entity in entities})
    part.acls = {id_: acl for id_, acl in named.items() if _acl_path(acl) in entities}
    tokens = image.delegation_tokens.items()
    part.delegation_tokens = {id_: token for id_, token in tokens if paths.delegation_token(id_) in entities}
    if paths.PRODUCER_ID_BLOCK in entities:
        part.producer_ids = image.producer_ids
    return part


def _entities_in(image: MetadataImage, delta: MetadataDelta) -> Iterator[str]:
    for topic in delta.topics.values():
        yield paths.topic(topic.name)
        if topic.removed is not None or not topic.existed:
            yield paths.topic_config(topic.name)
    yield from filter(None, map(_config_path, delta.configs))
    yield from filter(None, map(entity_path, delta.client_quotas))
    yield from (paths.user_config(key.user) for key in delta.scram)
    yield from (_acl_path(acl) for id_, before in delta.acls.items() if (acl := image.acls.get(id_, before)))
    yield from map(paths.delegation_token, delta.delegation_tokens)
    if delta.producer_ids is not None:
        yield paths.PRODUCER_ID_BLOCK


def _config_path(resource: ConfigResource) -> str | None:
    if resource.type == ResourceType.BROKER:
        return f"{paths.CONFIG_BROKERS}/{resource.name or paths.DEFAULT_ENTITY}"
    return paths.topic_config(resource.name) if resource.type == ResourceType.TOPIC else None


def _acl_path(acl: Acl) -> str:
    """Return the path of an ACL's znode. A name that no znode can have gives the path of no znode."""
    type_name = acl_znodes.ResourceType(acl.resource_type).znode_name
    return paths.acl_resource(paths.PatternType(acl.pattern_type), type_name, acl.resource_name)
