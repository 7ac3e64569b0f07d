"""Tries out what a cluster lists, before the episodes rely on it. This also starts its coordinators."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from pykraft.conformance.endpoint.apis import APIS
from pykraft.conformance.endpoint.client import Client
from pykraft.conformance.endpoint.discovery import TargetError
from pykraft.conformance.endpoint.generator.episodes import PARTITIONS
from pykraft.conformance.endpoint.messages import message_in
from pykraft.conformance.endpoint.outcomes import (
    is_response,
)
from pykraft.journal.request import error_names
from pykraft.protocol.api import ApiKey, api_name

K = ApiKey
_DEFAULT_REPLICAS_SINCE: Final = 4
_SWITCHED_OFF: Final = ("UNSUPPORTED_VERSION", "AUTHORIZATION_FAILED")
_COORDINATOR_ATTEMPTS: Final = 3
"""A new cluster may need longer than one timeout to create its internal topics."""


def topic_layout(versions: Mapping[ApiKey, Any]) -> dict[str, int]:
    """Return the size of an episode's topics. They have the cluster's own replication factor if possible."""
    has_default = versions.get(K.CREATE_TOPICS, [0])[-1] >= _DEFAULT_REPLICAS_SINCE
    return {"num_partitions": PARTITIONS, "replication_factor": -1 if has_default else 1}


def probe_topic(client: Client) -> int:
    """Create a topic, and return the number of its partitions. Raises TargetError."""
    topic: dict[str, Any] = {"name": f"{client.allowed.prefix}probe"}
    key = K.CREATE_TOPICS if K.CREATE_TOPICS in client.versions else K.METADATA
    topic |= topic_layout(client.versions) if key is K.CREATE_TOPICS else {}
    version = client.versions[key][-1]
    response = client.exchange(message_in(key, version, topics=[topic], timeout_ms=60_000), version)
    if topic["name"] not in client.topics:
        outcome = response if not is_response(response) else ", ".join(error_names(response)) or "no error"
        raise TargetError(
            f"the suite needs topics of its own, but {topic['name']} is not in Metadata after {api_name(key)}"
            f" v{version} got {outcome}: allow the creation of topics that begin with pykraft-"
        )
    return len(client.topics[topic["name"]].partitions)


def switched_off(client: Client) -> dict[ApiKey, str]:
    """Return the listed APIs that a cluster's settings or ACLs keep from being used, each with the reason."""
    name, found = f"{client.allowed.prefix}probe", dict[ApiKey, str]()
    for key_type in range(2 if K.END_TXN in client.versions else 1):
        for _ in range(_COORDINATOR_ATTEMPTS):
            client.endpoint.in_vain.discard(api_name(K.FIND_COORDINATOR))
            client.ask(K.FIND_COORDINATOR, key=name, coordinator_keys=[name], key_type=key_type)
    probes: list[tuple[str, ApiKey, dict[str, Any]]] = [
        ("E-OFF E-GRP", K.HEARTBEAT, {"group_id": name, "member_id": "m"}),
        ("E-CON", K.CONSUMER_GROUP_HEARTBEAT, {"group_id": name, "member_id": "m", "member_epoch": 1}),
        ("E-TXN", K.INIT_PRODUCER_ID, {"transactional_id": name, "transaction_timeout_ms": 60_000}),
    ]
    for groups, key, fields in probes:
        for error in (each for each in error_names(client.ask(key, **fields)) if each.endswith(_SWITCHED_OFF)):
            keys = (each for each, api in APIS.items() if api.group in groups and each is not K.INIT_PRODUCER_ID)
            found |= dict.fromkeys(keys, f"{api_name(key)} gets {error}")
    return found
