"""An observation of a cluster's behaviour, and its translation from Kafka's responses. Pure.

Observations are stored in ZooKeeper for days, so field names, aspects, subjects and keys never change.
"""

from collections.abc import Iterable, Iterator, Mapping
from enum import IntEnum, StrEnum
from typing import Final

import msgspec

from pykraft.core.controller.authorizer import AclOperation, AclPermission, AclResourceType, PatternType
from pykraft.core.controller.configs.effective import ConfigSource
from pykraft.core.controller.secrets import HIDDEN
from pykraft.core.image.model import Acl
from pykraft.protocol.messages.describe_configs_response import DescribeConfigsResourceResult
from pykraft.protocol.messages.metadata_response import MetadataResponseTopic
from pykraft.protocol.uuids import ZERO_UUID, uuid_to_text
from pykraft.toolkit.migration.settings.setting_readers import is_secret

UNKNOWN_OFFSET: Final = -1
MUTATION_RATE: Final = "controller_mutation_rate"
_SCRAM_MECHANISMS: Final = {1: "SCRAM-SHA-256", 2: "SCRAM-SHA-512"}

type Facts = dict[str, dict[str, str]]
"""Observed values as {subject: {key: value}}, where a subject is, for example, a topic or a broker."""


class Aspect(StrEnum):
    """A part of a cluster's behaviour that a migration compares, such as its topics or ACLs.

    The value appears in the id of a difference, as in `changed:topic-config:…`.
    """

    ADDRESS = "address"
    TOPIC = "topic"
    REPLICAS = "replicas"
    END_OFFSET = "end-offset"
    TOPIC_CONFIG = "topic-config"
    TOPIC_DEFAULT = "topic-default"
    BROKER_CONFIG = "broker-config"
    CONTROLLER_CONFIG = "controller-config"
    ACL = "acl"
    QUOTA = "quota"
    SCRAM = "scram"
    RESPONSE = "response"


class EndOffsets(msgspec.Struct, frozen=True):
    """The high watermark of each partition of a topic, or UNKNOWN_OFFSET."""

    topic_id: str
    offsets: list[int]


class Observation(msgspec.Struct, kw_only=True):
    """A cluster's observed behaviour at one time, such as its topics, configs, ACLs and end offsets.

    `listener` is the brokers' listener that responded, or empty if none did. `facts` has the values of each observed
    Aspect, and `gaps` says what could not be observed, and why. For each topic with inconsistent topic ids, `wrong_ids`
    describes where the other id was found.

    In a comparison, `access_by_broker` has the ACLs, quotas and SCRAM users of each KRaft-mode broker, in the form of
    `facts`. It is empty in a baseline. `hidden_topics` are the stored topics that the login may not describe.
    """

    listener: str = ""
    facts: dict[str, Facts] = {}
    end_offsets: dict[str, EndOffsets] = {}
    gaps: dict[str, str] = {}
    wrong_ids: dict[str, str] = {}
    access_by_broker: dict[int, dict[str, Facts]] = {}
    hidden_topics: list[str] = []

    @property
    def has_mutation_quota(self) -> bool:
        """Whether a controller_mutation_rate quota may exist, which even a validate-only CreateTopics would consume."""
        quotas = self.facts.get(Aspect.QUOTA)
        return quotas is None or any(MUTATION_RATE in values for values in quotas.values())


def topic_id_text(topic_id: bytes) -> str:
    """Return a topic id as Kafka prints it, or an empty text for a topic without an id."""
    return "" if topic_id == ZERO_UUID else uuid_to_text(topic_id)


def topic_facts(topics: Iterable[MetadataResponseTopic]) -> dict[str, Facts]:
    """Extract the topic ids, partition counts and replica lists from a Metadata response, keyed by Aspect."""
    shapes: Facts = {}
    replicas: Facts = {}
    for topic in topics:
        name = topic.name or ""
        shapes[name] = {"id": topic_id_text(topic.topic_id), "partitions": str(len(topic.partitions))}
        replicas[name] = {
            str(partition.partition_index): ",".join(map(str, partition.replica_nodes))
            for partition in topic.partitions
        }
    return {Aspect.TOPIC: shapes, Aspect.REPLICAS: replicas}


def node_config(entries: Iterable[DescribeConfigsResourceResult]) -> dict[str, str]:
    """Convert a node's DescribeConfigs entries to a dict, with secrets masked and null values as empty strings."""
    values = {}
    for entry in entries:
        if entry.is_sensitive:
            values[entry.name] = "" if entry.config_source == ConfigSource.DEFAULT_CONFIG else HIDDEN
        else:
            values[entry.name] = HIDDEN if entry.value and is_secret(entry.name, entry.value) else entry.value or ""
    return values


def topic_config(entries: Iterable[DescribeConfigsResourceResult], defaults: Facts) -> dict[str, str]:
    """Return the configs that a topic overrides, and add the values of its other configs to `defaults`."""
    overrides = {}
    for entry in entries:
        if entry.config_source == ConfigSource.DYNAMIC_TOPIC_CONFIG:
            overrides[entry.name] = HIDDEN if entry.is_sensitive else entry.value or ""
        elif entry.name not in defaults and not entry.is_sensitive:
            defaults[entry.name] = {"": entry.value or ""}
    return overrides


def acl_facts(acls: Iterable[Acl]) -> Facts:
    """Convert ACLs to comparable strings, grouped by resource."""
    facts: Facts = {}
    for acl in acls:
        resource = f"{_name(AclResourceType, acl.resource_type)}:{_name(PatternType, acl.pattern_type)}"
        entry = f"{acl.principal}:{_name(AclPermission, acl.permission_type)}:{_name(AclOperation, acl.operation)}"
        host = "" if acl.host == "*" else f":{acl.host}"
        facts.setdefault(f"{resource}:{acl.resource_name}", {})[entry + host] = "present"
    return facts


def quota_facts(quotas: Iterable[tuple[Iterable[tuple[str, str | None]], Mapping[str, float]]]) -> Facts:
    """Convert (entity, quota values) pairs to comparable strings. An entity name of None is the default entity."""

    def parts(entity: Iterable[tuple[str, str | None]]) -> Iterator[str]:
        return (f"default-{kind}" if name is None else f"{kind}={name}" for kind, name in entity)

    return {
        "/".join(sorted(parts(entity))): {key: repr(float(value)).removesuffix(".0") for key, value in values.items()}
        for entity, values in quotas
        if values
    }


def scram_facts(credentials: Iterable[tuple[str, int, int]]) -> Facts:
    """Convert (user, SCRAM mechanism code, iterations) triples to comparable strings, grouped by user."""
    facts: Facts = {}
    for user, mechanism, iterations in credentials:
        facts.setdefault(user, {})[_SCRAM_MECHANISMS.get(mechanism, str(mechanism))] = f"{iterations} iterations"
    return facts


def _name(names: type[IntEnum], code: int) -> str:
    try:
        return names(code).name
    except ValueError:
        return str(code)
