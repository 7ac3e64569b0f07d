"""Compares ZooKeeper's content with a metadata image.

It does not use the migration's own planner, paths or codecs, because it has to detect their bugs.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator
from typing import Any, Final, TypeAlias
from urllib.parse import unquote

from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import ResourceType
from pykraft.protocol.uuids import uuid_to_text
from pykraft.zookeeper.fake.tree import Tree

Fact: TypeAlias = tuple[object, ...]

_ENTITIES: Final = {"users": "user", "clients": "client-id", "ips": "ip"}
_CODES: Final = {
    "Topic": 2,
    "Group": 3,
    "TransactionalId": 5,
    "kafka-acl": 3,
    "prefixed": 4,
    "Read": 3,
    "Write": 4,
    "Deny": 2,
    "Allow": 3,
    "SCRAM-SHA-256": 1,
    "SCRAM-SHA-512": 2,
}
"""Maps the ACL and SCRAM names that a simulation stores in ZooKeeper to Kafka's numeric codes."""


def first_difference(image: MetadataImage, tree: Tree) -> str | None:
    """Describe the first difference between the metadata image and ZooKeeper's tree; None if they agree."""
    wanted, held = set(_of_image(image)), set[Fact]()
    for path, node in tree.nodes.items():
        if node.data and node.data.startswith(b"{"):
            held.update(_of_znode(path.split("/")[1:], json.loads(node.data)))
    for verb, facts in (("lacks", wanted - held), ("still has", held - wanted)):
        if facts:
            return f"ZooKeeper {verb} {min(map(str, facts))}"
    for name, topic in image.topics_by_name.items():
        for number, state in topic.partitions.items():
            if tree.nodes[f"/brokers/topics/{name}/partitions/{number}/state"].version < state.partition_epoch:
                return f"the state of {name}-{number} has a version below its partition epoch"
    return None


def _of_image(image: MetadataImage) -> Iterator[Fact]:
    for name, topic in image.topics_by_name.items():
        for number, each in topic.partitions.items():
            yield (
                "replicas",
                name,
                number,
                uuid_to_text(topic.id),
                each.replicas,
                each.adding_replicas,
                each.removing_replicas,
            )
            yield "state", name, number, each.leader, each.leader_epoch, each.isr, each.leader_recovery_state
    for resource, configs in image.configs.items():
        kind = "topics" if resource.type == ResourceType.TOPIC else "brokers"
        yield from (("config", kind, resource.name or "<default>", *each) for each in configs.items())
    for entity, quotas in image.client_quotas.items():
        yield from (("quota", *sorted(entity), *each) for each in quotas.items())
    for key, scram in image.scram.items():
        yield "credential", key.user, key.mechanism, scram.iterations, scram.salt, scram.stored_key, scram.server_key
    for acl in image.acls.values():
        codes = acl.pattern_type, acl.resource_type, acl.operation, acl.permission_type
        yield "ACL", acl.resource_name, acl.principal, acl.host, *codes
    for token in image.delegation_tokens.values():
        yield "token", token.token_id, token.owner, token.expiration_timestamp_ms
    if image.producer_ids.next_producer_id > 0:
        yield "next producer id", image.producer_ids.next_producer_id


def _of_znode(path: list[str], content: Any) -> Iterator[Fact]:
    match path:
        case ["brokers", "topics", name]:
            for number, replicas in content["partitions"].items():
                moving = (
                    tuple(content.get(key, {}).get(number, ())) for key in ("adding_replicas", "removing_replicas")
                )
                yield "replicas", name, int(number), content["topic_id"], tuple(replicas), *moving
        case ["brokers", "topics", name, "partitions", number, "state"]:
            leader = content["leader"], content["leader_epoch"]
            yield "state", name, int(number), *leader, tuple(content["isr"]), content.get("leader_recovery_state", 0)
        case ["config", "topics" | "brokers" as kind, name]:
            yield from (("config", kind, name, *each) for each in content["config"].items())
        case ["config", kind, *_] if kind in _ENTITIES:
            yield from _of_client_entity(path[1:], content["config"])
        case [*_, "kafka-acl" | "prefixed" as pattern, kind, name]:
            for acl in content["acls"]:
                names = pattern, kind, acl["operation"], acl["permissionType"]
                yield "ACL", name, acl["principal"], acl["host"], *(_CODES[each] for each in names)
        case ["delegation_token", "tokens", token_id]:
            yield "token", token_id, unquote(content["owner"]), content["expiryTimestamp"]
        case ["latest_producer_id_block"]:
            yield "next producer id", int(content["block_start"])


def _of_client_entity(path: list[str], config: dict[str, str]) -> Iterator[Fact]:
    names = [None if each == "<default>" else unquote(each) for each in path[1::2]]
    for key, value in config.items():
        if key in _CODES:
            parts = dict(each.split("=", 1) for each in value.split(","))
            secrets = (base64.b64decode(parts[each]) for each in ("salt", "stored_key", "server_key"))
            yield "credential", names[0], _CODES[key], int(parts["iterations"]), *secrets
        else:
            yield "quota", *sorted(zip((_ENTITIES[each] for each in path[::2]), names, strict=True)), key, float(value)
