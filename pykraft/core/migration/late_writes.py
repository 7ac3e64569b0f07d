"""Finds the changes that reached ZooKeeper after the copy had read their znodes, and converts them to records. Pure.

The claim fences the partition states that ZooKeeper's controller writes, but not the writes of its request handlers.
Such a write is acknowledged to its client whenever it arrives. So the first sync after the copy takes it into the log,
and does not erase it. If the log has changed the same value since the copy, the log's change is the later one.

Each znode is compared only once, because the sync then writes it. A tool's write during dual write therefore stays
without effect, as under Kafka's controller.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from random import Random
from typing import Any, Final, NamedTuple

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ResourceType
from pykraft.core.migration.unwritable import require_encodable
from pykraft.core.migration.zk_contents import Topics, ZkContents, ZkTopic
from pykraft.core.migration.zk_planner import is_another_topic
from pykraft.core.migration.zk_records import Records, other_records, topic_records
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.access_control_entry_record import AccessControlEntryRecord
from pykraft.protocol.records.client_quota_record import ClientQuotaRecord, EntityData
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.delegation_token_record import DelegationTokenRecord
from pykraft.protocol.records.remove_access_control_entry_record import RemoveAccessControlEntryRecord
from pykraft.protocol.records.remove_delegation_token_record import RemoveDelegationTokenRecord
from pykraft.protocol.records.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.zookeeper import paths
from pykraft.zookeeper.znodes import ZnodeError

_PATHS: Final[Mapping[str, Callable[[Any], str]]] = {
    "broker_configs": str,
    "client_entities": str,
    "acls": lambda resource: resource.path,
    "delegation_tokens": paths.delegation_token,
}
"""For the fields of ZkContents, the function that gives the path of a key's znode."""


class LateZnode(NamedTuple):
    """A znode's content in the copy, and its content now."""

    path: str
    copied: ZkContents
    now: ZkContents


class LateWrites:
    """What the copy has read from ZooKeeper, for as long as the first sync has not compared it."""

    def __init__(self) -> None:
        self._configs: dict[str, Mapping[str, str]] = {}
        self._known_topics: set[str] = set()
        self._others: ZkContents | None = None

    def note_topics(self, topics: Topics) -> None:
        """Remember topics that are being copied."""
        self._configs |= {name: topic.configs or {} for name, topic in topics.items() if topic.exists}
        self._known_topics.update(name for name, topic in topics.items() if topic.exists)

    def note_deleted(self, names: Collection[str]) -> None:
        """Remember topics that are marked for deletion, whose znodes are no late writes."""
        self._known_topics.update(names)

    def note_others(self, contents: ZkContents) -> None:
        """Remember everything but topics that is being copied."""
        self._others = contents

    def take_topics(self, topics: Topics) -> list[tuple[str, Mapping[str, str] | None]]:
        """Return each topic whose config has changed with its copied config, and each new topic with None."""
        copied = {name: configs for name in topics if (configs := self._configs.pop(name, None)) is not None}
        new = [(name, None) for name, topic in topics.items() if topic.exists and name not in self._known_topics]
        self._known_topics.update(topics)
        return [*((name, each) for name, each in copied.items() if topics[name].configs not in (None, each)), *new]

    def take_others(self, now: ZkContents) -> list[LateZnode]:
        """Return the changed znodes that belong to no topic, except for those that cannot be decoded."""
        copied, self._others = self._others, None
        if copied is None:
            return []
        changes = []
        for field, path_of in _PATHS.items():
            before, after = getattr(copied, field), getattr(now, field)
            keys = sorted(key for key in before.keys() | after.keys() if before.get(key) != after.get(key))
            changes += [LateZnode(path_of(key), _only(field, key, before), _only(field, key, after)) for key in keys]
        if now.producer_ids not in (None, copied.producer_ids):
            changes.append(LateZnode(paths.PRODUCER_ID_BLOCK, ZkContents(), ZkContents(producer_ids=now.producer_ids)))
        return [each for each in changes if each.path not in now.unreadable]


def _only(field: str, key: object, held: Mapping[Any, Any]) -> ZkContents:
    contents = ZkContents()
    setattr(contents, field, {key: held[key]} if key in held else {})
    return contents


def records_of_topic(
    name: str, held: ZkTopic, copied: Mapping[str, str] | None, image: MetadataImage, _rng: Random
) -> Records:
    """Return the records for a topic's late write. `copied` is its config in the copy, or None for a new topic.

    A new topic that the controller could not serve is left to the sync, which deletes it.
    """
    with suppress(ZnodeError):
        if copied is None:
            records = topic_records(name, held)
            replicas = {each for record in records for each in getattr(record.message, "replicas", ())}
            topic = next(_of_type([records[0].message], TopicRecord))
            is_new = name not in image.topics_by_name and topic.topic_id not in image.topics_by_id
            records = records if is_new and replicas <= image.brokers.keys() else []
        elif name in image.topics_by_name and not is_another_topic(image.topics_by_name[name], held):
            changed = _changed(copied, held.configs or {}, image.topic_configs(name))
            records = _versioned(ConfigRecord(ResourceType.TOPIC, name, key, value) for key, value in changed)
        else:
            return []
        require_encodable(records)
        return records
    return []


def records_of_znode(znode: LateZnode, image: MetadataImage, rng: Random) -> Records:
    """Return the records for the late write of another znode. A value that cannot be copied is left to the sync."""
    with suppress(ZnodeError):
        written = [record for batch in other_records(znode.now, rng) for record in batch]
        require_encodable(written)
        before = _image_of([record for batch in other_records(znode.copied, rng) for record in batch])
        return _versioned(_other_messages(image, before, _image_of(written), [each.message for each in written]))
    return []


def _other_messages(
    image: MetadataImage, before: MetadataImage, after: MetadataImage, written: list[Any]
) -> Iterator[Any]:
    """Yield the messages that turn `before` into `after`. `written` are those from which `after` was built."""
    for resource in before.configs.keys() | after.configs.keys():
        for key, value in _changed(*(each.configs.get(resource, {}) for each in (before, after, image))):
            yield ConfigRecord(resource.type, resource.name, key, value)
    for entity in before.client_quotas.keys() | after.client_quotas.keys():
        for key, quota in _changed(*(each.client_quotas.get(entity, {}) for each in (before, after, image))):
            named = [EntityData(entity_type=kind, entity_name=name) for kind, name in entity]
            yield ClientQuotaRecord(entity=named, key=key, value=quota or 0.0, remove=quota is None)
    if image.metadata_version.is_scram_supported:
        for (mechanism, user), credential in _changed(before.scram, after.scram, image.scram):
            if credential is None:
                yield RemoveUserScramCredentialRecord(name=user, mechanism=mechanism)
            yield from (each for each in _of_type(written, UserScramCredentialRecord) if each.mechanism == mechanism)
    if image.metadata_version.is_delegation_token_supported:
        for id_, token in _changed(before.delegation_tokens, after.delegation_tokens, image.delegation_tokens):
            if token is None:
                yield RemoveDelegationTokenRecord(token_id=id_)
            yield from _of_type(written, DelegationTokenRecord)
    old, new = {*before.acls.values()}, {*after.acls.values()}
    in_log = image.acls_named({acl.resource_name for acl in old | new})
    yield from (RemoveAccessControlEntryRecord(id=id_) for id_, acl in in_log.items() if acl in old and acl not in new)
    added = new - old - {*in_log.values()}
    yield from (each for each in _of_type(written, AccessControlEntryRecord) if after.acls[each.id] in added)
    if after.producer_ids.next_producer_id > image.producer_ids.next_producer_id:
        yield from written


def _changed[K, V](before: Mapping[K, V], after: Mapping[K, V], in_log: Mapping[K, V]) -> list[tuple[K, V | None]]:
    """Return the keys that ZooKeeper has changed and the log has not, with their new values or None."""
    return [
        (key, after.get(key)) for key in {**before, **after} if in_log.get(key) == before.get(key) != after.get(key)
    ]


def _of_type[T](messages: list[Any], type_: type[T]) -> Iterator[T]:
    return (each for each in messages if isinstance(each, type_))


def _image_of(records: Records) -> MetadataImage:
    image = MetadataImage()
    for offset, record in enumerate(records):
        image.apply(record.message, offset, 0)
    return image


def _versioned(messages: Iterator[Any]) -> Records:
    return [ApiMessageAndVersion(message, 0) for message in messages]
