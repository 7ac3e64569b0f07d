"""Generates random admin requests of each kind that a migrating controller passes on to ZooKeeper or brokers.

Names come from small sets, so that the same entities are changed, removed and created again. Some of the names need
escaping in a znode path.
"""

from collections.abc import Callable, Mapping
from random import Random
from typing import Final

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ResourceType, TopicImage
from pykraft.protocol.message import Message
from pykraft.protocol.messages import alter_client_quotas_request as quotas
from pykraft.protocol.messages import alter_configs_request as configs
from pykraft.protocol.messages import alter_user_scram_credentials_request as scram
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.protocol.messages.delete_acls_request import DeleteAclsFilter, DeleteAclsRequestData
from pykraft.testing.controllers import admin

TOPICS: Final = ("t0", "t1", "t.2", "t-3")
USERS: Final = ("alice", "CN=a b,O=c*", "x%y+z@é")
ACL_NAMES: Final = ("x", "a b:c", "*")
PARTITIONS_MAX: Final = 4
_VALUES: Final = (None, 3_000_000, 4_000_000)
_ANY: Final = 1
_ACL_RESOURCES: Final = (2, 3, 5)
"""The ACL resource type codes for topic, group and transactional id."""
_ACL_PATTERNS: Final = (3, 4)
"""The ACL pattern type codes for literal and prefixed."""


def draw_change(rng: Random, image: MetadataImage) -> Message:
    """Return a random admin request, which the controller may reject. The image must have a registered broker."""
    if rng.choice((True, False)):
        return rng.choice(_OTHER_CHANGES)(rng)
    name, brokers = rng.choice(TOPICS), sorted(image.brokers)
    if (topic := image.topics_by_name.get(name)) is not None:
        return _topic_change(rng, topic, brokers)
    width = rng.randint(1, len(brokers))
    assignments = [rng.sample(brokers, width) for _ in range(rng.randint(1, PARTITIONS_MAX - 1))]
    return admin.create_topic(name, None, None, rng.choice([{}, {"retention.ms": 7_200_000}]), assignments)


def _topic_change(rng: Random, topic: TopicImage, brokers: list[int]) -> Message:
    name, count = topic.name, len(topic.partitions)
    number = rng.randrange(count)
    added = rng.sample(brokers, min(len(brokers), len(topic.partitions[number].replicas)))
    whole = [configs.AlterableConfig("retention.ms", str(value)) for value in [rng.choice(_VALUES)] if value]
    return rng.choice(
        [
            admin.delete_topic(name),
            admin.create_partitions(name, min(count + 1, PARTITIONS_MAX), [added]),
            admin.alter_configs({rng.choice(["retention.ms", "segment.ms"]): rng.choice(_VALUES)}, name, None),
            configs.AlterConfigsRequestData([configs.AlterConfigsResource(ResourceType.TOPIC, name, whole)]),
            *[admin.reassign(name, number, rng.sample(brokers, rng.randint(1, len(brokers))))] * 2,
            admin.reassign(name, number, None),
            admin.elect_leader(name, number, unclean=topic.partitions[number].leader < 0),
        ]
    )


def _broker_config(rng: Random) -> Message:
    key = rng.choice(["log.retention.ms", "log.roll.ms", "listener.name.other.ssl.key.password"])
    is_default = key.startswith("log.") and rng.choice((True, False))
    return admin.alter_configs({key: rng.choice(_VALUES)}, None, "default" if is_default else 1)


def _quota(rng: Random) -> Message:
    user, client = rng.choice([*USERS, None]), rng.choice(["c/1", None])
    entities: list[Mapping[str, str | None]] = [
        {"user": user},
        {"client-id": client},
        {"user": user, "client-id": client},
        {"ip": rng.choice(["::1", "127.0.0.2", None])},
    ]
    entity, value = rng.choice(entities), rng.choice((None, *_VALUES))
    key = "connection_creation_rate" if "ip" in entity else rng.choice(["producer_byte_rate", "request_percentage"])
    change = quotas.OpData(key, float(value or 0), value is None)
    return quotas.AlterClientQuotasRequestData(
        [quotas.EntryData([quotas.EntityData(*each) for each in entity.items()], [change])]
    )


def _credential(rng: Random) -> Message:
    user, mechanism, iterations = rng.choice(USERS), rng.choice([1, 2]), rng.choice([None, 4096, 8192])
    if iterations is None:
        return scram.AlterUserScramCredentialsRequestData([scram.ScramCredentialDeletion(user, mechanism)])
    upsertion = scram.ScramCredentialUpsertion(user, mechanism, iterations, b"salt", b"p" * 32 * mechanism)
    return scram.AlterUserScramCredentialsRequestData([], [upsertion])


def _create_acl(rng: Random) -> Message:
    resource = rng.choice(_ACL_RESOURCES), rng.choice(ACL_NAMES), rng.choice(_ACL_PATTERNS)
    operation, permission = rng.choice([3, 4]), rng.choice([2, 3])
    return CreateAclsRequestData([AclCreation(*resource, f"User:{rng.choice(USERS)}", "*", operation, permission)])


def _delete_acls(rng: Random) -> Message:
    resource = rng.choice(_ACL_RESOURCES), rng.choice([None, *ACL_NAMES]), rng.choice([_ANY, *_ACL_PATTERNS])
    principal = rng.choice([None, f"User:{rng.choice(USERS)}"])
    return DeleteAclsRequestData([DeleteAclsFilter(*resource, principal, None, _ANY, _ANY)])


_OTHER_CHANGES: Final[tuple[Callable[[Random], Message], ...]] = (
    _broker_config,
    _quota,
    _quota,
    _credential,
    _create_acl,
    _create_acl,
    _delete_acls,
)
