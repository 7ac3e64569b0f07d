"""Flattens metadata into key-value pairs ("facts"), to compare the metadata log, ZooKeeper and a broker's view."""

from base64 import b64encode
from collections.abc import Collection, Mapping
from enum import IntEnum, StrEnum
from functools import lru_cache
from typing import Final
from urllib.parse import quote

from pykraft.core.controller.authorizer import AclOperation, AclPermission, AclResourceType, PatternType
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import Acl, DelegationToken, ResourceType, ScramCredential
from pykraft.protocol.uuids import uuid_to_text
from pykraft.zookeeper import paths


class Aspect(StrEnum):
    """A kind of metadata that is compared. Its value is the label in a report, such as "replicas of" a partition."""

    TOPIC_ID = "id of topic"
    ASSIGNMENT = "replicas of"
    REASSIGNMENT = "reassignment of"
    STATE = "state of"
    PARTITION_EPOCH = "partition epoch of"
    TOPIC_CONFIG = "topic config"
    BROKER_CONFIG = "broker config"
    QUOTA = "quota"
    CREDENTIAL = "credential"
    ACL = "ACL"
    TOKEN = "delegation token"
    CACHED_STATE = "UpdateMetadata about"
    LIVE_BROKER = "UpdateMetadata with the endpoints of"
    LEADERSHIP = "LeaderAndIsr about"
    SENT_ISR = "LeaderAndIsr with the ISR of"


TOPICS: Final = (Aspect.TOPIC_ID, Aspect.ASSIGNMENT, Aspect.STATE)
DUAL_WRITTEN: Final = (
    *TOPICS,
    Aspect.REASSIGNMENT,
    Aspect.TOPIC_CONFIG,
    Aspect.BROKER_CONFIG,
    Aspect.QUOTA,
    Aspect.CREDENTIAL,
    Aspect.ACL,
    Aspect.TOKEN,
)
"""The kinds of metadata that dual write must keep equal in the log and in ZooKeeper.

The partition epoch is left out: Kafka writes a state znode once for several changes (see `state-version` among the
known differences from Kafka).
"""
SENT_PARTITIONS: Final = (Aspect.CACHED_STATE, Aspect.LEADERSHIP, Aspect.SENT_ISR)
SENT: Final = (*SENT_PARTITIONS, Aspect.LIVE_BROKER)
MECHANISMS: Final = {1: "SCRAM-SHA-256", 2: "SCRAM-SHA-512"}
DEFAULT: Final = "<default>"

type Key = tuple[Aspect, str]
type Facts = dict[Key, object]
type Differences = dict[Key, tuple[object, object]]
"""The expected and the actual value of each metadata entry that differs. None means that the entry is missing."""


def differences(wanted: Facts, found: Facts) -> Differences:
    """Return the wanted and the found value of each key in which two sets of metadata differ."""
    return {key: (wanted.get(key), found.get(key)) for key in wanted | found if wanted.get(key) != found.get(key)}


def escaped(name: str | None) -> str:
    """Percent-encode an entity name for a znode path; None is the default entity. Source: Sanitizer.sanitize."""
    return DEFAULT if name is None else quote(name, safe="").replace("~", "%7E")


def entity_path(entity: Mapping[str, str | None]) -> str:
    """Return the path of a quota's entity below /config."""
    directories = {"user": "users", "client-id": "clients", "ip": "ips"}
    kinds = sorted(entity, reverse=True)
    return "/".join(f"{directories.get(kind, f'({kind})')}/{escaped(entity[kind])}" for kind in kinds)


def credential_text(credential: ScramCredential) -> str:
    """Return a SCRAM credential as a user's config has it. Source: ScramCredentialUtils.credentialToString."""
    keys = (f"{name}={b64encode(getattr(credential, name)).decode()}" for name in ("salt", "stored_key", "server_key"))
    return f"{','.join(keys)},iterations={credential.iterations}"


@lru_cache
def pascal_case(kind: type[IntEnum], code: int) -> str:
    """Return the name of an ACL's resource type, operation or permission as a znode has it, such as `ClusterAction`."""
    return kind(code).name.title().replace("_", "") if code in list(kind) else str(code)


def acl_path(acl: Acl) -> str:
    """Return the znode of an ACL's resource."""
    stores: dict[int, str] = {PatternType.LITERAL: paths.ACLS_LITERAL, PatternType.PREFIXED: paths.ACLS_PREFIXED}
    return f"{stores.get(acl.pattern_type)}/{pascal_case(AclResourceType, acl.resource_type)}/{acl.resource_name}"


def acl_entry(acl: Acl) -> dict[str, str]:
    """Convert an ACL to the JSON entry that ZooKeeper stores in the znode of its resource."""
    return {
        "principal": acl.principal,
        "permissionType": pascal_case(AclPermission, acl.permission_type),
        "operation": pascal_case(AclOperation, acl.operation),
        "host": acl.host,
    }


def acl_key(path: str, entry: Mapping[str, object]) -> Key:
    """Return the key under which an ACL entry of the znode at `path` is compared."""
    return Aspect.ACL, "{}: {} {} for {} from {}".format(
        path, *map(entry.get, ("permissionType", "operation", "principal", "host"))
    )


def token_fields(token: DelegationToken) -> dict[str, object]:
    """Return a delegation token as its znode has it, without the version of that JSON."""
    return {
        "tokenId": token.token_id,
        "owner": escaped(token.owner),
        "tokenRequester": escaped(token.requester),
        "renewers": sorted(map(escaped, token.renewers)),
        "issueTimestamp": token.issue_timestamp_ms,
        "maxTimestamp": token.max_timestamp_ms,
        "expiryTimestamp": token.expiration_timestamp_ms,
    }


def of_log(image: MetadataImage, aspects: Collection[Aspect]) -> Facts:
    """Return these kinds of metadata from an image, in the flat form in which they are compared with ZooKeeper."""
    return {key: value for key, value in (_topics(image) | _settings(image)).items() if key[0] in aspects}


def _topics(image: MetadataImage) -> Facts:
    facts: Facts = {}
    for name, topic in image.topics_by_name.items():
        facts[Aspect.TOPIC_ID, name] = uuid_to_text(topic.id)
        for index, state in topic.partitions.items():
            partition = f"{name}-{index}"
            facts[Aspect.ASSIGNMENT, partition] = list(state.replicas)
            facts[Aspect.STATE, partition] = {
                "leader": state.leader,
                "leader_epoch": state.leader_epoch,
                "isr": sorted(state.isr),
            }
            facts[Aspect.PARTITION_EPOCH, partition] = state.partition_epoch
            for kind in "adding_replicas", "removing_replicas":
                if replicas := getattr(state, kind):
                    facts[Aspect.REASSIGNMENT, f"{partition}: {kind}"] = sorted(replicas)
    return facts


def _settings(image: MetadataImage) -> Facts:
    facts: Facts = {}
    for (kind, name), configs in image.configs.items():
        if kind in (ResourceType.TOPIC, ResourceType.BROKER):
            aspect, directory = (
                (Aspect.TOPIC_CONFIG, "topics") if kind == ResourceType.TOPIC else (Aspect.BROKER_CONFIG, "brokers")
            )
            facts |= {
                (aspect, f"{key} of {directory}/{escaped(name or None)}"): value for key, value in configs.items()
            }
    for entity, quotas in image.client_quotas.items():
        for key, rate in quotas.items():
            facts[Aspect.QUOTA, f"{key} of {entity_path(dict(entity))}"] = rate
    for (mechanism, user), credential in image.scram.items():
        facts[Aspect.CREDENTIAL, f"{MECHANISMS.get(mechanism)} of users/{escaped(user)}"] = credential_text(credential)
    facts |= {acl_key(acl_path(acl), acl_entry(acl)): "present" for acl in image.acls.values()}
    return facts | {
        (Aspect.TOKEN, token_id): token_fields(token) for token_id, token in image.delegation_tokens.items()
    }
