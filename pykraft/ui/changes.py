"""What a step changed, in words: the most important first."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from enum import IntEnum
from typing import Any, Final, NamedTuple

from pykraft.controller.authorizer import AclOperation, AclPermission, AclResourceType
from pykraft.controller.scram import ScramMechanism
from pykraft.controller.secrets import is_secret_config
from pykraft.image.delta import MetadataDelta, TopicDelta
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.image.model import (
    NO_LEADER,
    Acl,
    BrokerRegistration,
    ConfigResource,
    PartitionRegistration,
    QuotaEntity,
    ResourceType,
)
from pykraft.replay.history import Step

BAD: Final = "bad"
WARN: Final = "warn"


class Change(NamedTuple):
    """One thing that changed. `tone` is BAD or WARN for what keeps a cluster from serving its clients, else empty."""

    text: str
    tone: str = ""


def changes(step: Step) -> Iterator[Change]:
    """All that a step changed."""
    if step.election is not None:
        yield Change(f"Controller {step.election.leader_id} leads, epoch {step.image.epoch}")
    for subject in SUBJECTS:
        yield from subject.find(step.delta, step.image)


def count(step: Step) -> int:
    """How many changes there are, without naming them; the configs of a resource are one."""
    return (step.election is not None) + sum(subject.number(step.delta, step.image) for subject in SUBJECTS)


TONES: Final = {"fenced": BAD, "controlled shutdown": WARN, "not registered": BAD}
"""By the state of a broker."""


def broker_state(broker: BrokerRegistration | None) -> str:
    """Kafka's word for the state that the log gives a broker."""
    if broker is None:
        return "not registered"
    if broker.fenced:
        return "fenced"
    return "controlled shutdown" if broker.in_controlled_shutdown else "unfenced"


def _brokers(delta: MetadataDelta, image: MetadataImage) -> Iterator[Change]:
    for key, before in delta.brokers.items():
        after = image.brokers.get(key)
        state = broker_state(after)
        if after is None:
            yield Change(f"Broker {key} unregistered", BAD)
        elif before is None or before.epoch != after.epoch:
            yield Change(f"Broker {key} registered{'' if after.fenced else ', unfenced'}")
        elif broker_state(before) != state:
            yield Change(f"Broker {key} {'in ' if state == 'controlled shutdown' else ''}{state}", TONES.get(state, ""))
        else:
            yield Change(f"Broker {key} changed its log directories")


def _controllers(delta: MetadataDelta, image: MetadataImage) -> Iterator[Change]:
    for key in delta.controllers:
        yield Change(f"Controller {key} {'registered' if key in image.controllers else 'unregistered'}")


def _migration(delta: MetadataDelta, image: MetadataImage) -> Iterator[Change]:
    before = delta.zk_migration_state
    if before is not None and before is not image.zk_migration_state:
        yield Change(f"Migration from ZooKeeper: {before.name} → {image.zk_migration_state.name}")


def _features(delta: MetadataDelta, image: MetadataImage) -> Iterator[Change]:
    for name, before in delta.features.items():
        yield Change(f"{name}: {changed(feature_text(name, before), feature_text(name, image.features.get(name)))}")


def feature_text(name: str, level: int | None) -> str | None:
    """The level of a feature as people write it."""
    if level is None:
        return None
    try:
        return MetadataVersion(level).text if name == FEATURE_NAME else str(level)
    except ValueError:
        return str(level)


def _topics(delta: MetadataDelta, image: MetadataImage) -> Iterator[Change]:
    for key, change in delta.topics.items():
        if change.removed is not None:
            yield Change(f"Topic {change.name} deleted")
            continue
        partitions = image.topics_by_id[key].partitions
        if not change.existed:
            yield Change(f"Topic {change.name} created, {len(partitions)} partition{'s'[: len(partitions) != 1]}")
        else:
            yield from _partitions(change, partitions)


def _partitions(change: TopicDelta, partitions: dict[int, PartitionRegistration]) -> Iterator[Change]:
    for number, before in change.partitions.items():
        after = partitions[number]
        what = [
            f"{word} {changed(_value(old), _value(new))}" for word, old, new in _fields(before, after) if old != new
        ]
        what = what[:-1] if len(what) > 1 and what[-1].startswith("ELR") else what  # it follows from the others
        tone = BAD if after.leader == NO_LEADER else ""
        yield Change(f"{change.name}-{number}: {', '.join(what) or 'same leader, new epoch'}", tone)


def _fields(before: PartitionRegistration | None, after: PartitionRegistration) -> Iterator[tuple[str, Any, Any]]:
    for name, word in {"leader": "leader", "isr": "in sync", "replicas": "replicas", "elr": "ELR"}.items():
        new = getattr(after, name)
        yield word, None if before is None else getattr(before, name), new if new != () or before is not None else None


def _value(found: int | tuple[int, ...] | None) -> str | None:
    if isinstance(found, tuple):
        return " ".join(map(str, found)) or "none"
    return "none" if found == NO_LEADER else None if found is None else str(found)


def _configs(delta: MetadataDelta, image: MetadataImage) -> Iterator[Change]:
    for resource, before in delta.configs.items():
        if _went_with_topic(resource, image):
            continue
        after = image.configs.get(resource, {})
        for name in sorted(before.keys() | after.keys()):
            old, new = before.get(name), after.get(name)
            if old != new:
                text = "changed" if is_secret_config(resource.type, name) else changed(old, new)
                yield Change(f"Config of {resource_text(resource)}, {name}: {text}")


def _went_with_topic(resource: ConfigResource, image: MetadataImage) -> bool:
    return resource.type == ResourceType.TOPIC and resource.name not in image.topics_by_name


def resource_text(resource: ConfigResource) -> str:
    """What a config belongs to, such as `topic orders`."""
    kind = code_text(ResourceType, resource.type).replace("_", " ")
    return f"{kind} {resource.name}" if resource.name else f"all {kind}s"


def _quotas(delta: MetadataDelta, image: MetadataImage) -> Iterator[Change]:
    for entity, before in delta.client_quotas.items():
        after = image.client_quotas.get(entity, {})
        for name in sorted(before.keys() | after.keys()):
            if before.get(name) != after.get(name):
                values = changed(quota_text(before.get(name)), quota_text(after.get(name)))
                yield Change(f"Quota of {entity_text(entity)}, {name}: {values}")


def quota_text(value: float | None) -> str | None:
    """A limit, without a fraction that is zero."""
    return None if value is None else f"{value:,.12g}"


def entity_text(entity: QuotaEntity) -> str:
    """Whom a quota concerns, such as `user alice`."""
    return ", ".join(f"{kind} {'(default)' if name is None else name}" for kind, name in entity)


def _acls(delta: MetadataDelta, image: MetadataImage) -> Iterator[Change]:
    for key, before in delta.acls.items():
        after = image.acls.get(key)
        found = after or before
        assert found is not None
        yield Change(f"ACL {'removed' if after is None else 'added'}: {acl_text(found)}")


def acl_text(acl: Acl) -> str:
    """An ACL in words, such as `User:alice allow read, topic orders`."""
    resource = f"{code_text(AclResourceType, acl.resource_type)} {acl.resource_name}"
    what = f"{code_text(AclPermission, acl.permission_type)} {code_text(AclOperation, acl.operation)}"
    host = "" if acl.host == "*" else f" from {acl.host}"
    return f"{acl.principal} {what}, {resource}{host}"


def code_text(names: type[IntEnum], code: int) -> str:
    """The name of a code in lower case, or its number where a newer release has one that is not known here."""
    try:
        return names(code).name.lower()
    except ValueError:
        return str(code)


def _credentials(delta: MetadataDelta, image: MetadataImage) -> Iterator[Change]:
    for key in delta.scram:
        what = "set" if key in image.scram else "removed"
        yield Change(f"{mechanism_text(key.mechanism)} credential of {key.user} {what}")
    for token, before in delta.delegation_tokens.items():
        after = image.delegation_tokens.get(token)
        what = "removed" if after is None else "created" if before is None else "changed"
        owner = after or before
        yield Change(f"Delegation token of {'' if owner is None else owner.owner} {what}")


def mechanism_text(code: int) -> str:
    """Such as `SCRAM-SHA-256`."""
    return code_text(ScramMechanism, code).upper().replace("_", "-")


def _producer_ids(delta: MetadataDelta, image: MetadataImage) -> Iterator[Change]:
    if delta.producer_ids is not None:
        found = image.producer_ids
        yield Change(f"Broker {found.broker_id} got producer ids up to {found.next_producer_id - 1}")


def changed(before: str | None, after: str | None) -> str:
    """`1 → 2`, or the one that is there."""
    if before is None:
        return str(after)
    return f"{before} → {'removed' if after is None else after}"


class Subject(NamedTuple):
    """A kind of metadata. `find` names its changes, `number` says quickly how many there are."""

    title: str
    find: Callable[[MetadataDelta, MetadataImage], Iterator[Change]]
    number: Callable[[MetadataDelta, MetadataImage], int]


def _count_migration(delta: MetadataDelta, image: MetadataImage) -> int:
    return delta.zk_migration_state not in (None, image.zk_migration_state)


def _count_topics(delta: MetadataDelta, image: MetadataImage) -> int:
    return sum(len(each.partitions) if each.existed and each.removed is None else 1 for each in delta.topics.values())


def _count_configs(delta: MetadataDelta, image: MetadataImage) -> int:
    return sum(not _went_with_topic(resource, image) for resource in delta.configs)


SUBJECTS: Final = (
    Subject("Migration", _migration, _count_migration),
    Subject("Brokers", _brokers, lambda delta, image: len(delta.brokers)),
    Subject("Features", _features, lambda delta, image: len(delta.features)),
    Subject("Topics and partitions", _topics, _count_topics),
    Subject("Configs", _configs, _count_configs),
    Subject("Quotas", _quotas, lambda delta, image: len(delta.client_quotas)),
    Subject("ACLs", _acls, lambda delta, image: len(delta.acls)),
    Subject("Credentials", _credentials, lambda delta, image: len(delta.scram) + len(delta.delegation_tokens)),
    Subject("Producer ids", _producer_ids, lambda delta, image: delta.producer_ids is not None),
    Subject("Controllers", _controllers, lambda delta, image: len(delta.controllers)),
)
"""The most important first."""
